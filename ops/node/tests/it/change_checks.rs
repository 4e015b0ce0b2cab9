//! Tests mistakes in a change's plan or list: the node refuses some, and the preview warns of others.

use serde_json::{Value, json};

use crate::firmware::upload;
use crate::gateway::LiveSite;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn missing_content_and_wrapped_patches_are_refused_in_plans_and_lists() {
    let store = LiveSite::open().await;
    let client = &store.client;
    let uploaded = upload(&store, "image");
    let missing = format!("content/{}/2.2.bin", "ab".repeat(32));
    for twin in ["a", "b", "c"] {
        client.put(&format!("twins/{twin}"), json!({})).expect(201);
    }
    let mistakes =
        [(json!({"slots": [uploaded, missing]}), "upload it first"), (json!({"desired": {"a": 1}}), "wrapped")];
    for (desired, hint) in &mistakes {
        for route in ["changes:preview", "changes"] {
            let problem =
                client.post(route, json!({"id": "fw", "where": "true", "desired": desired})).expect(400).json();
            assert!(problem["detail"].as_str().unwrap().contains(hint), "{route}: {problem}");
        }
    }

    let truncated = json!({"id": "fw", "where": "true", "desired": {"firmware": uploaded[..uploaded.len() - 1]}});
    let call = json!({"id": "fw", "where": "true", "method": {"name": "flash", "payload": missing}});
    for plan in [truncated, call] {
        assert_eq!(client.post("changes", plan).problem(400), "invalid");
    }

    client.post("changes", json!({"id": "fw", "list": true})).expect(201);
    let put = |route: &str, media_type: &str, list: String| {
        let path = format!("changes/fw/{route}");
        client.send("PUT", &path, &[("Content-Type", media_type)], Some(list.as_bytes())).expect(200).json()
    };
    let faults = |report: &Value| -> Value {
        report["faults"].as_array().unwrap().iter().map(|fault| fault["deviceId"].clone()).collect()
    };
    let lines = [("a", &mistakes[0].0), ("b", &json!({"firmware": uploaded})), ("c", &mistakes[1].0)];
    let lines = lines.map(|(twin, desired)| json!({"id": twin, "desired": desired}).to_string());
    let report = put("twins", "application/x-ndjson", lines.join("\n"));
    assert_eq!(json!([faults(&report), report["change"]["twins"]]), json!([["a", "c"], 1]), "{report}");
    let report = put("list", "text/csv", format!("id,firmware\na,{missing}\nb,{uploaded}\n"));
    assert_eq!(json!([faults(&report), report["namesContent"]]), json!([["a"], true]), "{report}");
    assert_eq!(report["change"]["state"], "listing");
    store.gateway.shutdown().await;
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn previews_warn_of_versions_that_are_compared_as_text() {
    let store = LiveSite::open().await;
    let client = &store.client;
    for (twin, version) in [("old", "1.2.0"), ("new", "1.10.0")] {
        client.put(&format!("twins/{twin}"), json!({"tags": {"v": version}})).expect(201);
    }
    for (condition, twins, warns) in [("tags.v < '1.9.0'", 2, true), ("VERSION(tags.v) < '1.9.0'", 1, false)] {
        let plan = json!({"id": "up", "where": condition, "desired": {"v": "1.9.0"}});
        let preview = client.post("changes:preview?values=false", plan).expect(200).json();
        assert_eq!(json!([preview["twins"], preview["warnings"].is_array()]), json!([twins, warns]), "{preview}");
        let rule = json!({"where": condition, "silentFor": "PT1H", "alarm": {}});
        let preview = client.post("rules/old/test", rule.clone()).expect(200).json();
        assert_eq!(json!([preview["matches"], preview["warnings"].is_array()]), json!([twins, warns]), "{preview}");
        assert!(client.put("rules/old", rule).status < 300);
    }
    client
        .post("changes", json!({"id": "up", "where": "VERSION(tags.v) < '1.9.0'", "tags": {"due": true}}))
        .expect(201);
    store.client.wait_for("twins/old", |twin| twin["tags"]["due"] == true);
    assert_eq!(client.get("changes/up").expect(200).json()["twins"], 1);
    store.gateway.shutdown().await;
    store.world.node.shutdown().await;
}
