//! Tests that a twin with a missing row affects no other twin, is reported as a problem of its site, and is dropped by
//! a restore.

use serde_json::{Value, json};
use twin_node::NodeOptions;
use twin_node::restore::{RestoreOptions, restore};
use twin_node_harness::{client_of, start_node};
use twin_storage::{Family, RowChange};

use crate::http::Client;
use crate::polling::until;
use crate::temp_node::TempNode;

fn ids(client: &Client, query: &str) -> Vec<Value> {
    let found = client.post("query", json!({ "query": query })).expect(200).json();
    found["items"].as_array().unwrap().iter().map(|twin| twin["deviceId"].clone()).collect()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn incomplete_twin_is_skipped_by_scans_shown_as_a_problem_and_dropped_by_a_restore() {
    let world = TempNode::start().await;
    let client = world.client();
    let damages = [
        ("no-desired", &[Family::TwinDesired][..]),
        ("no-head", &[Family::TwinHead]),
        ("no-home", &[Family::Home]),
        ("no-hot", &[Family::TwinHot]),
        ("only-head", &[Family::Home, Family::TwinHot, Family::TwinDesired]),
    ];
    client.put("sites/store", json!({})).expect(201);
    client.put("rules/dear", json!({"when": "properties.desired.price > 1", "alarm": {}})).expect(201);
    for id in damages.map(|(id, _)| id).into_iter().chain(["unlisted", "whole"]) {
        client.put(&format!("twins/{id}"), json!({"site": "store", "desired": {"price": 2}})).expect(201);
    }
    let deleted = damages
        .iter()
        .flat_map(|(id, families)| families.iter().map(|family| RowChange::delete(*family, (*id).into())));
    let index = [
        RowChange::delete(Family::SiteTwin, "store\0unlisted".into()),
        RowChange::put(Family::SiteTwin, "default\0whole".into(), "\x01".into()),
    ];
    world.node.cluster().feature_context().lead().unwrap().commit_rows(deleted.chain(index).collect()).await.unwrap();

    assert_eq!(ids(&client, "SELECT * FROM devices"), ["no-home", "unlisted", "whole"]);
    assert!(ids(&client, "SELECT deviceId FROM devices WHERE properties.desired.price > 1").contains(&json!("whole")));
    client.post("query", json!({"query": "SELECT * FROM devices WHERE deviceId = 'no-desired'"})).problem(503);
    assert_eq!(client.get("twins?site=store").expect(200).json()["twins"].as_array().unwrap().len(), 1);
    let export = String::from_utf8(client.get("exports?site=store").expect(200).body).unwrap();
    assert!(export.contains("\"whole\"") && export.lines().last().unwrap().contains("cannot be read"), "{export}");
    let problem = || {
        let sites = client.get("sites:summary").expect(200).json();
        let store = sites["sites"].as_array().unwrap().iter().find(|site| site["id"] == "store").unwrap().clone();
        store["problems"].as_array().unwrap().last().cloned().unwrap_or_default()
    };
    let problem = until(problem, |problem| problem["kind"] == "damaged-twins");
    assert_eq!(problem["count"], damages.len());

    let folder = tempfile::tempdir().unwrap();
    let from = folder.path().join("a.twinbackup");
    std::fs::write(&from, client.send("POST", "backup", &[], None).expect(200).body).unwrap();
    world.node.shutdown().await;
    let data_dir = folder.path().join("restored");
    let options = RestoreOptions::new(from, &data_dir);
    let mut warnings = restore(&options, |_, _| {}).unwrap().warnings;
    warnings.sort();
    let expected = damages
        .map(|(id, _)| format!("twin {id} of site store is incomplete and was left out: register the device again"));
    assert_eq!(warnings[..5], expected);
    assert_eq!(warnings[5..], ["twin whole was in sites default and store: it stays in the latter"]);

    let node = start_node(NodeOptions::local(data_dir)).await;
    let client = client_of(&node);
    for query in ["SELECT deviceId FROM devices", "SELECT * FROM devices WHERE site = 'store'"] {
        assert_eq!(ids(&client, query), ["unlisted", "whole"]);
    }
    assert_eq!(client.get("alarms?state=open").expect(200).json()["items"].as_array().unwrap().len(), 2);
    client.put("twins/no-hot", json!({"site": "store"})).expect(201);
    node.shutdown().await;
}
