//! An active node that commits nothing, though its disk is well and the others hear it.

use std::sync::Arc;
use std::sync::mpsc::channel;

use twin_wires::TestNetwork;

use super::nodes::{Member, Three, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_lead_leaves_a_node_whose_committing_threads_stand_still() {
    // Raft has threads of its own, and goes on.
    let own = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let wires = Arc::new(TestNetwork::new().unwrap());
    let theirs = wires.clone();
    let first = own.spawn(async move { Member::found(&theirs).await }).await.unwrap();
    let (second, told_second) = first.join("n2", &wires).await;
    let (third, told_third) = first.join("n3", &wires).await;
    let joined = vec![None, Some(told_second), Some(told_third)];
    let wires = Arc::into_inner(wires).unwrap();
    let three = Three { nodes: vec![first, second, third], joined, wires };
    three.whole().await;
    three.prefer(0).await;
    three.whole().await;

    let (release, stuck) = channel::<()>();
    // Not awaited: it blocks the only thread, as no future should.
    drop(own.spawn(async move { stuck.recv() }));
    three.put(|at| at != 0, "t", 1).await;
    drop(release);
    three.whole().await;
    three.stop().await;
    own.shutdown_background();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stands_still_and_has_no_successor_says_for_how_long() {
    let own = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let wires = Arc::new(TestNetwork::new().unwrap());
    let theirs = wires.clone();
    let only = own.spawn(async move { Member::found(&theirs).await }).await.unwrap();
    assert_eq!(only.cluster.standstill(), None);

    let (release, stuck) = channel::<()>();
    drop(own.spawn(async move { stuck.recv() }));
    until("it says so", || only.cluster.standstill().is_some()).await;
    drop(release);
    until("it commits again", || only.cluster.standstill().is_none()).await;
    only.cluster.shutdown().await;
    own.shutdown_background();
}
