//! Tests that a stopping node transfers leadership before it closes its event streams.

use serde_json::{Value, json};
use twin_node::JoinOptions;
use twin_node_harness::{client_of, shut_down};

use crate::cells::{answered, start};
use crate::http::Client;
use crate::polling::{WAIT_TIMEOUT, until};

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn shutdown_transfers_leadership_before_closing_streams() {
    twin_testkit::acquire_cluster_slot();
    let folder = tempfile::tempdir().unwrap();
    let mut nodes = vec![start(folder.path(), "n1", None, |_| {}).await];
    nodes[0].ready().await;
    let client = client_of(&nodes[0]);
    for name in ["n2", "n3"] {
        let at = until(|| answered(|| client.get("nodes"), &[200])["nodes"][0]["peer"].clone(), Value::is_string);
        let at = at.as_str().unwrap().to_owned();
        let token = answered(|| client.post("nodes:invite", json!({})), &[201])["token"].as_str().unwrap().to_owned();
        nodes.push(start(folder.path(), name, Some(JoinOptions { at, token }), |_| {}).await);
    }
    let observed = || {
        let whole = until(|| client.get("nodes").json(), |nodes| nodes["lossesSurvived"] == 1);
        let active = whole["nodes"].as_array()?.iter().position(|node| node["name"] == whole["active"])?;
        let events = Client { token: client.token.clone(), ..client_of(&nodes[active]) }.try_observe("events", "")?;
        // Discard the stream if the leader changed while it was being opened.
        nodes[active].cluster().is_ready().then_some((active, events))
    };
    let (active, mut events) = until(observed, Option::is_some).unwrap();
    let active = nodes.swap_remove(active);
    let cluster = active.cluster().clone();
    let stopping = tokio::spawn(active.shutdown());
    while !events.line().is_empty() {}
    assert!(!cluster.is_ready(), "it ends what goes on while nobody else can take over");
    stopping.await.unwrap();
    // The other nodes keep serving writes, although they only just became voters.
    let other = Client { token: client.token, ..client_of(&nodes[0]) };
    until(|| other.put("twins/t", json!({})).status, |status| *status < 300);
    // Once the other two nodes stop, the remaining node has no quorum. A restart would not fix that, so its watchdog
    // check must pass.
    let last = nodes.pop().unwrap();
    shut_down(nodes).await;
    tokio::time::timeout(WAIT_TIMEOUT, last.progress()).await.expect("its supervisor would end it");
    last.shutdown().await;
}
