//! Zones: a cell is led by a node in its zone, and can be confined to one zone.

use serde_json::{Value, json};
use twin_node::{JoinOptions, NodeOptions};
use twin_node_harness::shut_down;

use crate::cells::{answered, leader, start, three_with};
use crate::polling::until;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn cell_takes_its_nodes_zone_and_leadership_returns_there_after_a_drain() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three_with(folder.path(), |options| {
        options.cluster.controller_speedup = 60;
        options.cluster.zone = match options.cluster.node_name.as_deref() {
            Some("n2") => "eu/berlin".parse().ok(),
            Some("n3") => "eu/paris".parse().ok(),
            _ => None,
        };
    })
    .await;
    let n1 = &clients[0];
    let zones = || -> Value {
        let listed = answered(|| n1.get("nodes"), &[200]);
        listed["nodes"].as_array().unwrap().iter().map(|node| node["zone"].clone()).collect()
    };
    until(zones, |zones| *zones == json!([null, "eu/berlin", "eu/paris"]));
    answered(|| n1.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    let berlin = answered(|| n1.get("cells"), &[200])["cells"][1].clone();
    assert_eq!((&berlin["zone"], &berlin["nodes"]), (&json!("eu/berlin"), &json!(["n2", "n1", "n3"])));

    answered(|| n1.send("POST", "nodes/n2/drain", &[], None), &[204]);
    until(|| leader(n1, "berlin"), |leader| leader != "n2");
    answered(|| n1.send("POST", "nodes/n2/resume", &[], None), &[204]);
    until(|| leader(n1, "berlin"), |leader| leader == "n2");
    shut_down(nodes).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn cell_confined_to_a_zone_has_all_replicas_there_or_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let place = |options: &mut NodeOptions| {
        let is_abroad = options.cluster.node_name.as_deref() == Some("n1");
        options.cluster.zone = (if is_abroad { "eu/fr/paris" } else { "eu/de/berlin" }).parse().ok();
    };
    let (mut nodes, clients) = three_with(folder.path(), place).await;
    let n1 = &clients[0];
    let add = |within: &str, near: Option<&str>, statuses: &[u16]| {
        answered(|| n1.post("cells", json!({"name": "germany", "within": within, "near": near})), statuses)
    };
    let listed = || answered(|| n1.get("nodes"), &[200])["nodes"].as_array().unwrap().clone();
    let until_placed = |count: usize| {
        until(listed, |nodes| nodes.iter().filter(|node| node["zone"].is_string()).count() == count);
    };
    until_placed(3);
    add("eu//de", None, &[422]);
    until(|| add("eu/de", None, &[409]), |refused| refused.to_string().contains("in that zone, which has 2"));

    let at = listed()[0]["peer"].as_str().unwrap().to_owned();
    let token = answered(|| n1.post("nodes:invite", json!({})), &[201])["token"].as_str().unwrap().to_owned();
    nodes.push(start(folder.path(), "n4", Some(JoinOptions { at, token }), place).await);
    until_placed(4);
    until(|| add("eu/de", Some("n1"), &[409]), |refused| refused.to_string().contains("n1 is not in zone eu/de"));
    // 400 means that an earlier attempt added the cell, but its response was lost.
    add("eu/de", Some("n2"), &[201, 400]);
    let cell = answered(|| n1.get("cells"), &[200])["cells"][1].clone();
    assert_eq!((&cell["within"], &cell["nodes"]), (&json!("eu/de"), &json!(["n2", "n3", "n4"])));

    // n4 cannot be removed: no other node in the zone could take over its replica.
    answered(|| n1.send("DELETE", "nodes/n4", &[], None), &[409]);
    shut_down(nodes).await;
}
