//! Tests changes (bulk updates of twins) end to end, from the REST API to the devices and back.

use std::time::Duration;

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_core::numbers::Version;
use twin_core::path::Path;

use crate::gateway::LiveSite;
use crate::temp_node::TempNode;

const DEADLINE: Duration = Duration::from_secs(120);

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn change_counts_devices_by_progress_and_lists_the_late_ones() {
    let store = LiveSite::open().await;
    let client = &store.client;
    let labels = ["a", "b", "c", "d"].map(|name| TwinId::new(name).unwrap());
    for label in &labels {
        store.gateway.report(label, &json!({"battery": 90})).await.unwrap().acked().await.unwrap();
        client.patch(&format!("twins/{label}"), json!({"tags": {"kind": "label"}})).expect(200);
    }
    client.put("sites/far", json!({})).expect(201);
    client.put("twins/e", json!({"site": "far", "tags": {"kind": "label"}})).expect(201);
    client.put("twins/screen", json!({"site": "far", "tags": {"kind": "screen"}})).expect(201);

    let body = json!({"id": "prices", "where": "tags.kind = 'label'", "desired": {"price": 2.49}, "settle": "PT0S"});
    let begun = client.post("changes", body.clone()).expect(201).json();
    assert_eq!((&begun["id"], &begun["where"]), (&json!("prices"), &json!("tags.kind = 'label'")));
    // The gateway receives all four patches. Two devices apply theirs, one rejects it, and one stays silent.
    let mut versions = std::collections::BTreeMap::new();
    while versions.len() < 4 {
        let change = tokio::time::timeout(DEADLINE, store.gateway.desired().recv()).await.unwrap().unwrap();
        // Skip the initial `desired` that each device gets when it attaches.
        if change.version > Version::new(1) {
            versions.insert(change.twin, change.version);
        }
    }
    for label in &labels[..2] {
        store.gateway.report(label, &json!({"price": 2.49})).await.unwrap().acked().await.unwrap();
    }
    let (label, path) = (&labels[2], Path::from_keys(["price"]));
    store
        .gateway
        .reject_desired(label, &path, versions[label], "no such article")
        .await
        .unwrap()
        .acked()
        .await
        .unwrap();
    let path = "changes/prices?by=site";
    let change = client.wait_for(path, |change| {
        change["state"] == "completed" && change["counts"]["applied"] == 2 && change["counts"]["delivered"] == 1
    });
    let expected = json!({
        "waiting": 0, "pending": 1, "delivered": 1, "applied": 2, "rejected": 1, "superseded": 0, "gone": 0, "away": 1,
    });
    assert_eq!((&change["counts"], &change["twins"]), (&expected, &json!(5)));
    let timeline = change["timeline"].as_array().unwrap();
    let is_now = |sample: &Value| ["done", "open", "failed"].map(|name| &sample[name]) == [2, 2, 1];
    assert!(timeline.iter().any(is_now), "{timeline:?}");
    let sites: Vec<_> =
        change["sites"].as_array().unwrap().iter().map(|site| (&site["site"], &site["twins"])).collect();
    assert_eq!(sites, [(&json!("far"), &json!(1)), (&json!("store"), &json!(4))]);
    let late: Vec<_> =
        change["late"].as_array().unwrap().iter().map(|late| (&late["deviceId"], &late["state"])).collect();
    let named = [("e", "pending"), ("c", "rejected"), ("d", "delivered")].map(|(id, state)| (json!(id), json!(state)));
    assert_eq!(late, named.each_ref().map(|(id, state)| (id, state)));
    assert_eq!(change["late"][1]["reason"], "no such article");
    assert_eq!(client.get("twins/screen").expect(200).json()["properties"]["desired"].get("price"), None);

    // Repeating the request is idempotent, but the same id with another body is a conflict.
    assert_eq!(client.post("changes", body).expect(200).json()["state"], "completed");
    let other = json!({"id": "prices", "where": "tags.kind = 'label'", "desired": {"price": 3}});
    assert_eq!(client.post("changes", other).problem(409), "change-exists");
    let audit = client.get("audit?kind=steering&limit=1000").expect(200).json();
    let told = |what: &str| {
        let lines = audit["entries"].as_array().unwrap().iter();
        lines.filter(|line| line["what"] == "change" && line["detail"].as_str().unwrap().starts_with(what)).count()
    };
    assert_eq!((told("begun"), told("completed")), (1, 1), "{audit:#}");
    store.gateway.shutdown().await;
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_change_is_scheduled_paused_resumed_cancelled_and_reverted() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("sites/s", json!({})).expect(201);
    for n in 0..3 {
        client
            .put(&format!("twins/l-{n}"), json!({"site": "s", "tags": {"n": n}, "desired": {"price": 1}}))
            .expect(201);
    }
    let price =
        |n: u8| client.get(&format!("twins/l-{n}")).expect(200).json()["properties"]["desired"]["price"].clone();
    let later =
        json!({"id": "later", "where": "tags.n >= 0", "desired": {"price": 3}, "startAt": "2100-01-01T00:00:00Z"});
    assert_eq!(client.post("changes", later).expect(201).json()["state"], "scheduled");
    let paused = client.send("POST", "changes/later/pause", &[("Content-Length", "0")], None).expect(200).json();
    assert_eq!((&paused["state"], paused["why"].is_string()), (&json!("paused"), true));
    let steer = |what: &str| client.send("POST", &format!("changes/{what}"), &[("Content-Length", "0")], None);
    assert_eq!(steer("later/resume").expect(200).json()["state"], "scheduled");
    assert_eq!(steer("later/cancel").expect(200).json()["state"], "cancelled");
    assert_eq!(steer("later/cancel").expect(200).json()["state"], "cancelled");
    assert_eq!(steer("later/resume").problem(409), "change-over");
    assert_eq!(steer("none/pause").problem(404), "change-not-found");

    let now =
        json!({"id": "now", "where": "tags.n > 0", "desired": {"price": 2}, "tags": {"new": true}, "settle": "PT0S"});
    client.post("changes", now).expect(201);
    client.wait_for("changes/now", |change| change["state"] == "completed");
    assert_eq!([price(0), price(1), price(2)], [json!(1), json!(2), json!(2)]);
    client.patch("twins/l-2", json!({"desired": {"price": 5}})).expect(200);
    let reverts = steer("now/revert").expect(201).json();
    assert_eq!((&reverts["id"], &reverts["reverts"]), (&json!("now-revert"), &json!("now")));
    assert_eq!(steer("now/revert").expect(200).json()["id"], "now-revert");
    client.wait_for("changes/now-revert", |change| change["state"] == "completed");
    assert_eq!([price(0), price(1), price(2)], [json!(1), json!(1), json!(5)]);
    assert_eq!(client.get("twins/l-1").expect(200).json()["tags"], json!({"n": 1}));
    let all = client.get("changes").expect(200).json();
    let ids: Vec<_> = all["changes"].as_array().unwrap().iter().map(|change| change["id"].as_str().unwrap()).collect();
    assert_eq!(ids, ["now-revert", "now", "later"]);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn invalid_change_is_refused_with_its_reason_and_changes_nothing() {
    let world = TempNode::start().await;
    let client = world.client();
    for (body, status, code, pointer) in [
        (json!({}), 422, "document-rule", "/id"),
        (json!({"id": "a b", "where": "tags.a = 1", "desired": {}}), 422, "document-rule", "/id"),
        (json!({"id": "x", "where": "tags.a LIKE 1", "desired": {}}), 400, "bad-question", "/where"),
        (json!({"id": "x", "where": "tags.a = 1", "desired": {"a.b": 1}}), 422, "document-rule", "/desired/a.b"),
        (
            json!({"id": "x", "where": "tags.a = 1", "desired": {"a": "x".repeat(9000)}}),
            422,
            "document-rule",
            "/desired/a",
        ),
        (
            json!({"id": "x", "where": "tags.a = 1", "desired": {}, "waves": [{"percent": 5}]}),
            422,
            "document-rule",
            "/waves/0",
        ),
    ] {
        let answer = client.post("changes", body.clone());
        assert_eq!(answer.json()["pointer"], pointer, "{body}");
        assert_eq!(answer.problem(status), code, "{body}");
    }
    assert_eq!(client.get("changes").expect(200).json(), json!({"changes": []}));
    assert_eq!(client.get("changes/x").problem(404), "change-not-found");
    assert_eq!(client.get("changes/x?by=gateway").problem(400), "bad-parameter");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn faulty_list_lines_are_reported_before_any_twin_is_changed() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("sites/s", json!({})).expect(201);
    for n in 0..3 {
        client.put(&format!("twins/l-{n}"), json!({"site": "s", "desired": {"price": 1}})).expect(201);
    }
    let price =
        |n: u8| client.get(&format!("twins/l-{n}")).expect(200).json()["properties"]["desired"]["price"].clone();
    client.post("changes", json!({"id": "list", "list": true, "settle": "PT0S"})).expect(201);
    let put = |lines: &[Value]| {
        let body = lines.iter().map(|line| format!("{line}\n")).collect::<Vec<_>>().concat();
        let kind = [("Content-Type", "application/x-ndjson")];
        client.send("PUT", "changes/list/twins", &kind, Some(body.as_bytes()))
    };
    let line = |id: &str, price: Value| json!({"id": id, "desired": {"price": price}});
    let wrong = [
        line("l-0", json!(2)),
        line("none", json!(2)),
        line("l-0", json!(3)),
        line("l-1", json!("2,49")),
        json!({"id": "l-2"}),
        json!(7),
    ];
    let answer = put(&wrong).expect(200).json();
    let faults: Vec<_> =
        answer["faults"].as_array().unwrap().iter().map(|fault| (&fault["line"], &fault["code"])).collect();
    let expected = [
        (2, "twin-not-found"),
        (3, "listed-twice"),
        (4, "text-for-number"),
        (5, "document-rule"),
        (6, "document-rule"),
    ];
    let mut sorted = faults.clone();
    sorted.sort_by_key(|(line, _)| line.as_u64());
    let expected = expected.map(|(line, code)| (json!(line), json!(code)));
    assert_eq!(sorted, expected.each_ref().map(|(line, code)| (line, code)));
    assert_eq!((&answer["refused"], &answer["change"]["state"]), (&json!(5), &json!("listing")));
    assert_eq!(put(&[json!([line("l-0", json!(2))])]).problem(400), "not-ndjson");
    assert_eq!([price(0), price(1), price(2)], [json!(1), json!(1), json!(1)]);

    // A corrected list replaces the faulty one, and the change starts.
    let answer = put(&[line("l-1", json!(2.49)), line("l-2", json!(5))]).expect(200).json();
    assert_eq!((&answer["refused"], &answer["change"]["twins"]), (&json!(0), &json!(2)));
    client.wait_for("changes/list", |change| change["state"] == "completed");
    assert_eq!([price(0), price(1), price(2)], [json!(1), json!(2.49), json!(5)]);
    assert_eq!(put(&[line("l-0", json!(9))]).problem(409), "change-begun");

    // A list that contains errors does not start its change until an operator resumes the change.
    client.post("changes", json!({"id": "rest", "list": true, "settle": "PT0S"})).expect(201);
    let body = format!("{}\n{}\n", line("l-0", json!(7)), line("none", json!(7)));
    let kind = [("Content-Type", "application/x-ndjson")];
    client.send("PUT", "changes/rest/twins", &kind, Some(body.as_bytes())).expect(200);
    client.send("POST", "changes/rest/resume", &[("Content-Length", "0")], None).expect(200);
    client.wait_for("changes/rest", |change| change["state"] == "completed");
    assert_eq!(price(0), json!(7));
    world.node.shutdown().await;
}

/// Makes the gateway's only device reject the next price with a version above `after`.
async fn reject_next_price(store: &LiveSite, after: Version) {
    loop {
        let change = tokio::time::timeout(DEADLINE, store.gateway.desired().recv()).await.unwrap().unwrap();
        if change.version > after {
            let path = Path::from_keys(["price"]);
            let rejection = store.gateway.reject_desired(&change.twin, &path, change.version, "no such article");
            rejection.await.unwrap().acked().await.unwrap();
            return;
        }
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn rejections_halt_a_running_change() {
    let store = LiveSite::open().await;
    let client = &store.client;
    let label = TwinId::new("a").unwrap();
    store.gateway.report(&label, &json!({"battery": 90})).await.unwrap().acked().await.unwrap();
    client.patch("twins/a", json!({"tags": {"kind": "label"}})).expect(200);
    let resume = |id: &str| client.send("POST", &format!("changes/{id}/resume"), &[("Content-Length", "0")], None);
    let stopped = |id: &str| {
        client
            .wait_for(&format!("changes/{id}"), |change| change["state"] == "paused" || change["state"] == "completed")
    };

    // The device rejects the price after the only wave has been sent.
    let only =
        json!({"id": "only", "where": "tags.kind = 'label'", "desired": {"price": 2}, "halt": {"rejectedPercent": 0}});
    client.post("changes", only).expect(201);
    reject_next_price(&store, Version::new(1)).await;
    let change = stopped("only");
    assert!(change["why"].as_str().is_some_and(|why| why.contains("1 of 1 devices")), "{change}");
    resume("only").expect(200);
    client.wait_for("changes/only", |change| change["state"] == "completed");

    // The first wave's device applies the price, and rejects it only after the second wave has been sent.
    client.put("sites/far", json!({})).expect(201);
    client.put("twins/e", json!({"site": "far", "tags": {"kind": "label"}})).expect(201);
    let canary = json!({
        "id": "canary", "where": "tags.kind = 'label'", "desired": {"price": 3}, "halt": {"rejectedPercent": 0},
        "waves": [{"sites": ["store"]}, {"percent": 100}],
    });
    client.post("changes", canary).expect(201);
    client.wait_for("twins/a", |twin| twin["properties"]["desired"]["price"] == 3);
    store.gateway.report(&label, &json!({"price": 3})).await.unwrap().acked().await.unwrap();
    client.wait_for("twins/e", |twin| twin["properties"]["desired"]["price"] == 3);
    store.gateway.report(&label, &json!({"price": 1})).await.unwrap().acked().await.unwrap();
    reject_next_price(&store, Version::new(2)).await;
    let change = stopped("canary");
    assert!(change["why"].as_str().is_some_and(|why| why.starts_with("in wave 1, 1 of 1")), "{change}");

    store.gateway.shutdown().await;
    store.world.node.shutdown().await;
}
