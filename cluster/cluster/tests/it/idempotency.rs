//! Changes with an idempotency key, end to end through grain, committer and storage.

use std::assert_matches;

use twin_cluster::ClusterOptions;
use twin_cluster_harness::world::{World, twin};
use twin_core::command::{ChangeKind, CommandAnswer, Precondition, SectionChange, TwinCommand};
use twin_core::ids::IdempotencyKey;
use twin_core::once::{IdempotentAnswer, IdempotentChange, RequestFingerprint};
use twin_core::path::Path;
use twin_core::refusal::Refusal;

fn patch(n: i64) -> TwinCommand {
    let value = twin_core::json::parse(format!(r#"{{"n": {n}}}"#).as_bytes(), "test").unwrap();
    let change = SectionChange { at: Path::root(), kind: ChangeKind::Merge(value) };
    TwinCommand::SteerBriefly { tags: None, desired: Some(change), precondition: Precondition::None }
}

fn once(key: &str, n: i64) -> TwinCommand {
    let key = IdempotencyKey::new(key).unwrap();
    TwinCommand::Once(Box::new(IdempotentChange {
        key,
        fingerprint: RequestFingerprint(n.cast_unsigned(), 0),
        change: patch(n),
    }))
}

async fn send(world: &World, key: &str, n: i64) -> Result<IdempotentAnswer, Refusal> {
    match world.call("label", &once(key, n)).await? {
        CommandAnswer::Once(answer) => Ok(*answer),
        other => panic!("{other:?}"),
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn idempotency_key_survives_eviction_a_leader_change_and_a_restart() {
    // A zero memory budget leaves one grain per shard, so the other twins evict the grain of `label`.
    let world = World::with(ClusterOptions {
        grain_memory: twin_core::grain::GrainMemory::new(0),
        ..ClusterOptions::default()
    })
    .await;
    world.put("label").await;
    let first = send(&world, "k", 1).await.unwrap();
    assert!(!first.replayed);
    world.cluster.call(&twin("label"), patch(2), 10).await.unwrap();

    for n in 0..400 {
        world.put(&format!("other-{n}")).await;
    }
    assert!(world.cluster.stats().passivations >= 300, "{:?}", world.cluster.stats());
    let again = send(&world, "k", 1).await.unwrap();
    assert_eq!((again.replayed, &again.outcome), (true, &first.outcome));

    world.cluster.usurp().await;
    world.cluster.ready().await;
    let again = loop {
        match send(&world, "k", 1).await {
            Err(Refusal::Unavailable { .. }) => tokio::task::yield_now().await,
            answer => break answer.unwrap(),
        }
    };
    assert_eq!((again.replayed, &again.outcome), (true, &first.outcome));

    let world = world.restart().await;
    let again = send(&world, "k", 1).await.unwrap();
    assert_eq!((again.replayed, &again.outcome), (true, &first.outcome));
    let refused = send(&world, "k", 3).await;
    assert_matches!(refused, Err(Refusal::KeyReused { .. }));
    assert_eq!(world.read("label").await.unwrap().desired_version.get(), 3);
}

/// The retries race with the first request's answer, and with each other.
#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_change_sent_many_times_at_once_takes_effect_once() {
    let world = World::new().await;
    world.put("label").await;
    for round in 1..=5 {
        let key = format!("k-{round}");
        let answers = futures_util::future::join_all((0..50).map(|_| send(&world, &key, round))).await;
        let fresh = answers.iter().filter(|answer| !answer.as_ref().unwrap().replayed).count();
        assert_eq!(fresh, 1);
        let outcome = &answers[0].as_ref().unwrap().outcome;
        assert!(answers.iter().all(|answer| answer.as_ref().unwrap().outcome == *outcome));
    }
    assert_eq!(world.read("label").await.unwrap().desired_version.get(), 6);
}
