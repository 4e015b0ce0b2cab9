//! A fourth node joins while one of three voters is offline.

use std::sync::Arc;
use std::time::Duration;

use twin_cluster::limits::VOTE_MOVES_AFTER;
use twin_cluster::membership::overview::{ClusterView, NodeState, NodeView};
use twin_cluster::membership::role::NodeRole;
use twin_cluster_harness::nodes::{Member, active_of, prefer, surely};
use twin_storage::DirectoryDisk;
use twin_testkit::{AheadClock, until};
use twin_wires::{PartitionKind, TestNetwork};

/// The leader's view of the nodes.
fn seen(nodes: &[Member]) -> Option<ClusterView> {
    nodes.iter().find(|node| node.cluster.role() == NodeRole::Active)?.cluster.overview().ok()
}

/// Names of the nodes that vote.
fn voters(view: &ClusterView) -> Vec<&str> {
    view.nodes.iter().filter(|node| node.voter).map(|node| &*node.name).collect()
}

/// Joins a new node, and waits until it has caught up.
async fn joined(nodes: &[Member], clock: &Arc<AheadClock>, name: &str, wires: &TestNetwork) -> Member {
    let directory = tempfile::tempdir().unwrap();
    let disk = Arc::new(DirectoryDisk::new(directory.path()));
    let (active, token) = surely(async || {
        let active = active_of(nodes, |_| true).await;
        nodes[active].try_invite().await.map(|token| (active, token))
    })
    .await;
    let (node, _) = nodes[active].join_with(&token, clock.clone(), disk, directory, name, wires).await;
    until("it has caught up", || {
        let has_caught_up = |node: &NodeView| node.lag_entries == Some(0) && node.state != NodeState::Joining;
        seen(nodes).is_some_and(|view| view.nodes.iter().any(|node| node.name == name && has_caught_up(node)))
    })
    .await;
    node
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn learner_replaces_a_voter_that_stays_offline() {
    let (wires, clock) = (TestNetwork::new().unwrap(), Arc::<AheadClock>::default());
    let directory = tempfile::tempdir().unwrap();
    let disk = Arc::new(DirectoryDisk::new(directory.path()));
    let mut nodes = vec![Member::found_by(clock.clone(), disk, directory, &wires).await];
    for name in ["n2", "n3"] {
        nodes.push(joined(&nodes, &clock, name, &wires).await);
    }
    until("three vote", || seen(&nodes).is_some_and(|view| view.losses_survived == Some(1))).await;
    let lost = nodes.iter().position(|node| node.cluster.role() != NodeRole::Active).unwrap();
    let lost_name = format!("n{}", lost + 1);

    wires.cut(nodes[lost].socket, PartitionKind::BothWays);
    until("its loss is seen", || seen(&nodes).is_some_and(|view| view.nodes[lost].state == NodeState::Away)).await;
    nodes.push(joined(&nodes, &clock, "n4", &wires).await);
    let view = until("one is active", || seen(&nodes)).await;
    assert!(voters(&view).contains(&&*lost_name), "it may come back");
    // Keep advancing the clock, so that the timeout for replacing the offline voter expires no matter when the leader
    // started measuring it.
    until("the spare one votes in its place", || {
        clock.advance(Duration::from_secs(1));
        let has_moved = |view: ClusterView| {
            let voters = voters(&view);
            voters.len() == 3 && voters.contains(&"n4") && !voters.contains(&&*lost_name)
        };
        seen(&nodes).is_some_and(has_moved)
    })
    .await;
    let passed = clock.advanced().as_secs();
    assert!(passed >= VOTE_MOVES_AFTER.as_secs() / 2, "it was not waited for: {passed} s");

    prefer(&nodes, 3).await;
    wires.heal();
    until("the one that comes back follows a leader that it did not know, as the spare one", || {
        seen(&nodes).is_some_and(|view| view.nodes[lost].state == NodeState::Learner && view.losses_survived == Some(1))
    })
    .await;

    // An operator makes the returned node the preferred leader, which makes it a voter again.
    prefer(&nodes, lost).await;
    until("it votes, and so many as before", || {
        seen(&nodes).is_some_and(|view| voters(&view).len() == 3 && voters(&view).contains(&&*lost_name))
    })
    .await;
    for node in nodes {
        node.cluster.node().shutdown().await;
    }
}
