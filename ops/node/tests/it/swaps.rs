//! Tests replacing and moving devices. Interruptions at each step of both operations are covered by the unit tests of
//! `routes::twins::swaps` in `twin-rest`.

use serde_json::{Value, json};
use twin_node_harness::shut_down;

use crate::cells::{answered, leader, put, refused, three};
use crate::http::Client;
use crate::polling::until;
use crate::site_tokens::token_of;
use crate::temp_node::TempNode;

fn label(site: &str) -> Value {
    json!({"site": site, "tags": {"shelf": 7}, "desired": {"price": 1.99}})
}

/// Returns a twin's site, shelf and price.
fn summary(client: &Client, id: &str) -> Value {
    let twin = answered(|| client.get(&format!("twins/{id}")), &[200]);
    json!([twin["site"], twin["tags"]["shelf"], twin["properties"]["desired"]["price"]])
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_token_replaces_a_device_unless_a_change_is_pending_and_an_admin_moves_it() {
    let world = TempNode::start().await;
    let admin = world.client();
    admin.put("sites/store", json!({})).expect(201);
    for (id, site) in [("old", "store"), ("other", "default")] {
        admin.put(&format!("twins/{id}"), label(site)).expect(201);
    }
    let manager = token_of(&admin, "store", "steer");
    let replace = |client: &Client, old: &str, body: Value| client.post(&format!("twins/{old}/replace"), body);
    for client in [&admin, &manager] {
        assert_eq!(replace(client, "old", json!({"by": "other"})).problem(409), "other-site");
    }
    assert_eq!(replace(&admin, "old", json!({"by": "old"})).problem(422), "document-rule");
    admin.put("twins/spare", json!({"site": "store"})).expect(201);
    for _ in 0..2 {
        replace(&manager, "old", json!({"by": "spare"})).expect(200);
    }
    admin.get("twins/old").expect(404);
    assert_eq!(summary(&admin, "spare"), json!(["store", 7, 1.99]));

    // No device responds, so the change stays in its first wave.
    let change = json!({
        "id": "prices", "where": "tags.shelf = 7", "desired": {"price": 9},
        "waves": [{"sites": ["default"]}, {"percent": 100}], "next": {"appliedPercent": 100}, "settle": "PT0S",
    });
    admin.post("changes", change).expect(201);
    until(|| admin.get("changes/prices").expect(200).json()["state"].clone(), |state| *state == "paused");
    assert_eq!(replace(&manager, "spare", json!({"by": "new"})).problem(409), "change-pending");
    admin.get("twins/new").expect(404);
    replace(&manager, "spare", json!({"by": "new", "force": true})).expect(200);

    let filter = json!({"where": "deviceId = 'new'", "require": "properties.desired.price > 0"});
    admin.put("filters/price", filter).expect(201);
    for (body, status, code) in [
        (json!({"site": "default"}), 422, "document-rule"),
        (json!({"site": "default", "desired": {}, "keepDesired": true}), 422, "document-rule"),
        (json!({"site": "store", "desired": {"a.b": 1}}), 422, "document-rule"),
        (json!({"site": "store", "desired": {"price": 1, "a": vec![0; 1025]}}), 422, "document-rule"),
        (json!({"site": "nowhere", "keepDesired": true}), 404, "site-not-found"),
        (json!({"site": "default", "desired": {"price": 0}}), 422, "filter"),
    ] {
        assert_eq!(admin.post("twins/new/move", body).problem(status), code);
        assert_eq!(summary(&admin, "new"), json!(["store", 7, 1.99]));
    }
    for (price, moved) in [(3, true), (4, false)] {
        let body = json!({"site": "default", "desired": {"price": price}});
        assert_eq!(admin.post("twins/new/move", body).expect(200).json()["moved"], moved);
    }
    assert_eq!(summary(&admin, "new"), json!(["default", 7, 3]));
    assert_eq!(admin.get("twins").expect(200).json()["twins"].as_array().unwrap().len(), 2);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn device_moves_between_cells_unless_it_has_its_own_credentials() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    let n1 = &clients[0];
    let near = if leader(n1, "first") == "n2" { "n3" } else { "n2" };
    answered(|| n1.post("cells", json!({"name": "berlin", "near": near})), &[201, 400]);
    put(n1, "sites/store", &json!({"place": {"cell": "berlin"}}));
    put(n1, "twins/label", &label("default"));
    let keeping = |site: &str| json!({"site": site, "keepDesired": true});
    for (client, site) in clients.iter().zip(["store", "default", "store"]) {
        answered(|| client.post("twins/label/move", keeping(site)), &[200]);
        assert_eq!(summary(n1, "label"), json!([site, 7, 1.99]));
    }

    answered(|| n1.post("sites/default/mqtt-devices", json!({"id": "lamp", "status": "disabled"})), &[200]);
    assert_eq!(refused(|| n1.post("twins/lamp/move", keeping("store")), 409), "own-credentials");
    assert_eq!(refused(|| n1.post("twins/label/replace", json!({"by": "lamp"})), 409), "other-site");
    for client in &clients {
        answered(|| client.post("twins/label/replace", json!({"by": "new"})), &[200]);
    }
    assert_eq!(summary(n1, "new"), json!(["store", 7, 1.99]));
    put(n1, "sites/next-door", &json!({"place": {"cell": "berlin"}}));
    answered(|| n1.post("sites/store/mqtt-devices", json!({"id": "new", "status": "disabled"})), &[200]);
    assert_eq!(refused(|| n1.post("twins/new/move", keeping("next-door")), 409), "own-credentials");
    let listed = answered(|| n1.get("twins"), &[200]);
    assert_eq!(listed["twins"].as_array().unwrap().len(), 2, "{listed}");
    shut_down(nodes).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn device_moves_between_further_cells_are_not_interrupted_by_stale_routing() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    let n1 = &clients[0];
    let first = leader(n1, "first");
    let others = ["n1", "n2", "n3"].into_iter().filter(|node| *node != first);
    for (name, near) in ["east", "west"].into_iter().zip(others) {
        answered(|| n1.post("cells", json!({"name": name, "near": near})), &[201, 400]);
        put(n1, &format!("sites/{name}"), &json!({"place": {"cell": name}}));
    }
    put(n1, "twins/label", &label("east"));
    let mut interrupted = 0;
    for site in ["west", "east"].repeat(10) {
        let attempt = || n1.post("twins/label/move", json!({"site": site, "keepDesired": true}));
        let answer = attempt();
        interrupted += usize::from(answer.json()["detail"].as_str().is_some_and(|text| text.contains("routing")));
        answered(attempt, &[200]);
    }
    assert!(interrupted <= 1, "{interrupted} moves were interrupted, but an election explains only one");
    shut_down(nodes).await;
}
