//! Tests templates: initial values of new twins, device admission, and how both interact with filters, moves and
//! replacements.

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options};
use twin_node_harness::shut_down;

use crate::automation::report;
use crate::cells::{add_gateway, answered, put, three_with};
use crate::cells_moves::move_to;
use crate::gateway::LiveSite;
use crate::http::Client;
use crate::polling::until;
use crate::site_tokens::token_of;
use crate::temp_node::TempNode;

fn fridges() -> Value {
    json!({"id": "{site}-fridge-*", "admit": 2, "title": "Fridges", "tags": {"kind": "fridge"}, "desired": {"limits": {"high": 8, "low": 2}}})
}

/// A twin's tags and desired properties.
fn values(client: &Client, id: &str) -> Value {
    let mut twin = answered(|| client.get(&format!("twins/{id}")), &[200]);
    let mut sections = [twin["tags"].take(), twin["properties"]["desired"].take()];
    for section in &mut sections {
        section.as_object_mut().unwrap().retain(|name, _| !name.starts_with('$') && !name.starts_with("replaces"));
    }
    json!(sections)
}

/// Attaches a device, waits until it is listed as unknown, and returns the reason.
fn refusal_of(client: &Client, gateway: &Gateway, id: &str) -> String {
    gateway.attach(&TwinId::new(id).unwrap()).unwrap();
    let reason = || {
        let listed = answered(|| client.get("sites/store/unknown-devices"), &[200]);
        listed["items"]
            .as_array()
            .unwrap()
            .iter()
            .find(|device| device["deviceId"] == id)
            .map(|device| device["reason"].to_string())
    };
    until(reason, Option::is_some).unwrap()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_new_twin_gets_the_values_that_it_lacks_and_an_import_only_the_tags() {
    let world = TempNode::start().await;
    let admin = world.client();
    admin.put("sites/store", json!({"tags": {"region": "south"}})).expect(201);
    admin.put("templates/b-fridge", fridges()).expect(201);
    let south =
        json!({"where": "tags.kind = 'fridge' AND site.tags.region = 'south'", "desired": {"limits": {"high": 7}}});
    admin.put("templates/a-south", south).expect(201);
    admin
        .put(
            "filters/fridge",
            json!({"where": "tags.kind = 'fridge'", "require": "properties.desired.limits.low >= 0"}),
        )
        .expect(201);

    // A site token may not set a tag that a filter reads, but a template may.
    let manager = admin.add_token(json!({"name": "manager", "scope": "steer", "site": "store"}));
    let body = json!({"site": "store", "desired": {"limits": {"low": 3}}});
    let created = manager.json("PUT", "twins/store-fridge-1", &[("Idempotency-Key", "k")], body).expect(201).json();
    assert_eq!(created["tags"]["kind"], "fridge");
    assert_eq!(values(&admin, "store-fridge-1"), json!([{"kind": "fridge"}, {"limits": {"high": 7, "low": 3}}]));
    assert_eq!(manager.put("twins/other", json!({"site": "store", "tags": {"kind": "fridge"}})).problem(422), "filter");
    assert_eq!(
        admin.put("twins/store-fridge-2", json!({"site": "store", "desired": {"limits": {"low": -1}}})).problem(422),
        "filter"
    );

    admin.delete("filters/fridge").expect(204);
    let line = json!({"id": "store-fridge-3", "site": "store"}).to_string();
    admin.send("POST", "imports", &[("Content-Type", "application/x-ndjson")], Some(line.as_bytes())).expect(200);
    assert_eq!(values(&admin, "store-fridge-3"), json!([{"kind": "fridge"}, {}]));

    admin.put("templates/b-fridge", json!({"id": "{site}-fridge-*", "tags": {"floor": 1}})).expect(200);
    admin.json("PATCH", "twins/store-fridge-3", &[], json!({"desired": {"fan": true}})).expect(200);
    assert_eq!(values(&admin, "store-fridge-3"), json!([{"kind": "fridge"}, {"fan": true}]), "an edit changes no twin");
    for (body, pointer) in [
        (json!({"id": "fridge-*", "admit": 5}), "/admit"),
        (json!({"id": "{site}*"}), "/id"),
        (json!({"tags": {"a.b": 1}}), "/tags"),
    ] {
        assert_eq!(admin.put("templates/x", body).expect(422).json()["pointer"], pointer);
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn template_admits_only_the_sites_own_ids_up_to_its_limit_in_a_further_cell() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three_with(folder.path(), |_| {}).await;
    let admin = &clients[0];
    answered(|| admin.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    put(admin, "sites/store", &json!({"place": {"cell": "berlin"}}));
    put(admin, "sites/store-fridge-9", &json!({"place": {"cell": "first"}}));
    answered(|| admin.post("sites/store-fridge-9/devices", json!({"add": ["store-fridge-listed"]})), &[200]);
    put(admin, "templates/fridge", &fridges());
    let addresses: Vec<String> = nodes.iter().map(|node| node.quic_addr().to_string()).collect();
    let gateway =
        Gateway::open(Options::new(addresses.join(","), add_gateway(admin), folder.path().join("outbox"))).unwrap();

    for (id, reason) in [
        ("store-door-1", "no template"),
        ("store-fridge-9-fridge-1", "another site"),
        ("store-fridge-listed", "another site's list"),
    ] {
        let found = refusal_of(admin, &gateway, id);
        assert!(found.contains(reason), "{id}: {found}");
    }
    for id in ["store-fridge-1", "store-fridge-2"] {
        report(&gateway, id, 4.0).await;
        assert_eq!(values(admin, id), json!([{"kind": "fridge"}, {"limits": {"high": 8, "low": 2}}]));
    }
    let change = gateway.desired().recv().await.unwrap();
    assert_eq!(json!(change.desired), json!({"limits": {"high": 8, "low": 2}}), "the first `desired` has the values");
    assert_eq!(
        answered(|| admin.get("twins/store-fridge-1/history"), &[200])["history"][0]["by"]["template"],
        "fridge"
    );
    assert!(refusal_of(admin, &gateway, "store-fridge-3").contains("as many devices"));

    answered(|| admin.delete("twins/store-fridge-2"), &[204, 404]);
    gateway.detach(&TwinId::new("store-fridge-2").unwrap());
    report(&gateway, "store-fridge-3", 4.0).await;
    put(admin, "twins/store-door-1", &json!({"site": "store"}));
    assert!(!answered(|| admin.get("sites/store/unknown-devices"), &[200]).to_string().contains("door"));

    put(admin, "sites/store", &json!({"enrolment": "list"}));
    assert!(refusal_of(admin, &gateway, "store-fridge-4").contains("not on the site's list"));
    gateway.shutdown().await;
    shut_down(nodes).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn device_whose_template_values_fail_a_filter_is_admitted_with_an_alarm() {
    let store = LiveSite::open().await;
    store.client.put("templates/fridge", fridges()).expect(201);
    store
        .client
        .put("filters/fridge", json!({"where": "tags.kind = 'fridge'", "desired": {"required": ["mode"]}}))
        .expect(201);
    report(&store.gateway, "store-fridge-1", 4.0).await;
    assert_eq!(values(&store.client, "store-fridge-1"), json!([{}, {}]));
    let alarm = store.client.get("alarms").expect(200).json()["items"][0].take();
    assert!(alarm["name"] == "template-failed" && alarm["details"].to_string().contains("filter fridge"), "{alarm}");
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_replacement_overwrites_the_templates_values_and_a_move_gets_none() {
    let store = LiveSite::open().await;
    let admin = &store.client;
    admin
        .put("twins/old", json!({"site": "store", "tags": {"aisle": 3}, "desired": {"limits": {"high": 5}}}))
        .expect(201);
    admin.put("templates/fridge", fridges()).expect(201);
    report(&store.gateway, "store-fridge-1", 4.0).await;
    admin.post("twins/old/replace", json!({"by": "store-fridge-1"})).expect(200);
    assert_eq!(values(admin, "store-fridge-1"), json!([{"aisle": 3, "kind": "fridge"}, {"limits": {"high": 5}}]));

    admin.put("twins/store-fridge-2", json!({"site": "default"})).expect(201);
    admin.post("twins/store-fridge-2/move", json!({"site": "store", "keepDesired": true})).expect(200);
    assert_eq!(values(admin, "store-fridge-2"), json!([{"kind": "fridge"}, {}]));
    let refused = admin.post("twins/store-fridge-2/replace", json!({"by": "store-fridge-1"}));
    assert_eq!(refused.problem(409), "device-in-use");
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn posted_messages_for_unknown_twins_are_counted_and_do_not_fail_the_request_in_a_further_cell() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three_with(folder.path(), |_| {}).await;
    let admin = &clients[0];
    answered(|| admin.post("cells", json!({"name": "second", "near": "n2"})), &[201, 400]);
    for (site, cell) in [("store", "second"), ("other", "first")] {
        put(admin, &format!("sites/{site}"), &json!({"place": {"cell": cell}}));
        put(admin, &format!("twins/in-{site}"), &json!({"site": site}));
    }
    put(admin, "templates/probe", &json!({"messages": {"twin": "{/id}", "each": "", "reported": {"t": "/t"}}}));
    let sender = token_of(admin, "store", "report");
    let messages = json!(["in-store", "in-other", "nowhere"].map(|id| json!({"id": id, "t": 4})));
    let tally = answered(|| sender.post("templates/probe/messages", messages.clone()), &[200]);
    assert_eq!(json!([tally["taken"], tally["unknown"]]), json!([1, 2]), "{tally}");
    shut_down(nodes).await;
}

/// Creates the template `probe`, which accepts lists of messages, and the twin `probe` in the site `store`.
fn add_probe(admin: &Client) {
    put(admin, "sites/store", &json!({}));
    put(admin, "twins/probe", &json!({"site": "store"}));
    put(admin, "templates/probe", &json!({"messages": {"twin": "{/id}", "each": "", "reported": {"t": "/t"}}}));
}

/// Posts 256 messages with increasing values. Returns the twin's reported `t` and the `$version` of `reported`
/// afterwards.
fn post_list(client: &Client, list: u64) -> [u64; 2] {
    let messages: Value = (1..=256).map(|number| json!({"id": "probe", "t": list * 256 + number})).collect();
    assert_eq!(answered(|| client.post("templates/probe/messages", messages.clone()), &[200])["taken"], 256);
    let twin = answered(|| client.get("twins/probe"), &[200]);
    ["t", "$version"].map(|name| twin["properties"]["reported"][name].as_u64().unwrap())
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn posted_messages_of_one_twin_share_their_commits() {
    let world = TempNode::start().await;
    let admin = world.client();
    add_probe(&admin);
    let [_, version] = post_list(&admin, 0);

    let rounds = || admin.metric::<u64>("twinmesh_log_rounds_total");
    let before = rounds();
    assert_eq!(post_list(&admin, 1), [512, version + 256]);
    let used = rounds() - before;
    assert!(used <= 10, "{used} log rounds");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn posted_messages_take_effect_once_and_in_order_while_their_site_moves() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three_with(folder.path(), |_| {}).await;
    let admin = &clients[0];
    add_probe(admin);
    answered(|| admin.post("cells", json!({"name": "second", "near": "n2"})), &[201, 400]);
    let [_, version] = post_list(admin, 0);

    std::thread::scope(|scope| {
        let moves = scope.spawn(|| ["second", "first"].map(|cell| move_to(&clients[1], cell)));
        for list in (1..).take_while(|_| !moves.is_finished()) {
            assert_eq!(post_list(admin, list), [(list + 1) * 256, version + list * 256]);
        }
    });
    shut_down(nodes).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_token_cannot_take_an_id_that_a_template_assigns_to_another_site() {
    let world = TempNode::start().await;
    let admin = world.client();
    admin.put("templates/fridge", fridges()).expect(201);
    for site in ["s-1", "s-12", "s-123"] {
        admin.put(&format!("sites/{site}"), json!({})).expect(201);
    }
    let manager = token_of(&admin, "s-12", "steer");
    manager.put("twins/s-12-fridge-1", json!({})).expect(201);
    manager.put("twins/spare-fridge-1", json!({})).expect(201);
    for id in ["s-1-fridge-1", "s-123-fridge-1"] {
        manager.put(&format!("twins/{id}"), json!({})).expect(409);
        assert!((400..500).contains(&manager.post("twins/s-12-fridge-1/replace", json!({"by": id})).status));
        admin.get(&format!("twins/{id}")).expect(404);
    }
    admin.put("twins/s-1-fridge-1", json!({"site": "s-12"})).expect(201);
    manager.put("twins/s-1-fridge-1", json!({})).expect(200);
    world.node.shutdown().await;
}
