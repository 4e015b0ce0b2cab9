//! Registering, reading, changing, listing and deleting twins.

use serde_json::json;
use twin_node_harness::client_of;

use crate::temp_node::{TempNode, start_in};

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_twin_is_registered_read_changed_and_deleted() {
    let world = TempNode::start().await;
    let client = world.client();
    client.get("twins/label-1").problem(404);

    let made = client.put("twins/label-1", json!({"tags": {"floor": 1}, "desired": {"price": 3}})).expect(201);
    let twin = made.json();
    assert_eq!(twin["deviceId"], "label-1");
    assert_eq!(twin["site"], "default");
    assert_eq!(twin["connectionState"], "Disconnected");
    assert_eq!(twin["incarnation"], 1);
    assert_eq!(twin["tags"], json!({"floor": 1}));
    assert_eq!(twin["properties"]["desired"]["price"], 3);
    assert_eq!(twin["properties"]["desired"]["$version"], 1);
    assert_eq!(twin["properties"]["reported"]["$version"], 1);
    assert!(twin["properties"]["desired"]["$metadata"]["$lastUpdated"].is_string());
    assert_eq!(twin["convergence"]["/price"]["state"], "pending");
    assert!(made.etag().starts_with(&format!("\"{}.", twin["etag"].as_str().unwrap())));

    let read = client.get("twins/label-1").expect(200);
    assert_eq!(read.json(), twin);
    assert_eq!(read.etag(), made.etag());

    let patched =
        client.patch("twins/label-1", json!({"tags": {"floor": null, "aisle": "b"}, "desired": {"price": 4}}));
    let patched = patched.expect(200).json();
    assert_eq!(patched["tags"], json!({"aisle": "b"}));
    assert_eq!(patched["properties"]["desired"]["price"], 4);
    assert_eq!(patched["properties"]["desired"]["$version"], 2);

    let replaced = client.put("twins/label-1", json!({"tags": {}, "desired": {"led": true}})).expect(200).json();
    assert_eq!(replaced["tags"], json!({}));
    assert_eq!(replaced["properties"]["desired"]["price"], json!(null));
    assert_eq!(replaced["properties"]["desired"]["$version"], 3);

    assert!(client.delete("twins/label-1").expect(204).body.is_empty());
    client.get("twins/label-1").problem(404);
    client.delete("twins/label-1").problem(404);

    let again = client.put("twins/label-1", json!({})).expect(201).json();
    assert!(again["incarnation"].as_u64() > twin["incarnation"].as_u64(), "a new life");
    assert!(again["properties"]["desired"]["$version"].as_u64().unwrap() > 3, "versions never go back");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_change_that_changes_nothing_raises_no_version() {
    let world = TempNode::start().await;
    let client = world.client();
    let made = client.put("twins/t", json!({"desired": {"a": 3}})).expect(201);
    let same = client.patch("twins/t", json!({"desired": {"a": 3.0}})).expect(200);
    assert_eq!(same.json()["properties"]["desired"]["$version"], 1);
    assert_eq!(same.etag(), made.etag());
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn ids_are_percent_decoded_exactly_once() {
    let world = TempNode::start().await;
    let client = world.client();
    for (path, id) in [
        ("twins/%252F", "%2F"),
        ("twins/%2525", "%25"),
        ("twins/%25", "%"),
        ("twins/a%23b", "a#b"),
        ("twins/a%3Fb", "a?b"),
        ("twins/a%3fc", "a?c"),
        ("twins/a+b", "a+b"),
        ("twins/a%2Bc", "a+c"),
        ("twins/a-._*!(),:=@$'z", "a-._*!(),:=@$'z"),
        ("twins/%61bc", "abc"),
    ] {
        assert_eq!(client.put(path, json!({})).expect(201).json()["deviceId"], id, "{path}");
        assert_eq!(client.get(path).expect(200).json()["deviceId"], id, "{path}");
    }
    for path in ["twins/a%2Fb", "twins/%2E", "twins/%2e%2e", "twins/a%20b", "twins/%zz", "twins/%FF", "twins/%"] {
        client.put(path, json!({})).problem(400);
    }
    let listed = client.get("twins?limit=1000").expect(200).json();
    assert_eq!(listed["twins"].as_array().unwrap().len(), 10);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn twins_are_listed_by_site_in_pages() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("sites/store-1", json!({})).expect(201);
    for n in 0..5 {
        client.put(&format!("twins/a{n}"), json!({"site": "store-1"})).expect(201);
        client.put(&format!("twins/b{n}"), json!({})).expect(201);
    }
    let mut seen = Vec::new();
    let mut path = "twins?site=store-1&limit=2".to_owned();
    let pages = loop {
        let page = client.get(&path).expect(200).json();
        seen.extend(page["twins"].as_array().unwrap().iter().map(|twin| twin["deviceId"].as_str().unwrap().to_owned()));
        match page["next"].as_str() {
            Some(next) => path = format!("twins?site=store-1&limit=2&cursor={}", encode(next)),
            None => break seen.len().div_ceil(2),
        }
    };
    assert_eq!(seen, ["a0", "a1", "a2", "a3", "a4"]);
    assert_eq!(pages, 3);
    assert_eq!(client.get("twins").expect(200).json()["twins"].as_array().unwrap().len(), 10);
    client.get("twins?site=nowhere").problem(404);
    world.node.shutdown().await;
}

fn encode(text: &str) -> String {
    use std::fmt::Write as _;
    text.bytes().fold(String::new(), |mut encoded, b| {
        write!(encoded, "%{b:02X}").unwrap();
        encoded
    })
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_twin_survives_a_restart_of_its_node() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_in(dir.path()).await;
    let before = client_of(&node).put("twins/t", json!({"desired": {"a": {"b": [1, "x"]}}})).expect(201);
    node.shutdown().await;
    let node = start_in(dir.path()).await;
    let after = client_of(&node).get("twins/t").expect(200);
    assert_eq!(after.json(), before.json());
    assert_eq!(after.etag(), before.etag());
    node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn recreated_twin_has_no_last_activity_time() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("twins/t", json!({})).expect(201);
    client.delete("twins/t").expect(204);
    // The recreated twin's incarnation and versions continue above those of the deleted twin.
    let made = client.put("twins/t", json!({})).expect(201).json();
    assert!(made["incarnation"].as_u64() > Some(1), "{made}");
    for body in [made, client.get("twins/t").expect(200).json()] {
        assert_eq!(body["lastActivityTime"], serde_json::Value::Null, "{body}");
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn twin_read_by_get_can_be_written_back_unless_it_changed_meanwhile() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("twins/t;1", json!({"tags": {"floor": 1}, "desired": {"price": 3}})).expect(201);
    let mut shown = client.get("twins/t;1").expect(200).json();
    shown["properties"]["desired"]["price"] = json!(4);
    let replaced = client.put("twins/t;1", shown.clone()).expect(200).json();
    assert_eq!(replaced["tags"], json!({"floor": 1}));
    assert_eq!(replaced["properties"]["desired"]["price"], 4);
    client.put("twins/t;1", shown.clone()).problem(412);
    client.patch("twins/t;1", shown.clone()).problem(412);
    client.put("twins/another", shown).problem(422);
    let mut shown = replaced;
    shown["properties"]["desired"]["price"] = json!(5);
    let patched = client.patch("twins/t;1", shown).expect(200);
    assert!(patched.header("twinmesh-ignored").is_some_and(|names| names.ends_with("reported, site")));
    assert_eq!(patched.json()["properties"]["desired"]["price"], 5);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn azure_and_aws_twin_formats_are_accepted_unchanged() {
    let world = TempNode::start().await;
    let client = world.client();
    let azure = json!({
        "id": "valve-07", "eTag": "MTIz", "status": "enabled", "twinETag": "AA=", "tags": {"hall": "north"},
        "authentication": {"type": "sas", "symmetricKey": {"primaryKey": "AAAA", "secondaryKey": "BBBB"}},
        "properties": {"desired": {"pollSecs": 30, "$metadata": {}, "$version": 4}, "reported": {"fw": "1.0.3"}},
        "capabilities": {"iotEdge": false},
    });
    let aws = json!({"thingName": "lamp", "state": {"desired": {"on": true}}, "version": 4, "timestamp": 1});
    let lines = format!("{azure}\n{aws}\n");
    let ndjson = [("content-type", "application/x-ndjson")];
    let answer = client.send("POST", "imports", &ndjson, Some(lines.as_bytes())).expect(200);
    let results = String::from_utf8(answer.body).unwrap();
    assert_eq!(results.matches("\"status\":201").count(), 2, "{results}");
    let valve = client.get("twins/valve-07").expect(200).json();
    assert_eq!((&valve["tags"], &valve["properties"]["desired"]["pollSecs"]), (&json!({"hall": "north"}), &json!(30)));
    assert_eq!(valve["properties"]["reported"]["fw"], json!(null), "only devices report");
    assert_eq!(client.get("twins/lamp").expect(200).json()["properties"]["desired"]["on"], true);

    let shown = json!({"deviceId": "valve-07", "etag": "AAAAAAAAAAc=", "properties": {"desired": {"pollSecs": 60}}});
    let patched = client.patch("twins/valve-07", shown).expect(200);
    assert_eq!(patched.header("twinmesh-ignored"), Some("etag"));
    let patched = patched.json();
    assert_eq!(
        (&patched["tags"]["hall"], &patched["properties"]["desired"]["pollSecs"]),
        (&json!("north"), &json!(60))
    );
    world.node.shutdown().await;
}
