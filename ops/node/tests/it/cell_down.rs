//! Tests that when a cell other than the first loses its majority, only requests that need that cell's sites fail.

use std::time::Duration;

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options, TwinLink};
use twin_node::JoinOptions;
use twin_node_harness::shut_down;

use crate::cells::{add_gateway, answered, put, start, three};
use crate::polling::until;
use crate::site_tokens::token_of;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn cell_without_a_majority_spares_other_sites_and_is_named_in_partial_results() {
    let folder = tempfile::tempdir().unwrap();
    let (mut nodes, clients) = three(folder.path()).await;
    let client = &clients[0];
    for name in ["n4", "n5", "n6"] {
        let at = answered(|| client.get("nodes"), &[200])["nodes"][0]["peer"].as_str().unwrap().to_owned();
        let token = answered(|| client.post("nodes:invite", json!({})), &[201])["token"].as_str().unwrap().to_owned();
        let join = Some(JoinOptions { at, token });
        nodes.push(
            start(folder.path(), name, join, |options| options.cluster.zone = Some("berlin".parse().unwrap())).await,
        );
    }
    let in_berlin =
        |listed: &Value| listed["nodes"].as_array().unwrap().iter().filter(|node| node["zone"] == "berlin").count();
    until(|| in_berlin(&answered(|| client.get("nodes"), &[200])), |count| *count == 3);
    // 400 means that an earlier attempt added the cell, but its response was lost.
    answered(|| client.post("cells", json!({"name": "berlin", "near": "n4", "within": "berlin"})), &[201, 400]);
    for (site, cell) in [("up", "first"), ("down", "berlin")] {
        put(client, &format!("sites/{site}"), &json!({"place": {"cell": cell}}));
        put(client, &format!("twins/in-{site}"), &json!({"site": site, "desired": {"price": 1}}));
    }
    put(client, "twins/store-fridge-2", &json!({"site": "down"}));
    let store = token_of(client, "up", "steer");
    for node in nodes.drain(3..5) {
        node.shutdown().await;
    }
    // No node considers `berlin` down yet. Even so, a new site must not be placed there, because its creation would
    // never complete.
    assert_eq!(put(client, "sites/new", &json!({}))["place"]["cell"], "first");

    let missing = json!([{"name": "berlin", "sites": 1, "siteIds": ["down"]}]);
    for (path, list, count) in
        [("sites", "sites", 3), ("sites:summary", "sites", 3), ("twins", "twins", 1), ("alarms", "items", 0)]
    {
        let partial = || answered(|| client.get(&format!("{path}?partial=true")), &[200]);
        until(partial, |answer| answer["missingCells"] == missing && answer[list].as_array().unwrap().len() == count);
    }
    let query = |parameters: &str, condition: &str, status: u16| {
        let query = json!({"query": format!("SELECT deviceId FROM devices WHERE {condition}")});
        answered(|| client.post(&format!("query{parameters}"), query.clone()), &[status])
    };
    let (up, anywhere) = (json!([{"deviceId": "in-up"}]), "properties.desired.price = 1");
    assert_eq!(query("", "site = 'up'", 200)["items"], up);
    let partial = until(|| query("?partial=true", anywhere, 200), |answer| answer["missingCells"] == missing);
    assert_eq!(partial["items"], up);
    let says = |problem: &Value, text: &str| problem["detail"].as_str().unwrap().contains(text);
    until(|| query("", anywhere, 503), |problem| says(problem, "cell berlin") && says(problem, "?partial=true"));
    for path in ["sites/down", "twins/in-down"] {
        let is_named = |problem: &Value| problem["code"] == "no-active-node" && says(problem, "cell berlin");
        until(|| answered(|| client.get(path), &[503]), is_named);
    }
    let create = || answered(|| store.put("twins/unheard-of", json!({"site": "up", "desired": {}})), &[503]);
    until(create, |problem| says(problem, "cell (Raft group) berlin could not check"));

    // A template with `{site}` reserves its ids for one site, so creating such a twin need not wait for `berlin`.
    put(client, "sites/store", &json!({"place": {"cell": "first"}}));
    put(client, "templates/fridge", &json!({"id": "{site}-fridge-*", "admit": 5}));
    answered(|| store.put("twins/up-fridge-1", json!({"site": "up", "desired": {}})), &[200, 201]);
    let addresses: Vec<String> = nodes.iter().map(|node| node.quic_addr().to_string()).collect();
    let options = Options::new(addresses.join(","), add_gateway(client), folder.path().join("outbox"));
    let gateway = Gateway::open(options).unwrap();
    let fridge = TwinId::new("store-fridge-1").unwrap();
    gateway.report(&fridge, &json!({"temperature": 4})).await.unwrap().acked().await.unwrap();

    // A device stays pending if its id is claimed by the unavailable cell `berlin`. The failure is temporary, so the
    // device is not refused.
    let claimed = TwinId::new("store-fridge-2").unwrap();
    drop(gateway.report(&claimed, &json!({"temperature": 4})).await.unwrap());
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!((gateway.refusal(&claimed), gateway.link(&claimed)), (None, TwinLink::Pending));
    let summary = || answered(|| client.get("sites:summary?partial=true"), &[200]).to_string();
    until(summary, |summary| summary.contains("not admitted yet, such as store-fridge-2"));
    gateway.shutdown().await;

    let completed = |id: &str, price: u32| {
        until(|| answered(|| client.get(&format!("changes/{id}")), &[200]), |change| change["state"] == "completed");
        assert_eq!(answered(|| client.get("twins/in-up/desired/price"), &[200]), price);
    };
    let change = json!({"id": "where", "where": "site = 'up' AND deviceId = 'in-up'", "desired": {"price": 2}, "settle": "PT0S"});
    answered(|| client.post("changes", change.clone()), &[200, 201]);
    completed("where", 2);
    let reverting = answered(|| client.send("POST", "changes/where/revert", &[], None), &[200, 201]);
    completed(reverting["id"].as_str().unwrap(), 1);
    answered(|| client.post("changes", json!({"id": "list", "list": true, "settle": "PT0S"})), &[200, 201]);
    let list = Some(&b"id,price\nin-up,3\n"[..]);
    answered(|| client.send("PUT", "changes/list/list", &[("Content-Type", "text/csv")], list), &[200, 409]);
    completed("list", 3);
    shut_down(nodes).await;
}
