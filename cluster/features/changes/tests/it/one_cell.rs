//! Tests that a change takes effect once for each twin, and continues automatically.

use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use twin_changes::Changes;
use twin_changes::limits::{CHANGE_LATE_SHOWN_MAX, CHANGES_OPEN_MAX, CHANGES_WHOLE_MAX};
use twin_changes::{ChangeError, ChangePlan, ChangeState, ChangeTargets, ChangeView, PauseReason, RolloutWave};
use twin_cluster::security::SecurityEvent;
use twin_cluster::{CellHandle, ClusterOptions, EnrolmentPolicy, NodeHandle};
use twin_cluster_harness::changes::{id, json, plan};
use twin_cluster_harness::nodes::{Member, active_of};
use twin_cluster_harness::world::features;
use twin_cluster_harness::world::{World, document, twin};
use twin_core::clock::{Clock, SystemClock};
use twin_core::command::{ChangeKind, CommandAnswer, Precondition, SectionChange, TwinCommand};
use twin_core::ids::{ChangeId, SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_price_list::{ListOptions, PriceList};
use twin_storage::{DirectoryDisk, Storage, StorageOptions};
use twin_testkit::wait_for;
use twin_wires::TestNetwork;

const HOUR_MS: i64 = 3_600_000;

/// A test clock whose wall time can be set forward, and whose monotonic time can advance by an extra `step_ms` on each
/// read.
#[derive(Default)]
struct ClockAhead {
    clocks: SystemClock,
    by_ms: AtomicI64,
    step_ms: AtomicU64,
    gained_ms: AtomicU64,
}

impl Clock for ClockAhead {
    fn wall(&self) -> WallTime {
        WallTime::new(self.clocks.wall().get() + self.by_ms.load(Ordering::Relaxed))
    }

    fn monotonic(&self) -> Duration {
        let gained_ms = self.gained_ms.fetch_add(self.step_ms.load(Ordering::Relaxed), Ordering::Relaxed);
        self.clocks.monotonic() + Duration::from_millis(gained_ms)
    }
}

/// Creates `stores` sites with `labels` twins each.
async fn furnish(cluster: &CellHandle, stores: usize, labels: usize) {
    for store in 0..stores {
        let site = SiteId::new(&format!("store-{store}")).unwrap();
        cluster.sites().put_site(&site, EnrolmentPolicy::Open).await.unwrap();
        let mut put = tokio::task::JoinSet::new();
        for label in 0..labels {
            let (cluster, site) = (cluster.clone(), site.clone());
            put.spawn(async move {
                let command = TwinCommand::PutBriefly {
                    site: Some(site),
                    tags: Some(json(r#"{"kind": "label"}"#)),
                    desired: Some(json(r#"{"price": 1}"#)),
                    precondition: Precondition::None,
                    credentials: None,
                };
                cluster.call(&twin(&format!("l-{store}-{label}")), command, 100).await.unwrap();
            });
        }
        put.join_all().await;
    }
}

/// Waits until the change is in one of these states.
async fn in_state(cluster: &CellHandle, change: &ChangeId, states: &[ChangeState]) -> ChangeView {
    let read = async || match cluster.feature::<Changes>().get(change).await {
        Err(ChangeError::Refusal(refusal)) if refusal.retry_after().is_some() => None,
        view => Some(view.unwrap()),
    };
    wait_for("the change's state", read, |view| view.as_ref().is_some_and(|view| states.contains(&view.state)))
        .await
        .unwrap()
}

async fn read(world: &World, id: &str) -> (Option<Value>, u64) {
    let document = world.read(id).await.unwrap();
    let member = |name: &str| document.desired.as_object().unwrap().get(name).cloned();
    (member("price"), document.version)
}

async fn steer(world: &World, id: &str, desired: &str) {
    let desired = Some(SectionChange { at: Path::root(), kind: ChangeKind::Merge(json(desired)) });
    let steer = TwinCommand::Steer { tags: None, desired, precondition: Precondition::None };
    document(world.call(id, &steer).await);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_change_takes_effect_once_for_each_twin_despite_repeated_leadership_changes() {
    let world = World::new().await;
    furnish(&world.cluster, 3, 700).await;
    let change = id("prices");
    let plan = plan("tags.kind = 'label' AND site != 'store-2'", r#"{"price": 2}"#);
    let (view, is_new) = world.cluster.feature::<Changes>().start(&change, plan.clone(), "tester").await.unwrap();
    assert!(is_new && !view.state.is_over());
    let mut states = BTreeSet::new();
    for _ in 0..20 {
        world.cluster.usurp().await;
        tokio::time::sleep(Duration::from_millis(30)).await;
        if let Ok(view) = world.cluster.feature::<Changes>().get(&change).await {
            states.insert(view.state.name());
            if view.state.is_over() {
                break;
            }
        }
    }
    let world = world.restart().await;
    let view = in_state(&world.cluster, &change, &[ChangeState::Completed]).await;
    assert_eq!(view.twins, 1400, "{states:?}");
    let counts = world.cluster.feature::<Changes>().counts(&change).await.unwrap();
    assert_eq!((counts.total.pending, counts.total.away, counts.sites.len()), (1400, 1400, 2), "{:?}", counts.total);
    for store in 0..3 {
        for label in 0..700 {
            let changed = i64::from(store != 2);
            // The patch was applied exactly once: the twin's version rose by one.
            let expected = (Some((1 + changed).into()), 1 + changed.cast_unsigned());
            assert_eq!(read(&world, &format!("l-{store}-{label}")).await, expected, "l-{store}-{label}");
        }
    }
    // Repeating the request returns the same change; a different plan needs another id.
    let (again, is_new) = world.cluster.feature::<Changes>().start(&change, plan.clone(), "tester").await.unwrap();
    assert_eq!((again.state, is_new), (ChangeState::Completed, false));
    let other = ChangePlan { desired: Some(json(r#"{"price": 3}"#)), ..plan };
    assert_eq!(
        world.cluster.feature::<Changes>().start(&change, other, "tester").await,
        Err(ChangeError::Exists(change))
    );
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_revert_restores_only_values_that_were_not_overwritten() {
    let world = World::new().await;
    furnish(&world.cluster, 1, 20).await;
    let change = id("prices");
    world
        .cluster
        .feature::<Changes>()
        .start(&change, plan("tags.kind = 'label'", r#"{"price": 2, "unit": "kg"}"#), "t")
        .await
        .unwrap();
    in_state(&world.cluster, &change, &[ChangeState::Completed]).await;
    steer(&world, "l-0-3", r#"{"price": 7}"#).await;
    steer(&world, "l-0-5", r#"{"price": 7, "unit": "g"}"#).await;
    world.call("l-0-4", &TwinCommand::Delete { precondition: Precondition::None }).await.unwrap();
    let counts = world.cluster.feature::<Changes>().counts(&change).await.unwrap();
    assert_eq!((counts.total.pending, counts.total.gone, counts.late.len()), (18, 1, 18), "{:?}", counts.total);
    let (revert, _) = world.cluster.feature::<Changes>().revert(&change, "t").await.unwrap();
    assert_eq!(revert.id, id("prices-revert"));
    in_state(&world.cluster, &revert.id, &[ChangeState::Completed]).await;
    for label in (0..20).filter(|label| ![4, 5].contains(label)) {
        let name = format!("l-0-{label}");
        let desired = world.read(&name).await.unwrap().desired;
        let desired = desired.as_object().unwrap();
        assert_eq!(desired.get("unit"), None, "{name}");
        assert_eq!(desired.get("price"), Some(&if label == 3 { 7 } else { 1 }.into()), "{name}");
    }
    let counts = world.cluster.feature::<Changes>().counts(&revert.id).await.unwrap();
    assert_eq!((counts.total.gone, counts.total.superseded, counts.total.applied), (1, 1, 0), "{:?}", counts.total);
    // The counts from before the revert may still be cached.
    let total = async || world.cluster.feature::<Changes>().counts(&change).await.unwrap().total;
    wait_for("reverted twins count as superseded", total, |total| (total.superseded, total.gone) == (19, 1)).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn the_next_wave_waits_for_the_rule_or_for_an_operator() {
    let world = World::new().await;
    furnish(&world.cluster, 3, 10).await;
    let change = id("firmware");
    let store = SiteId::new("store-1").unwrap();
    let mut plan = plan("tags.kind = 'label'", r#"{"price": 2}"#);
    plan.waves = vec![RolloutWave::Sites(vec![store]), RolloutWave::Percent(10_000)];
    plan.rule.next_applied = Some(9_000);
    world.cluster.feature::<Changes>().start(&change, plan, "t").await.unwrap();
    // No device answers.
    let view = in_state(&world.cluster, &change, &[ChangeState::Paused]).await;
    assert_matches!(&view.hold, Some(PauseReason::Rule(why)) if why.contains("0 of 10"), "{view:?}");
    let counts = world.cluster.feature::<Changes>().counts(&change).await.unwrap();
    assert_eq!((counts.total.pending, counts.total.waiting), (10, 20), "{:?}", counts.total);
    assert_eq!(read(&world, "l-0-0").await.0, Some(1.into()));
    assert_eq!(read(&world, "l-1-0").await.0, Some(2.into()));
    // The pause survives a restart, until an operator overrules the rule.
    let world = world.restart().await;
    assert_eq!(in_state(&world.cluster, &change, &[ChangeState::Paused]).await.wave, 0);
    world.cluster.feature::<Changes>().resume(&change).await.unwrap();
    in_state(&world.cluster, &change, &[ChangeState::Completed]).await;
    assert_eq!(read(&world, "l-0-0").await.0, Some(2.into()));
    assert_eq!(world.cluster.feature::<Changes>().pause(&change).await, Err(ChangeError::Over(change.clone())));
    assert_eq!(world.cluster.feature::<Changes>().cancel(&change).await, Err(ChangeError::Over(change)));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_refused_patch_is_counted_and_does_not_block_other_twins() {
    let world = World::new().await;
    furnish(&world.cluster, 1, 3).await;
    let full = format!(r#"{{"text": {:?}}}"#, "x".repeat(8000));
    for at in ["a", "b", "c"] {
        steer(&world, "l-0-1", &format!(r#"{{"{at}": {full}}}"#)).await;
    }
    steer(&world, "l-0-1", &format!(r#"{{"f": {:?}}}"#, "x".repeat(2000))).await;
    let change = id("long");
    let wide = format!(r#"{{"d": {full}, "e": {{"text": "short"}}}}"#);
    world.cluster.feature::<Changes>().start(&change, plan("tags.kind = 'label'", &wide), "t").await.unwrap();
    in_state(&world.cluster, &change, &[ChangeState::Completed]).await;
    let counts = world.cluster.feature::<Changes>().counts(&change).await.unwrap();
    assert_eq!((counts.total.pending, counts.total.rejected), (2, 1), "{:?}", counts.total);
    let refused = counts.late.iter().find(|late| late.state == "rejected").unwrap();
    assert!(refused.twin == TwinId::new("l-0-1").unwrap() && refused.reason.contains("limit"), "{refused:?}");
    // No twin could accept this patch, so the change does not start.
    let impossible = plan("tags.kind = 'label'", r#"{"a": "\u0000", "$b": 1}"#);
    let refused = world.cluster.feature::<Changes>().start(&id("bad"), impossible, "t").await;
    assert_matches!(refused, Err(ChangeError::Refusal(Refusal::Rule(_))));
    assert_eq!(world.cluster.feature::<Changes>().get(&id("bad")).await, Err(ChangeError::NotFound(id("bad"))));
    let answer = world.call("l-0-0", &TwinCommand::Read).await.unwrap();
    assert_matches!(answer, CommandAnswer::Document { .. });
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn old_changes_are_archived_with_only_their_counts() {
    let (clock, directory) = (Arc::<ClockAhead>::default(), tempfile::tempdir().unwrap());
    let storage = Storage::open(StorageOptions::in_directory(directory.path())).unwrap();
    let cluster =
        NodeHandle::start(storage, ClusterOptions { features: features(), ..ClusterOptions::default() }, clock.clone())
            .await
            .unwrap()
            .first_cell();
    let world = World { directory, cluster };
    furnish(&world.cluster, 2, 2).await;
    let name = |number: usize| id(&format!("c-{number:03}"));
    let last = CHANGES_WHOLE_MAX + 3;
    for number in 0..=last {
        if number == 1 {
            clock.by_ms.store(8 * 24 * HOUR_MS, Ordering::Relaxed);
        }
        let plan = plan("tags.kind = 'label'", &format!(r#"{{"layout": {number}}}"#));
        world.cluster.feature::<Changes>().start(&name(number), plan, "t").await.unwrap();
        in_state(&world.cluster, &name(number), &[ChangeState::Completed]).await;
    }
    let revert = async || world.cluster.feature::<Changes>().revert(&name(0), "t").await;
    wait_for("the first change is archived", revert, |revert| *revert == Err(ChangeError::PutAway(name(0))))
        .await
        .unwrap_err();
    let counts = world.cluster.feature::<Changes>().counts(&name(0)).await.unwrap();
    assert_eq!((counts.sites.len(), counts.total.superseded, counts.late.len()), (2, 4, 0), "{:?}", counts.total);
    assert_eq!(world.cluster.feature::<Changes>().counts(&name(last)).await.unwrap().total.pending, 4);
    world.cluster.feature::<Changes>().revert(&name(last), "t").await.unwrap();
    // A change that ended less than a week ago keeps its per-twin state, despite many newer changes.
    world.cluster.feature::<Changes>().revert(&name(1), "t").await.unwrap();
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn changes_run_side_by_side_and_each_is_reverted_alone_whatever_its_id() {
    let world = World::new().await;
    let cluster = &world.cluster;
    furnish(cluster, 2, 5).await;
    // Ids of maximum length, which differ only in their last character.
    let long = |ending: char| id(&format!("{}{ending}", "x".repeat(63)));
    let changes = [(long('a'), r#"{"price": 2}"#), (long('b'), r#"{"unit": "kg"}"#), (id("c"), r#"{"row": 7}"#)];
    for (change, desired) in &changes {
        let mut plan = plan("tags.kind = 'label'", desired);
        plan.rule.settle_ms = 3_600_000;
        cluster.feature::<Changes>().start(change, plan, "t").await.unwrap();
    }
    let until_desired = async |expected: &str| {
        let wanted = json(expected);
        for name in (0..10).map(|label| format!("l-{}-{}", label / 5, label % 5)) {
            let matches = |desired: &Value| {
                let is_alike =
                    |key: &str| desired.as_object().unwrap().get(key) == wanted.as_object().unwrap().get(key);
                ["price", "row", "unit"].into_iter().all(is_alike)
            };
            wait_for(&format!("{name} desires {expected}"), async || world.read(&name).await.unwrap().desired, matches)
                .await;
        }
    };
    until_desired(r#"{"price": 2, "row": 7, "unit": "kg"}"#).await;

    // If a revert is refused, the change that it would revert keeps running.
    cluster.feature::<Changes>().start(&id("c-revert"), plan("tags.kind = 'none'", r#"{"a": 1}"#), "t").await.unwrap();
    assert_eq!(cluster.feature::<Changes>().revert(&id("c"), "t").await, Err(ChangeError::Exists(id("c-revert"))));
    for (change, _) in &changes {
        assert_eq!(cluster.feature::<Changes>().get(change).await.unwrap().state, ChangeState::Running, "{change}");
    }

    for (change, _) in &changes[..2] {
        let (revert, is_new) = cluster.feature::<Changes>().revert(change, "t").await.unwrap();
        assert!(is_new && revert.id.as_str().ends_with("-revert"), "{revert:?}");
        assert_eq!(cluster.feature::<Changes>().revert(change, "t").await.unwrap().0.id, revert.id);
        assert_eq!(cluster.feature::<Changes>().get(change).await.unwrap().state, ChangeState::Cancelled);
    }
    until_desired(r#"{"price": 1, "row": 7}"#).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_leader_with_a_skewed_clock_pauses_a_scheduled_change_with_a_reason() {
    let (wires, clock) = (TestNetwork::new().unwrap(), Arc::<ClockAhead>::default());
    let first = Member::found(&wires).await;
    let directory = tempfile::tempdir().unwrap();
    let disk = Arc::new(DirectoryDisk::new(directory.path()));
    let (second, _) = first.join_by(clock.clone(), disk, directory, "n2", &wires).await;
    let nodes = [first, second];
    // The start time has come only by the second node's clock.
    let start_at = Some(WallTime::new(clock.wall().get() + HOUR_MS));
    clock.by_ms.store(2 * HOUR_MS, Ordering::Relaxed);
    let plan = ChangePlan { start_at, ..plan("tags.kind = 'label'", r#"{"price": 2}"#) };
    let start = async || {
        let leader = &nodes[active_of(&nodes, |_| true).await].cluster;
        match leader.feature::<Changes>().start(&id("tonight"), plan.clone(), "t").await {
            Ok((ChangeView { hold: Some(PauseReason::Rule(why)), .. }, _)) => Ok(why),
            other => Err(format!("{other:?}")),
        }
    };
    let why = wait_for("the change is paused", start, Result::is_ok).await.unwrap();
    assert!(why.contains("clock is"), "{why}");
    for node in &nodes {
        node.cluster.node().shutdown().await;
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_change_resumes_after_its_driver_panics() {
    let has_panicked = Arc::new(AtomicBool::new(false));
    let planted = has_panicked.clone();
    // Panic in the driver's first audit event, which reports that the change has begun, before any twin is changed.
    let audit = move |event| {
        let is_first = matches!(event, SecurityEvent::Change { .. }) && !planted.swap(true, Ordering::Relaxed);
        assert!(!is_first, "a planted panic");
    };
    let world =
        World::with(ClusterOptions { on_security_event: Some(Arc::new(audit)), ..ClusterOptions::default() }).await;
    furnish(&world.cluster, 1, 3).await;
    let change = id("prices");
    world
        .cluster
        .feature::<Changes>()
        .start(&change, plan("tags.kind = 'label'", r#"{"price": 2}"#), "t")
        .await
        .unwrap();
    in_state(&world.cluster, &change, &[ChangeState::Completed]).await;
    assert!(has_panicked.load(Ordering::Relaxed));
    assert_eq!(read(&world, "l-0-2").await, (Some(2.into()), 2));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn sites_advance_together_unless_the_change_may_halt() {
    /// Labels per store: more than a step or a count takes from a site at a time.
    const LABELS: usize = 260;
    let world = World::new().await;
    furnish(&world.cluster, 2, LABELS).await;
    let changes = world.cluster.feature::<Changes>();
    let labels = |store| (0..LABELS).map(|label| twin(&format!("l-{store}-{label}"))).collect::<BTreeSet<_>>();
    let changed_at = |store| {
        let histories = world.cluster.feature_context().histories(&Vec::from_iter(labels(store))).unwrap();
        histories.into_iter().map(|history| history.entries().unwrap().iter().map(|entry| entry.at).max())
    };
    for (price, halt_rejected) in [(2, None), (3, Some(200))] {
        let (change, mut plan) = (id(&format!("price-{price}")), plan("true", &format!(r#"{{"price": {price}}}"#)));
        plan.rule.halt_rejected = halt_rejected;
        changes.start(&change, plan, "tester").await.unwrap();
        in_state(&world.cluster, &change, &[ChangeState::Completed]).await;
        assert_eq!(changed_at(0).max() <= changed_at(1).min(), halt_rejected.is_some());
        let counts = changes.counts(&change).await.unwrap();
        assert!(counts.sites.iter().map(|(_, _, tally)| tally.pending).eq([LABELS as u64; 2]), "{:?}", counts.sites);
        assert!(counts.late.iter().map(|late| &late.twin).eq(labels(0).iter().take(CHANGE_LATE_SHOWN_MAX)));
    }
    world.cluster.node().shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn at_the_limit_a_change_that_never_got_a_usable_list_makes_room() {
    let (clock, directory) = (Arc::<ClockAhead>::default(), tempfile::tempdir().unwrap());
    let storage = Storage::open(StorageOptions::in_directory(directory.path())).unwrap();
    let options = ClusterOptions { features: features(), ..ClusterOptions::default() };
    let cluster = NodeHandle::start(storage, options, clock.clone()).await.unwrap().first_cell();
    furnish(&cluster, 1, 1).await;
    let changes = cluster.feature::<Changes>();
    let name = |number: usize| id(&format!("c-{number:03}"));
    let listed = || ChangePlan { targets: ChangeTargets::List, desired: None, ..plan("true", "{}") };
    for number in 0..CHANGES_OPEN_MAX {
        changes.start(&name(number), listed(), "t").await.unwrap();
    }
    assert_eq!(changes.start(&id("new"), listed(), "t").await, Err(ChangeError::TooMany));

    let _uploading = changes.start_list(&name(0)).await.unwrap();
    let mut usable = changes.start_list(&name(1)).await.unwrap();
    usable.add_file(PriceList::read(b"id,price\nl-0-0,2", &ListOptions::default()).unwrap()).await.unwrap();
    usable.end(false).await.unwrap();
    clock.by_ms.store(2 * HOUR_MS, Ordering::Relaxed);
    changes.start(&id("new"), listed(), "t").await.unwrap();
    let cancelled = changes.list().await.unwrap().into_iter().filter(|change| change.state == ChangeState::Cancelled);
    assert_eq!(cancelled.map(|change| change.id).collect::<Vec<_>>(), [name(2)]);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn counts_from_one_pause_are_not_reused_in_the_next() {
    let (clock, directory) = (Arc::<ClockAhead>::default(), tempfile::tempdir().unwrap());
    let storage = Storage::open(StorageOptions::in_directory(directory.path())).unwrap();
    let options = ClusterOptions { features: features(), ..ClusterOptions::default() };
    let cluster = NodeHandle::start(storage, options, clock.clone()).await.unwrap().first_cell();
    let world = World { directory, cluster };
    furnish(&world.cluster, 1, 2).await;
    let (changes, change) = (world.cluster.feature::<Changes>(), id("price"));
    let mut plan = plan("true", r#"{"price": 2}"#);
    (plan.rule.next_applied, plan.rule.settle_ms) = (Some(10_000), HOUR_MS.unsigned_abs());
    changes.start(&change, plan, "t").await.unwrap();
    let pending = async || changes.counts(&change).await.unwrap().total.pending;
    wait_for("both labels are pending", pending, |pending| *pending == 2).await;

    // A count that takes a second is cached for several seconds.
    changes.pause(&change).await.unwrap();
    clock.step_ms.store(1000, Ordering::Relaxed);
    assert_eq!(pending().await, 2);
    clock.step_ms.store(0, Ordering::Relaxed);

    changes.resume(&change).await.unwrap();
    steer(&world, "l-0-0", r#"{"price": 3}"#).await;
    changes.pause(&change).await.unwrap();
    assert_eq!(pending().await, 1, "the other label is superseded");
}
