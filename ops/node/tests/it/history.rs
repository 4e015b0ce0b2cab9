//! Tests that a twin's history names the author of each change, whichever API was used.

use serde_json::{Value, json};
use twin_node::restore::{RestoreOptions, restore};
use twin_node_harness::client_of;

use crate::http::Client;
use crate::polling::until;
use crate::temp_node::{TempNode, start_in};

fn history(client: &Client, twin: &str) -> Vec<Value> {
    client.get(&format!("twins/{twin}/history")).expect(200).json()["history"].as_array().unwrap().clone()
}

/// Sends one line to a bulk route, and returns its result.
fn send_line(client: &Client, path: &str, line: &Value) -> Value {
    let ndjson = [("Content-Type", "application/x-ndjson")];
    client.send("POST", path, &ndjson, Some(line.to_string().as_bytes())).expect(200).json()
}

fn backup(client: &Client) -> Vec<u8> {
    client.send("POST", "backup", &[("Content-Length", "0")], None).expect(200).body
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn history_records_the_author_and_previous_values_for_each_source_of_writes() {
    let world = TempNode::start().await;
    let admin = world.client();
    let token = admin.post("tokens", json!({"name": "erp", "scope": "steer"})).expect(201).json();
    let erp = admin.with_token(token["token"].as_str().unwrap());
    let code = erp.send("POST", "console:invite", &[], None).expect(201).json()["code"].clone();
    let token = erp.json("POST", "/console/token", &[], json!({"code": code})).expect(201).json();
    let console = admin.with_token(token["token"].as_str().unwrap());
    let price = |price: u64| json!({"id": "label", "desired": {"price": price}});

    admin.put("twins/label", json!({"tags": {"kind": "label"}, "desired": {"price": 1, "unit": "kg"}})).expect(201);
    for _ in 0..2 {
        let patch = json!({"desired": {"price": 2, "unit": "kg"}});
        erp.json("PATCH", "twins/label", &[("Idempotency-Key", "k")], patch).expect(200);
    }
    erp.patch("twins/label", json!({"desired": {"price": 2}})).expect(200);
    erp.patch("twins/label", json!({"tags": {"a": 1}, "desired": {"a b": 1}})).expect(422);
    console.delete("twins/label/desired/unit").expect(200);
    assert_eq!(send_line(&erp, "twins:batchUpdate", &price(3))["status"], 200);
    assert_eq!(send_line(&admin, "imports", &price(4))["status"], 200);
    let change = json!({"id": "prices", "where": "tags.kind = 'label'", "desired": {"price": 5}, "settle": "PT0S"});
    erp.post("changes", change).expect(201);

    let entries = until(|| history(&admin, "label"), |entries| entries.last().unwrap()["by"]["change"].is_string());
    let told =
        |entry: &Value| json!([entry["version"], entry["by"], entry["desired"]["before"], entry["desired"]["patch"]]);
    let console_name = console.get("token").expect(200).json()["name"].clone();
    let expected = [
        json!([1, {"token": "admin"}, {"price": null, "unit": null}, {"price": 1, "unit": "kg"}]),
        json!([2, {"token": "erp"}, {"price": 1}, {"price": 2}]),
        json!([3, {"token": console_name, "parent": "erp"}, {"unit": "kg"}, {"unit": null}]),
        json!([4, {"token": "erp"}, {"price": 2}, {"price": 3}]),
        json!([5, {"token": "admin"}, {"price": 3}, {"price": 4}]),
        json!([6, {"token": "erp", "change": "prices"}, {"price": 4}, {"price": 5}]),
    ];
    assert_eq!(entries.iter().map(told).collect::<Vec<_>>(), expected);
    assert_eq!(entries[0]["tags"], json!({"version": 1, "patch": {"kind": "label"}, "before": {"kind": null}}));
    assert!(entries[1].get("tags").is_none() && entries[1]["at"].as_str().unwrap().ends_with('Z'));
    assert_eq!(admin.get("twins/label/history?consistency=stale").expect(200).json()["history"], json!(entries));

    admin.patch("twins/label", json!({"tags": {"kind": "screen", "image": "x".repeat(5000)}})).expect(200);
    let short = json!({"version": 2, "patch": {"kind": "screen"}, "before": {"kind": "label"}, "shortened": true, "omitted": ["image"]});
    assert_eq!(history(&admin, "label")[6]["tags"], short);
    assert_eq!(admin.get("twins/nothing/history").problem(404), "twin-not-found");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn history_is_exported_on_request_restored_and_deleted_with_its_twin() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("twins/label", json!({"desired": {"text": "the first text"}})).expect(201);
    client.patch("twins/label", json!({"desired": {"text": "the second"}})).expect(200);
    let entries = history(&client, "label");
    let exported = |query: &str| -> Value {
        let lines = String::from_utf8(client.get(&format!("exports{query}")).expect(200).body).unwrap();
        serde_json::from_str(lines.lines().next().unwrap()).unwrap()
    };
    assert!(exported("").get("history").is_none());
    let mut line = exported("?history=true");
    assert_eq!(line["history"], json!(entries));
    assert_eq!(send_line(&client, "twins:batchUpdate", &line)["status"], 200);
    line["id"] = json!("copy");
    let imported = send_line(&client, "imports", &line);
    assert_eq!((&imported["status"], &imported["ignored"]), (&json!(201), &json!(["history"])), "{imported}");
    assert_eq!(history(&client, "copy").len(), 1, "the import itself");

    let folder = tempfile::tempdir().unwrap();
    let (from, data_dir) = (folder.path().join("a.twinbackup"), folder.path().join("data"));
    std::fs::write(&from, backup(&client)).unwrap();
    let options = RestoreOptions::new(from, data_dir);
    tokio::task::spawn_blocking(move || restore(&options, |_, _| {}).unwrap()).await.unwrap();
    let node = start_in(folder.path()).await;
    let restored = client_of(&node);
    restored.patch("twins/label", json!({"desired": {"text": "the third"}})).expect(200);
    let later = history(&restored, "label");
    assert_eq!((&later[..2], later.len()), (&entries[..], 3));
    node.shutdown().await;

    let has_first_text = || backup(&client).windows(14).any(|window| window == b"the first text");
    assert!(has_first_text());
    client.delete("twins/label").expect(204);
    assert!(!has_first_text(), "the row goes with the twin");
    client.put("twins/label", json!({})).expect(201);
    assert_eq!(history(&client, "label"), [Value::Null; 0]);
    world.node.shutdown().await;
}
