//! Tests a node's startup and shutdown.

use std::assert_matches;

use twin_node::{Node, NodeError, NodeOptions};
use twin_node_harness::client_of;

use crate::http::Request;
use crate::temp_node::{TempNode, start_in};

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn second_node_cannot_use_the_same_directory_or_address() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_in(dir.path()).await;
    let error = Node::start(NodeOptions::local(dir.path().join("data"))).await.unwrap_err();
    assert_matches!(error, NodeError::Storage(_));
    assert!(error.to_string().contains("in use"), "{error}");
    let mut taken = NodeOptions::local(dir.path().join("other"));
    taken.http = client_of(&node).addr;
    let error = Node::start(taken).await.unwrap_err();
    assert_matches!(error, NodeError::Http { .. });
    let mut taken = NodeOptions::local(dir.path().join("other"));
    taken.quic = node.quic_addr();
    let error = Node::start(taken).await.unwrap_err();
    assert_matches!(error, NodeError::Quic(_));
    client_of(&node).get("/readyz").expect(200);
    node.shutdown().await;
    // The failed starts have released their files.
    start_in(dir.path()).await.shutdown().await;
    Node::start(NodeOptions::local(dir.path().join("other"))).await.unwrap().shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_stop_closes_idle_connections_and_the_ports() {
    let world = TempNode::start().await;
    let client = world.client();
    let idle = Request::new("GET /healthz").keep_alive().open(client.connect()).unwrap();
    assert_eq!(idle.status, 200);
    // This timeout is shorter than the keep-alive timeout, so the test fails if the shutdown waits for the idle
    // connection.
    tokio::time::timeout(twin_node::limits::KEEP_ALIVE / 2, world.node.shutdown())
        .await
        .expect("it waits for an idle connection");
    assert!(std::net::TcpStream::connect(client.addr).is_err());
}

#[test]
fn node_with_a_blocked_runtime_is_not_ready() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let world = runtime.block_on(TempNode::start());
    let client = world.client();
    client.get("/readyz").expect(200);
    let (release, stuck) = std::sync::mpsc::channel::<()>();
    // Deliberately block the runtime's only worker thread.
    drop(runtime.spawn(async move { stuck.recv() }));
    client.get("/readyz").expect(503);
    drop(release);
    client.get("/readyz").expect(200);
    runtime.block_on(world.node.shutdown());
}
