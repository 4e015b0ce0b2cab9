//! Queries over twins whose rows are in memory, in the state file, or in both.

use serde_json::{Value, json};
use twin_core::ids::TwinId;

use crate::batch_stream::register;
use crate::gateway::LiveSite;
use crate::http::Client;
use crate::temp_node::TempNode;

fn ask(client: &Client, query: &str) -> Value {
    client.post("query", json!({ "query": query })).expect(200).json()
}

/// Creates three sites with four twins each: one screen and three labels.
fn populate(client: &Client) {
    for site in ["store-1", "store-2", "store-3"] {
        client.put(&format!("sites/{site}"), json!({})).expect(201);
        for n in 0..4 {
            let kind = if n == 0 { "screen" } else { "label" };
            let body = json!({"site": site, "tags": {"kind": kind, "row": n}, "desired": {"price": 2.49}});
            client.put(&format!("twins/{site}-{n}"), body).expect(201);
        }
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn queries_give_the_same_results_from_memory_and_from_the_state_file() {
    let mut world = TempNode::start().await;
    populate(&world.client());
    for _ in ["in memory", "in the file"] {
        let client = world.client();
        let late = ask(
            &client,
            "SELECT site, COUNT() AS late FROM devices WHERE tags.kind = 'label' AND convergence./price != 'applied' GROUP BY site",
        );
        let expected = json!({
            "columns": ["site", "late"],
            "items": [{"site": "store-1", "late": 3}, {"site": "store-2", "late": 3}, {"site": "store-3", "late": 3}],
            "next": null,
        });
        assert_eq!(late, expected);
        let rows =
            ask(&client, "SELECT TOP 2 deviceId, tags.row FROM devices WHERE tags.row > 1 ORDER BY tags.row DESC");
        assert_eq!(rows["items"], json!([{"deviceId": "store-1-3", "row": 3}, {"deviceId": "store-2-3", "row": 3}]));
        let whole = ask(&client, "SELECT * FROM devices WHERE deviceId = 'store-1-3'");
        assert_eq!(whole["items"], json!([client.get("twins/store-1-3").expect(200).json()]));
        assert_eq!(whole.get("columns"), None);
        assert_eq!(ask(&client, "SELECT * FROM devices WHERE deviceId IN ['no one', 'x']")["items"], json!([]));
        let beside = "SELECT status, authenticationType, cell, version, etag, gateway, connectionState FROM devices WHERE deviceId = 'store-1-1'";
        assert_eq!(
            ask(&client, beside)["items"],
            json!([{"status": "enabled", "authenticationType": "none", "cell": "first", "version": 1, "etag": "1-1-1", "connectionState": "Disconnected"}])
        );
        world = world.restart().await;
    }
    // After the restart, change one twin, delete one and create one, so that some rows are in the state file and others
    // in memory.
    let client = world.client();
    client.patch("twins/store-1-1", json!({"tags": {"kind": "screen"}})).expect(200);
    client.delete("twins/store-2-1").expect(204);
    client.put("twins/store-0", json!({"site": "store-3", "tags": {"kind": "label"}})).expect(201);
    let labels = ask(&client, "SELECT site, COUNT() AS n FROM devices WHERE tags.kind = 'label' GROUP BY site");
    assert_eq!(
        labels["items"],
        json!([{"site": "store-1", "n": 2}, {"site": "store-2", "n": 2}, {"site": "store-3", "n": 4}])
    );
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn pages_have_every_twin_once_in_the_order_of_ids() {
    let world = TempNode::start().await;
    let client = world.client();
    populate(&client);
    register(&world.node, "t", 700).await;
    for (site, condition, count) in [
        ("", "tags.kind = 'label'", 9),
        ("store-2", "tags.row >= 1", 3),
        ("", "site = 'store-2' AND tags.row >= 1", 3),
        ("", "STARTSWITH(deviceId, 't-')", 700),
        ("", "deviceId IN ['t-1', 'store-1-1', 't-2', 'nobody']", 3),
        ("store-1", "deviceId IN ['t-1', 'store-1-1']", 1),
        ("", "tags.kind = 'nothing'", 0),
    ] {
        for limit in [2, 3, 1000] {
            let (mut seen, mut cursor) = (Vec::new(), String::new());
            loop {
                let condition =
                    condition.replace(' ', "+").replace('=', "%3D").replace('\'', "%27").replace('>', "%3E");
                let page = client.get(&format!("twins?site={site}&where={condition}&limit={limit}&cursor={cursor}"));
                let page = page.expect(200).json();
                let twins = page["twins"].as_array().unwrap();
                assert!(twins.len() <= limit, "{page}");
                seen.extend(twins.iter().map(|twin| twin["deviceId"].as_str().unwrap().to_owned()));
                let Some(next) = page["next"].as_str() else { break };
                cursor = next.replace('/', "%2F");
            }
            assert_eq!(seen.len(), count, "{site} {condition} by {limit}: {seen:?}");
            assert!(seen.is_sorted(), "{seen:?}");
        }
    }
    let mut rows = 0;
    let mut cursor = Value::Null;
    loop {
        let body = json!({"query": "SELECT TOP 250 deviceId FROM devices", "limit": 100, "cursor": cursor});
        let page = client.post("query", body).expect(200).json();
        rows += page["items"].as_array().unwrap().len();
        cursor = page["next"].clone();
        if cursor.is_null() {
            break;
        }
    }
    assert_eq!(rows, 250, "TOP counts over all pages");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn queries_can_use_reported_properties_gateway_and_convergence() {
    let store = LiveSite::open().await;
    let report = async |id: &str, reported: Value| {
        let twin = TwinId::new(id).unwrap();
        store.gateway.report(&twin, &reported).await.unwrap().acked().await.unwrap();
    };
    report("label-1", json!({"battery": 90, "price": 1.99})).await;
    report("label-2", json!({"battery": 12})).await;
    let client = &store.client;
    client.patch("twins/label-1", json!({"desired": {"price": 1.99}})).expect(200);
    client.patch("twins/label-2", json!({"desired": {"price": 1.99}})).expect(200);
    let answer = ask(
        client,
        "SELECT deviceId, gateway, connectionState, convergence./price AS state FROM devices WHERE properties.reported.battery < 20 \
         AND lastActivityTime > '2020-01-01'",
    );
    let state = answer["items"][0]["state"].as_str().unwrap().to_owned();
    assert!(["pending", "delivered"].contains(&state.as_str()), "{answer}");
    assert_eq!(
        answer["items"],
        json!([{"deviceId": "label-2", "gateway": "g1", "connectionState": "Connected", "state": state}])
    );
    let applied = ask(client, "SELECT COUNT() AS n FROM devices WHERE convergence./price = 'applied'");
    assert_eq!(applied["items"], json!([{"n": 1}]));
    let stale =
        client.post("query?consistency=stale", json!({"query": "SELECT COUNT() AS n FROM devices"})).expect(200);
    assert!(stale.header("twinmesh-staleness-ms").is_some());
    store.gateway.shutdown().await;
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn invalid_queries_are_refused_and_syntax_errors_give_the_position() {
    let world = TempNode::start().await;
    let client = world.client();
    let refused = |body: Value| client.post("query", body);
    let bad = refused(json!({"query": "SELECT * FROM devices WHERE tags.a LIKE 'x'"}));
    assert_eq!(bad.problem(400), "bad-question");
    let detail = bad.json()["detail"].as_str().unwrap().to_owned();
    assert!(detail.contains("character 36") && detail.contains("LIKE"), "{detail}");
    assert_eq!(client.get("twins?where=tags.a%3D").problem(400), "bad-question");
    assert_eq!(refused(json!({})).problem(422), "document-rule");
    assert_eq!(refused(json!({"query": "SELECT * FROM devices", "limit": 1001})).problem(422), "document-rule");
    for cursor in ["x", "0/", "0/a b", "-1/a"] {
        assert_eq!(
            refused(json!({"query": "SELECT * FROM devices", "cursor": cursor})).problem(400),
            "bad-cursor",
            "{cursor}"
        );
    }
    let whole = json!({"query": "SELECT COUNT() FROM devices", "cursor": "1/a"});
    assert_eq!(refused(whole).problem(400), "bad-cursor");
    assert_eq!(client.get("twins?site=nowhere&where=tags.a%3D1").problem(404), "site-not-found");
    let long = refused(json!({"query": format!("SELECT * FROM devices{}", " ".repeat(8192))}));
    assert_eq!((long.problem(400).as_str(), &long.json()["limit"]), ("bad-question", &json!(8192)));
    client.put("sites/s", json!({})).expect(201);
    let query = json!({"query": "SELECT deviceId, COUNT() AS n FROM devices GROUP BY deviceId"});
    register(&world.node, "t", 10_001).await;
    let large = client.post("query", query);
    assert_eq!((large.problem(422).as_str(), &large.json()["limit"]), ("answer-too-large", &json!(10_000)));
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn enumerated_fields_match_case_insensitively() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("twins/a", json!({"desired": {"price": 1}})).expect(201);
    let count = |condition: &str| {
        let query = format!("SELECT COUNT() AS n FROM devices WHERE {condition}");
        client.post("query", json!({ "query": query })).expect(200).json()["items"][0]["n"].clone()
    };
    assert_eq!(
        count("connectionState = 'disconnected' AND status IN ['Enabled'] AND STARTSWITH(connectionState, 'dis')"),
        1
    );
    assert_eq!(count("convergence./price != 'PENDING'"), 0);
}
