//! Tests that a site cannot take twin ids that another site has reserved: the ids of that site's deleted MQTT devices,
//! and the ids on its device list.

use std::time::Duration;

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options, TwinLink};
use twin_node_harness::shut_down;

use crate::cells::{add_gateway, answered, leader, put, three};
use crate::http::Client;
use crate::polling::until;
use crate::site_tokens::token_of;
use crate::temp_node::TempNode;

fn delete(client: &Client, twin: &str) {
    answered(|| client.delete(&format!("twins/{twin}")), &[204, 404]);
}

fn register_and_delete(admin: &Client, site: &str, device: &str, status: &str) {
    answered(|| admin.post(&format!("sites/{site}/mqtt-devices"), json!({"id": device, "status": status})), &[200]);
    delete(admin, device);
}

fn list(admin: &Client, site: &str, change: &str, twin: &str) {
    answered(|| admin.post(&format!("sites/{site}/devices"), json!({ change: [twin] })), &[200]);
}

#[track_caller]
fn assert_taken(token: &Client, twin: &str) {
    let answer = answered(|| token.put(&format!("twins/{twin}"), json!({})), &[200, 201, 400, 409]);
    assert_eq!(answer["code"], "other-site", "{twin}: {answer}");
    assert!(!answer.to_string().contains("lyon"), "{answer}");
}

#[track_caller]
fn assert_creates(token: &Client, twin: &str, site: &str) {
    let answer = answered(|| token.put(&format!("twins/{twin}"), json!({})), &[200, 201, 400, 409]);
    assert_eq!(answer["site"], site, "{twin}: {answer}");
}

/// Asserts that a gateway of the open site `store` can enrol a free id, but not `reserved`.
async fn assert_gateway_cannot_enrol(admin: &Client, node: String, reserved: &str) {
    let state = tempfile::tempdir().unwrap();
    let gateway = Gateway::open(Options::new(node, add_gateway(admin), state.path())).unwrap();
    let (reserved, free) = (TwinId::new(reserved).unwrap(), TwinId::new("enrolled").unwrap());
    gateway.report(&reserved, &json!({"on": true})).await.unwrap();
    let receipt = gateway.report(&free, &json!({"on": true})).await.unwrap();
    tokio::time::timeout(Duration::from_secs(120), receipt.acked()).await.unwrap().unwrap();
    let exists = || answered(|| admin.get(&format!("twins/{reserved}")), &[200, 404])["site"].is_string();
    until(|| exists() || gateway.link(&reserved) == TwinLink::NotRegistered, |is_settled| *is_settled);
    assert!(!exists());
}

async fn two_stores() -> (TempNode, Client, Client, Client) {
    let world = TempNode::start().await;
    let admin = world.client();
    for site in ["store", "lyon"] {
        admin.put(&format!("sites/{site}"), json!({"enrolment": "open"})).expect(201);
    }
    let (store, lyon) = (token_of(&admin, "store", "steer"), token_of(&admin, "lyon", "steer"));
    (world, admin, store, lyon)
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_deleted_mqtt_device_keeps_its_id_for_its_site() {
    let (world, admin, store, lyon) = two_stores().await;
    // Deleting a twin frees its id for other sites, if the twin never had a device key.
    assert_creates(&lyon, "label", "lyon");
    delete(&lyon, "label");
    assert_creates(&store, "label", "store");

    register_and_delete(&admin, "lyon", "lamp", "enabled");
    register_and_delete(&admin, "lyon", "stolen", "disabled");
    assert_taken(&store, "lamp");
    let world = world.restart().await;
    let admin = world.client();
    let [store, lyon] = [store, lyon].map(|client| Client { addr: admin.addr, ..client });
    for device in ["lamp", "stolen"] {
        assert_taken(&store, device);
        assert_creates(&lyon, device, "lyon");
        delete(&lyon, device);
        assert_taken(&store, device);
    }
    let registered = admin.post("sites/lyon/mqtt-devices", json!({"id": "stolen"})).expect(200).json();
    assert_eq!(registered["status"], "disabled");

    // An admin token may create a twin with the reserved id in another site. The id is then reserved for that site.
    admin.put("twins/lamp", json!({"site": "store"})).expect(201);
    delete(&store, "lamp");
    lyon.put("twins/lamp", json!({})).problem(409);
    assert_creates(&store, "lamp", "store");

    admin.post("sites/lyon/mqtt-devices", json!({"id": "fridge"})).expect(200);
    answered(|| admin.delete("sites/lyon?cascade=true"), &[204, 404]);
    assert_taken(&store, "fridge");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_gateway_cannot_enrol_the_deleted_mqtt_device_of_another_site() {
    let (world, admin, ..) = two_stores().await;
    register_and_delete(&admin, "lyon", "lamp", "enabled");
    assert_gateway_cannot_enrol(&admin, world.node.quic_addr().to_string(), "lamp").await;
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn listed_id_is_reserved_for_the_sites_that_list_it() {
    let (world, admin, store, lyon) = two_stores().await;
    for (site, twin) in [("default", "a"), ("default", "z"), ("lyon", "both"), ("lyon", "theirs"), ("store", "both")] {
        list(&admin, site, "add", twin);
    }
    assert_taken(&store, "theirs");
    assert_creates(&store, "both", "store");
    assert_creates(&store, "unlisted", "store");
    // A site can still update its existing twin after another site has added the twin's id to its device list.
    list(&admin, "lyon", "add", "unlisted");
    assert_creates(&store, "unlisted", "store");
    assert_creates(&lyon, "theirs", "lyon");
    delete(&lyon, "theirs");
    list(&admin, "lyon", "remove", "theirs");
    assert_creates(&store, "theirs", "store");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn reserved_and_listed_ids_hold_across_cells_and_moves() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    let admin = &clients[0];
    // 400 means that an earlier attempt added the cell, but its response was lost.
    answered(|| admin.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    leader(admin, "berlin");
    let place = |site: &str, cell: &str| {
        let body = json!({"enrolment": "open", "place": {"cell": cell}});
        until(|| put(admin, &format!("sites/{site}"), &body)["place"].take(), |place| place["cell"] == cell);
    };
    place("store", "berlin");
    place("lyon", "first");
    let (store, lyon) = (token_of(admin, "store", "steer"), token_of(admin, "lyon", "steer"));
    register_and_delete(admin, "lyon", "lamp", "enabled");
    list(admin, "lyon", "add", "listed");
    assert_taken(&store, "lamp");
    assert_taken(&store, "listed");
    assert_creates(&store, "free", "store");
    assert_gateway_cannot_enrol(admin, nodes[0].quic_addr().to_string(), "lamp").await;

    place("lyon", "berlin");
    register_and_delete(admin, "lyon", "fridge", "enabled");
    for cell in ["berlin", "first"] {
        place("store", cell);
        for twin in ["lamp", "fridge", "listed"] {
            assert_taken(&store, twin);
        }
    }
    assert_creates(&lyon, "lamp", "lyon");
    assert_eq!(put(admin, "twins/fridge", &json!({"site": "store"}))["site"], "store");
    delete(admin, "fridge");
    // The id `fridge` was reserved in `berlin`, and then used by a twin in the first cell. The old reservation in
    // `berlin` must be gone.
    place("store", "berlin");
    assert_creates(&store, "fridge", "store");
    shut_down(nodes).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_deleted_devices_key_stays_only_on_request_or_if_its_twin_is_recreated() {
    let (world, admin, ..) = two_stores().await;
    let register = |body| admin.post("sites/lyon/mqtt-devices", body).expect(200).json();
    let first = register(json!({"id": "lamp"}));
    assert_eq!(first.get("keyReplaced"), None);

    delete(&admin, "lamp");
    admin.put("twins/lamp", json!({"site": "lyon"})).expect(201);
    assert_eq!(register(json!({"id": "lamp"})), first);
    delete(&admin, "lamp");
    assert_eq!(register(json!({"id": "lamp", "derivedKey": true})), first);

    delete(&admin, "lamp");
    let second = register(json!({"id": "lamp"}));
    assert!(second["key"] != first["key"] && second["keyReplaced"] == true, "{second}");
    let retried = register(json!({"id": "lamp"}));
    assert_eq!((&retried["key"], retried.get("keyReplaced")), (&second["key"], None));
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_deleted_devices_id_gets_a_new_key_in_any_cell() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    let admin = &clients[0];
    answered(|| admin.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    leader(admin, "berlin");
    let place = |site: &str, cell: &str| {
        let body = json!({"place": {"cell": cell}});
        until(|| put(admin, &format!("sites/{site}"), &body)["place"].take(), |place| place["cell"] == cell);
    };
    let key = |site: &str, body: &Value| {
        answered(|| admin.post(&format!("sites/{site}/mqtt-devices"), body.clone()), &[200])["key"].take()
    };
    let has_derived_key =
        |site: &str, id: &str| key(site, &json!({"id": id})) == key(site, &json!({"id": id, "derivedKey": true}));

    place("store", "berlin");
    place("lyon", "first");
    for (site, id) in [("default", "a"), ("lyon", "b"), ("lyon", "c"), ("store", "d"), ("store", "e")] {
        assert!(has_derived_key(site, id), "{id} is new");
        delete(admin, id);
    }
    // The reservations of `b` and `c` stay in the first cell.
    place("lyon", "berlin");
    for (site, id) in [("store", "a"), ("store", "b"), ("lyon", "c"), ("default", "d"), ("lyon", "e")] {
        assert!(!has_derived_key(site, id), "{id}");
    }
    shut_down(nodes).await;
}
