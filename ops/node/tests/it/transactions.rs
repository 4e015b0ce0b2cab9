//! `POST /twins:transact`.

use serde_json::{Map, Value, json};
use twin_node_harness::shut_down;

use crate::cells::{answered, leader, put, three};
use crate::cells_moves::move_to;
use crate::http::{Client, Response};
use crate::polling::until;
use crate::site_tokens::token_of;
use crate::temp_node::TempNode;

fn transact(client: &Client, twins: Value) -> Response {
    client.post("twins:transact", json!({ "twins": twins }))
}

fn price(price: i64) -> Value {
    json!({"desired": {"price": price}})
}

fn prices(client: &Client) -> [Value; 2] {
    ["a", "b"].map(|id| answered(|| client.get(&format!("twins/{id}/desired/price")), &[200]))
}

/// Creates the twins `a` and `b` in the site `store`, and `other` in the default site.
fn add_labels(client: &Client) {
    for (id, site) in [("a", "store"), ("b", "store"), ("other", "default")] {
        put(client, &format!("twins/{id}"), &json!({"site": site, "desired": {"price": 1}}));
    }
}

async fn labels() -> (TempNode, Client) {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("sites/store", json!({})).expect(201);
    add_labels(&client);
    (world, client)
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_transaction_changes_all_of_its_twins_once_or_none() {
    let (world, client) = labels().await;
    let manager = token_of(&client, "store", "steer");
    for (id, patch, status, pointer) in [
        ("b", json!({"ifMatch": "0-0-0"}), 412, "/twins/b"),
        ("b", json!({"ifMatch": null}), 422, "/twins/b/ifMatch"),
        ("b", json!({"reported": {}}), 422, "/twins/b/reported"),
        ("b", json!({"desired": {"x.y": 1}}), 422, "/twins/b/desired/x.y"),
        ("none", price(2), 404, "/twins/none"),
        ("other", price(2), 404, "/twins/other"),
    ] {
        let refused = transact(&client, json!({"a": price(2), id: patch})).expect(status);
        assert_eq!(refused.json()["pointer"], pointer);
    }
    for id in ["other", "none"] {
        assert_eq!(transact(&manager, json!({"a": price(2), id: {}})).problem(404), "twin-not-found");
        assert_eq!(transact(&manager, json!({id: price(2)})).problem(404), "twin-not-found");
    }
    assert_eq!(transact(&client, json!({})).problem(422), "document-rule");
    assert_eq!(prices(&client), [1, 1]);

    let etag = client.get("twins/b").json()["etag"].clone();
    let body = json!({"twins": {"a": price(2), "b": {"ifMatch": etag, "desired": {"price": 3}}}});
    let keyed = |client: &Client, body: &Value| {
        client.json("POST", "twins:transact", &[("Idempotency-Key", "k")], body.clone())
    };
    let done = keyed(&manager, &body).expect(200).json();
    for id in ["a", "b"] {
        assert_eq!(done["twins"][id]["etag"], client.get(&format!("twins/{id}")).json()["etag"]);
        let history = client.get(&format!("twins/{id}/history")).expect(200).json();
        assert_eq!(history["history"].as_array().unwrap().len(), 2, "{history}");
        assert_eq!(history["history"][1]["by"]["token"], "store-steer-0");
    }
    client.patch("twins/b", price(4)).expect(200);

    // After a restart the twins are not in memory, so replaying the transaction's result has to load them first.
    let world = world.restart().await;
    let client = world.client();
    let replay = keyed(&client, &body).expect(200);
    assert_eq!((replay.header("idempotency-replayed"), replay.json()), (Some("true"), json!({"twins": {}})));
    let other = json!({"twins": {"a": price(2), "b": price(5)}});
    assert_eq!(keyed(&client, &other).problem(422), "idempotency-key-reused");
    assert_eq!(prices(&client), [2, 4]);

    let many = |count: usize, patch: &Value| {
        Value::Object((0..count).map(|n| (format!("t{n}"), patch.clone())).collect::<Map<_, _>>())
    };
    let text = "x".repeat(8000);
    for n in 0..32 {
        client.put(&format!("twins/t{n}"), json!({"desired": {"a": text, "b": text, "price": 1}})).expect(201);
    }
    assert_eq!(transact(&client, many(33, &json!({}))).json()["limit"], 32);
    assert_eq!(transact(&client, many(32, &price(2))).problem(413), "too-large");
    assert_eq!(client.get("twins/t0/desired/price").json(), 1);
    transact(&client, many(32, &json!({"tags": {"small": true}}))).expect(200);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn filters_rules_and_open_changes_treat_a_transaction_like_any_write() {
    let (world, client) = labels().await;
    client.put("filters/price", json!({"require": "properties.desired.price > 0"})).expect(201);
    let rule = json!({"when": "properties.desired.price > 10", "desired": {"lock": true}, "alarm": {}});
    client.put("rules/dear", rule).expect(201);
    let open_alarms = || client.get("alarms?twin=a").expect(200).json()["items"].as_array().unwrap().len();

    let refused = transact(&client, json!({"a": price(20), "b": price(-1)}));
    assert_eq!(refused.problem(422), "filter");
    assert_eq!(refused.json()["pointer"], "/twins/b/desired/price");
    client.get("twins/a/desired/lock").expect(404);
    assert_eq!(open_alarms(), 0);
    // The refused transaction did not update the rule's state either, so the rule fires now.
    transact(&client, json!({"a": price(20), "b": price(2)})).expect(200);
    assert_eq!(client.get("twins/a/desired/lock").expect(200).json(), true);
    assert_eq!(open_alarms(), 1);

    // No device responds, so the change stays in its first wave until it is resumed.
    let change = json!({
        "id": "prices", "where": "properties.desired.price > 0", "desired": {"price": 9},
        "waves": [{"sites": ["default"]}, {"percent": 100}], "next": {"appliedPercent": 100}, "settle": "PT0S",
    });
    client.post("changes", change).expect(201);
    let state = || client.get("changes/prices").expect(200).json()["state"].clone();
    until(state, |state| *state == "paused");
    transact(&client, json!({"a": price(5), "b": {}})).expect(200);
    client.send("POST", "changes/prices/resume", &[("Content-Length", "0")], None).expect(200);
    until(|| prices(&client), |prices| prices[1] == 9);
    assert_eq!(prices(&client), [5, 9]);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn transactions_follow_their_site_between_cells() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    let n1 = &clients[0];
    let near = if leader(n1, "first") == "n2" { "n3" } else { "n2" };
    answered(|| n1.post("cells", json!({"name": "berlin", "near": near})), &[201, 400]);
    put(n1, "sites/store", &json!({"place": {"cell": "first"}}));
    add_labels(n1);

    std::thread::scope(|scope| {
        let moving = scope.spawn(|| move_to(n1, "berlin"));
        let mut next = 2;
        while !moving.is_finished() {
            answered(|| transact(&clients[1], json!({"a": price(next), "b": price(-next)})), &[200]);
            assert_eq!(prices(&clients[2]), [next, -next]);
            next += 1;
        }
    });
    for client in &clients {
        answered(|| transact(client, json!({"a": price(7), "b": price(8)})), &[200]);
        answered(|| transact(client, json!({"a": price(0), "other": {}})), &[404]);
    }
    put(n1, "twins/0", &json!({}));
    answered(|| transact(n1, json!({"0": {}, "a": price(0)})), &[404]);
    assert_eq!(prices(n1), [7, 8]);
    shut_down(nodes).await;
}
