//! Tests with several nodes, of which one is active.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::json;
use tokio::net::UdpSocket;
use twin_core::numbers::OwnerOrder;
use twin_gateway::{Gateway, OpenError};
use twin_testkit::until;

use crate::node::{Node, TwinBackend, id, within};
use crate::silence::path_to;

/// A socket that receives packets and never responds.
async fn silent() -> (UdpSocket, SocketAddr) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let addr = socket.local_addr().unwrap();
    (socket, addr)
}

fn open(node: &Node, gateway: &str, dir: &Path, nodes: &[SocketAddr]) -> Gateway {
    let list = nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let mut options = node.options(gateway, dir);
    options.node = list;
    Gateway::open(options).unwrap()
}

#[twin_sim_kernel::test]
async fn the_active_node_is_found_behind_a_silent_address_and_a_standby() {
    let active = Node::start(TwinBackend::new(true));
    let standby = active.standby();
    let (_socket, silent) = silent().await;
    let dir = tempfile::tempdir().unwrap();
    let gateway = open(&active, "g1", dir.path(), &[silent, standby.addr(), active.addr()]);
    within("the ack", gateway.report(&id("d"), &json!({"n": 1})).await.unwrap().acked()).await.unwrap();
    assert_eq!(gateway.status().counters.sessions, 1);
}

#[twin_sim_kernel::test]
async fn gateways_follow_repeated_changes_of_the_active_node() {
    let first = Node::start(TwinBackend::new(true));
    let (second, third) = (first.standby(), first.standby());
    let (_socket, silent) = silent().await;
    let addresses = [first.addr(), silent, second.addr(), third.addr()];
    let dirs: Vec<_> = (0..5).map(|_| tempfile::tempdir().unwrap()).collect();
    let gateways: Vec<Gateway> =
        dirs.iter().enumerate().map(|(n, dir)| open(&first, &format!("g{n}"), dir.path(), &addresses)).collect();
    let mut active = &first;
    for (round, next) in [&second, &third, &first, &second].into_iter().enumerate() {
        for (n, gateway) in gateways.iter().enumerate() {
            gateway.report(&id(&format!("d{n}")), &json!({ "round": round })).await.unwrap();
        }
        until("all have a session", || gateways.iter().all(|gateway| gateway.status().connected)).await;
        active.serve_gateways(false);
        next.serve_gateways(true);
        active = next;
    }
    for (n, gateway) in gateways.iter().enumerate() {
        within("all acks", gateway.drained()).await.unwrap();
        assert_eq!(first.world.reported(&id(&format!("d{n}"))), r#"{"round":3}"#);
        assert_eq!(first.world.reported_version(&id(&format!("d{n}"))), 5, "each report took effect once");
    }
}

#[twin_sim_kernel::test]
async fn status_lists_each_nodes_outcome_until_one_becomes_active() {
    let node = Node::start(TwinBackend::new(true));
    node.serve_gateways(false);
    let standby = node.standby();
    let (_socket, silent) = silent().await;
    let dir = tempfile::tempdir().unwrap();
    let gateway = open(&node, "g1", dir.path(), &[node.addr(), silent, standby.addr()]);
    let wanted = [
        format!("{} is a standby", node.addr()),
        format!("{silent} did not respond within"),
        format!("{} is a standby", standby.addr()),
    ];
    until("all three are named", || {
        gateway.status().failure.is_some_and(|failure| wanted.iter().all(|answer| failure.contains(answer)))
    })
    .await;
    assert_eq!(gateway.status().refusal, None);
    standby.serve_gateways(true);
    until("a session", || gateway.status().connected).await;
}

#[twin_sim_kernel::test]
async fn gateway_fails_over_from_a_silent_node() {
    let first = Node::start(TwinBackend::new(true));
    let second = first.standby();
    let (path, network) = path_to(first.addr()).await;
    let dir = tempfile::tempdir().unwrap();
    let gateway = open(&first, "g1", dir.path(), &[path, second.addr()]);
    within("the ack", gateway.report(&id("d"), &json!({"n": 1})).await.unwrap().acked()).await.unwrap();
    // Drop all packets, which simulates a kill: the gateway receives no close. The second node is elected a little
    // later.
    network.lock().all_dead = true;
    let receipt = gateway.report(&id("d"), &json!({"n": 2})).await.unwrap();
    until("the gateway looks for another", || second.sent_on() > 0).await;
    second.serve_gateways(true);
    within("the ack", receipt.acked()).await.unwrap();
    assert_eq!(first.world.reported_version(&id("d")), 3, "each report took effect once");
}

#[twin_sim_kernel::test]
async fn gateway_follows_a_redirect_to_an_unknown_node() {
    let first = Node::start(TwinBackend::new(true));
    let second = first.standby();
    let dir = tempfile::tempdir().unwrap();
    let gateway = first.gateway("g1", dir.path());
    until("a session", || gateway.status().connected).await;
    second.serve_gateways(true);
    first.world.hand_on("g1", &second);
    first.serve_gateways(false);
    until("a session with the other", || gateway.status().counters.sessions == 2).await;
    within("the ack", gateway.report(&id("d"), &json!({"n": 1})).await.unwrap().acked()).await.unwrap();
}

#[twin_sim_kernel::test]
async fn gateway_learns_the_other_nodes_and_remembers_them_across_a_restart() {
    let first = Node::start(TwinBackend::new(true));
    let second = first.standby();
    first.world.tell_nodes(&[&first, &second]);
    let dir = tempfile::tempdir().unwrap();
    let gateway = first.gateway("g1", dir.path());
    until("a session", || gateway.status().connected).await;
    first.serve_gateways(false);
    second.serve_gateways(true);
    until("a session with the other", || gateway.status().counters.sessions == 2).await;
    assert!(within("the shutdown", gateway.shutdown()).await);
    drop(gateway);
    let options = first.options("g1", dir.path());
    drop(first.stop().await);
    let gateway = crate::sessions::reopened(options).await;
    within("the ack", gateway.report(&id("d"), &json!({"n": 1})).await.unwrap().acked()).await.unwrap();
}

#[twin_sim_kernel::test]
async fn gateway_rejects_an_older_lineage_even_after_a_restart() {
    let node = Node::start(TwinBackend::new(true));
    let owner = |lineage| OwnerOrder { site_epoch: lineage, lineage, term: 1 };
    node.world.owned_by(owner(2));
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    until("the owner is on the disk", || dir.path().join("nodes.json").exists()).await;
    gateway.shutdown().await;
    drop(gateway);
    node.world.owned_by(owner(1));
    let gateway = crate::sessions::reopened(node.options("g1", dir.path())).await;
    until("the way out is named", || gateway.status().failure.is_some_and(|why| why.contains("--lineage 3"))).await;
    assert_eq!(gateway.status().counters.sessions, 0);
    node.world.owned_by(owner(3));
    until("a session", || gateway.status().connected).await;
}

#[test]
fn invalid_node_list_is_refused_with_the_cause() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _inside = runtime.enter();
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let mut options = node.options("g1", dir.path());
    options.node = "n1:8443,n2".into();
    let opened = Gateway::open(options);
    let Err(error @ OpenError::Option { name: "node", .. }) = opened else { panic!("{opened:?}") };
    assert!(error.to_string().contains("invalid node address \"n2\" (the port is missing)"), "{error}");
    assert_eq!(dir.path().read_dir().unwrap().count(), 0, "nothing was written");
}
