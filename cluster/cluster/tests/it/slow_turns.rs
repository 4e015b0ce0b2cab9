//! One site's slow turns delay no other site. The turns block their thread for some simulated time, in place of
//! computing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::task::JoinHandle;
use twin_cluster::feature::{CellHook, Feature, FeatureContext, Features, HookContext, async_trait};
use twin_cluster::{ClusterOptions, EnrolmentPolicy};
use twin_cluster_harness::world::{World, twin};
use twin_consensus::LeaderHandle;
use twin_core::command::{HookRequest, HookRequestClass, TwinCommand};
use twin_core::grain::{CommitTicket, HookEffects, HookState, ReplyHandle, TurnHook};
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_core::twin::{HookedTurn, Twin};
use twin_core::value::Value;
use twin_storage::RowChange;
use twin_transports::server::SubmittedMessage;

const NAME: &str = "slow";
const WAIT_MAX: Duration = Duration::from_millis(100);

/// The twin and the number of each request whose turn has run.
#[derive(Default)]
struct Turns(Mutex<Vec<(TwinId, u8)>>);

/// A feature whose hook takes a millisecond for every 32 bytes of a request.
struct Slow(Arc<Turns>);

#[async_trait]
impl Feature for Slow {
    const REQUEST_NAME: &'static str = NAME;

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

impl TurnHook for Slow {
    fn name(&self) -> &'static str {
        NAME
    }

    fn is_active(&self) -> bool {
        true
    }

    fn reading_cost_bytes(&self) -> usize {
        1024
    }

    fn turn(&self, turn: &mut HookedTurn<'_>, command: TwinCommand, _: &mut HookState) -> Option<HookEffects> {
        if let TwinCommand::Hook(request) = command {
            std::thread::sleep(Duration::from_millis(request.body.len() as u64 / 32));
            self.0.0.lock().push((turn.twin().id().clone(), request.body[0]));
        } else {
            turn.run(command, None);
        }
        None
    }

    fn copy_state(&self, _: &HookState) -> HookState {
        None
    }
}

impl CellHook for Slow {
    fn commit(&self, _: Vec<HookEffects>, commit: &mut dyn FnMut(Vec<RowChange>) -> CommitTicket) -> CommitTicket {
        commit(Vec::new())
    }

    fn check_write(&self, _: &Twin, _: &Twin) -> Result<(), Refusal> {
        Ok(())
    }
}

fn slow_twin(number: usize) -> TwinId {
    twin(&format!("slow-{number}"))
}

fn request(number: u8, turn_ms: usize) -> TwinCommand {
    TwinCommand::Hook(HookRequest {
        hook: NAME,
        body: vec![number; 32 * turn_ms].into(),
        class: HookRequestClass::Write,
    })
}

/// Starts a node with `twins` twins in the default site, and an empty site `other`.
async fn start(twins: usize) -> (World, Arc<Turns>) {
    let features = Features::default().with::<Slow>().with_settings(Turns::default());
    let turns = features.settings();
    let world = World::with(ClusterOptions { features, ..ClusterOptions::default() }).await;
    world.cluster.sites().put_site(&"other".parse().unwrap(), EnrolmentPolicy::Open).await.unwrap();
    for number in 0..twins {
        world.put(slow_twin(number).as_str()).await;
    }
    (world, turns)
}

/// Creates and replaces twins of the site `other` until `load` has finished, and checks how long each write waits.
async fn write_beside(world: &World, load: JoinHandle<()>) {
    for number in 0.. {
        let (tags, desired) = (Value::empty_object(), Value::empty_object());
        let put = TwinCommand::put("other".parse().ok(), tags, desired);
        let begun = Instant::now();
        world.call(&format!("other-{}", number / 2), &put).await.unwrap();
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert!(begun.elapsed() < WAIT_MAX, "write {number} waited for {:?}", begun.elapsed());
        if load.is_finished() {
            break;
        }
    }
    load.await.unwrap();
}

/// Sends `rounds` requests to each twin, in batches of `batch` that are submitted without yielding.
async fn check_requests(twins: usize, rounds: u8, turn_ms: usize, batch: usize) {
    let (world, turns) = start(twins).await;
    let cell = world.cluster.clone();
    let load = tokio::spawn(async move {
        let (sender, mut answers) = tokio::sync::mpsc::unbounded_channel();
        let mut all = Vec::new();
        for (round, number) in (0..rounds).flat_map(|round| (0..twins).map(move |number| (round, number))) {
            let sender = sender.clone();
            let reply = ReplyHandle::once(move |answer| sender.send(answer).unwrap());
            all.push(SubmittedMessage { twin: slow_twin(number), command: request(round, turn_ms), bytes: 0, reply });
        }
        drop(sender);

        while !all.is_empty() {
            cell.submit_all(all.drain(..batch.min(all.len())).collect());
        }
        while let Some(answer) = answers.recv().await {
            answer.unwrap();
        }
    });
    write_beside(&world, load).await;

    let turns = turns.0.lock();
    for twin in (0..twins).map(slow_twin) {
        let numbers = turns.iter().filter(|(of, _)| *of == twin).map(|(_, number)| *number);
        assert!(numbers.eq(0..rounds), "the turns of {twin} are out of order: {turns:?}");
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_batch_of_slow_turns_delays_no_other_site() {
    check_requests(40, 3, 10, usize::MAX).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 1)]
async fn slow_turns_that_are_submitted_one_by_one_delay_no_other_site() {
    check_requests(40, 3, 10, 1).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_single_long_turn_delays_no_other_site() {
    check_requests(2, 2, 500, 1).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_turn_that_is_long_only_by_its_rules_delays_no_other_site() {
    check_requests(2, 2, 120, 1).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_transaction_of_slow_turns_delays_no_other_site() {
    let (world, _) = start(32).await;
    let cell = world.cluster.clone();
    let commands: BTreeMap<_, _> = (0..32).map(|number| (slow_twin(number), request(0, 10))).collect();
    let load = tokio::spawn(async move { drop(cell.transact(commands, 0, None).await.unwrap()) });
    write_beside(&world, load).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 1)]
async fn commands_that_wait_for_a_slow_transaction_delay_no_other_site() {
    let (world, turns) = start(32).await;
    let cell = world.cluster.clone();
    let commands: BTreeMap<_, _> = (0..32).map(|number| (slow_twin(number), request(0, 10))).collect();

    let load = tokio::spawn(async move {
        let behind = async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            cell.call(&slow_twin(0), request(1, 1), 0).await
        };
        let (transaction, command) = tokio::join!(cell.transact(commands, 0, None), behind);
        assert!(transaction.is_ok() && command.is_ok());
    });
    write_beside(&world, load).await;
    assert_eq!(turns.0.lock().last(), Some(&(slow_twin(0), 1)));
}
