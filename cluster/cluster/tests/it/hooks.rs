//! Several features whose hooks run on the same turns.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use twin_cluster::ClusterOptions;
use twin_cluster::feature::{CellHook, DryRun, Feature, FeatureContext, Features, HookContext, async_trait};
use twin_cluster_harness::world::{World, put, twin};
use twin_consensus::LeaderHandle;
use twin_core::command::{HookRequest, HookRequestClass, Precondition, TwinCommand};
use twin_core::grain::{CommitTicket, HookEffects, HookState, TurnHook};
use twin_core::refusal::Refusal;
use twin_core::twin::{HookedTurn, Twin};
use twin_storage::RowChange;
use twin_storage::families::Family;

const NAMES: [&str; 2] = ["outer", "inner"];

/// Records the calls to both hooks, in order.
#[derive(Default)]
struct Calls(Mutex<Vec<String>>);

/// A feature whose hook stores a count of each twin's changes. The hook also refuses writes to the twin whose id equals
/// the hook's name.
struct Counter<const AT: usize>(Arc<Calls>);

impl<const AT: usize> Counter<AT> {
    fn record(&self, call: &str) {
        self.0.0.lock().push(format!("{} {call}", NAMES[AT]));
    }
}

#[async_trait]
impl<const AT: usize> Feature for Counter<AT> {
    const REQUEST_NAME: &'static str = NAMES[AT];

    type State = ();
    type Request = ();
    type Response = ();

    fn new(cell: FeatureContext, _: Arc<()>) -> Self {
        Self(cell.settings())
    }

    fn hook(context: &HookContext, _: &LeaderHandle) -> Result<Option<Arc<dyn CellHook>>, Refusal> {
        Ok(Some(Arc::new(Self(context.features.settings()))))
    }

    async fn answer(self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }
}

impl<const AT: usize> TurnHook for Counter<AT> {
    fn name(&self) -> &'static str {
        NAMES[AT]
    }

    fn is_active(&self) -> bool {
        true
    }

    fn turn(&self, turn: &mut HookedTurn<'_>, command: TwinCommand, state: &mut HookState) -> Option<HookEffects> {
        if matches!(command, TwinCommand::Hook(_)) {
            self.record("answers");
            return None;
        }
        self.record("begins");
        turn.run(command, Some(&|before, after| self.check_write(before, after)));
        self.record("ends");
        turn.step().answer.as_ref().ok()?;
        let count = state.get_or_insert_with(|| Box::new(0_u8)).downcast_mut::<u8>().unwrap();
        *count += 1;
        let row = RowChange::put(Family::Cluster, NAMES[AT].into(), vec![*count].into());
        Some(HookEffects { bytes: 16, changes: Box::new(row) })
    }

    fn copy_state(&self, _: &HookState) -> HookState {
        None
    }
}

impl<const AT: usize> CellHook for Counter<AT> {
    fn commit(
        &self,
        effects: Vec<HookEffects>,
        commit: &mut dyn FnMut(Vec<RowChange>) -> CommitTicket,
    ) -> CommitTicket {
        self.record("commits");
        commit(effects.into_iter().map(|effects| *effects.changes.downcast().unwrap()).collect())
    }

    fn check_write(&self, _: &Twin, after: &Twin) -> Result<(), Refusal> {
        if after.id().as_str() == NAMES[AT] { Err(Refusal::Invalid { message: NAMES[AT].to_owned() }) } else { Ok(()) }
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn hooks_nest_in_the_order_of_their_features_and_each_keeps_its_state_rows_and_checks() {
    let features = Features::default().with::<Counter<0>>().with::<Counter<1>>().with_settings(Calls::default());
    let calls: Arc<Calls> = features.settings();
    let take_calls = || std::mem::take(&mut *calls.0.lock()).join(", ");
    let world = World::with(ClusterOptions { features, ..ClusterOptions::default() }).await;
    let cell = world.cluster.feature_context();
    let create = put(Precondition::None);

    world.put("lamp").await;
    assert_eq!(take_calls(), "outer begins, inner begins, inner ends, outer ends, outer commits, inner commits");
    world.put("lamp").await;
    for name in NAMES {
        assert_eq!(cell.reader().get(Family::Cluster, name.as_bytes()).unwrap().as_deref(), Some(&[2][..]), "{name}");
    }

    for name in NAMES {
        let refusal = Refusal::Invalid { message: name.to_owned() };
        assert_eq!(DryRun(&cell).create(&twin(name), create.clone()), Err(refusal.clone()));
        take_calls();
        assert_eq!(world.call(name, &create).await.unwrap_err(), refusal);
        assert_eq!(take_calls(), "outer begins, inner begins, inner ends, outer ends");

        let request = HookRequest { hook: name, body: Bytes::new(), class: HookRequestClass::Read };
        world.call("lamp", &TwinCommand::Hook(request)).await.unwrap();
        assert_eq!(take_calls(), format!("{name} answers"));
    }
}
