//! Tests devices whose site is in a second cell, which has a different leader than the first. Each MQTT dialect must
//! work at any node, even after the site has moved.

use std::panic::AssertUnwindSafe;

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::azure_by_hand::token;
use super::certificate::Certificate;
use super::client::Client;
use super::hub_by_hand::Office;
use super::standby::three_voters;
use super::{Node, unused_host};

/// Retries a request until the response has one of these statuses. The leader may change at any time, and a node's
/// replica may lag.
pub fn request_until(node: &Node, method: &str, path: &str, body: &Value, statuses: &[u16]) -> Value {
    let ask = || node.twind.request(method, path, Some(body.clone()));
    wait_for(path, ask, |(status, _)| statuses.contains(status)).1
}

/// Starts three nodes with a second cell `berlin`, which holds the site `store`.
pub fn three(dir: &tempfile::TempDir) -> [Node; 3] {
    let host = unused_host();
    // Azure's service SDKs use port 443.
    let https = format!("{host}:443");
    let [first, second, third] = three_voters(dir, host, &["--mqtt-https", &https]);
    // 400 means that an earlier attempt added the cell, but its response was lost.
    request_until(&first, "POST", "cells", &json!({"name": "berlin", "near": "n2"}), &[201, 400]);
    request_until(&third, "PUT", "sites/store", &json!({"place": {"cell": "berlin"}}), &[200, 201]);
    [first, second, third]
}

/// Retries connecting until the device is admitted, which requires the node to know the leader of the device's cell.
fn connect_when_served(connect: impl Fn() -> Client, (id, user, password): (&str, &str, &str)) -> Client {
    let mut client = None;
    let sign_in = || {
        let mut coming = connect();
        let code = coming.sign_in_as(id, user, password, true)[1];
        client = Some(coming);
        code
    };
    wait_for("the device is admitted", sign_in, |code| *code == 0);
    client.unwrap()
}

/// Runs an exchange with a node, and retries the exchange if it panics. The leader may change midway, in which case a
/// real device would also reconnect.
fn retry_exchange(what: &str, speak: impl Fn()) {
    let spoken = || std::panic::catch_unwind(AssertUnwindSafe(&speak)).is_ok();
    wait_for(what, spoken, |is_whole| *is_whole);
}

#[test]
fn devices_of_a_further_cell_are_served_in_every_dialect_at_any_node() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three(&dir);
    let certificate = Certificate::new(dir.path(), "thing");
    // Register through each of the nodes, since any node must accept a registration.
    let key =
        request_until(&nodes[2], "POST", "sites/store/mqtt-devices", &json!({"id": "lamp"}), &[200])["key"].clone();
    let key = key.as_str().unwrap().to_owned();
    let hub =
        request_until(&nodes[0], "POST", "sites/store/mqtt-devices", &json!({"id": "hub-lamp"}), &[200])["key"].clone();
    let sas = token(hub.as_str().unwrap(), "hub%2Fdevices%2Fhub-lamp", 4_000_000_000);
    let thing = json!({"id": "thing", "certificate": certificate.pem});
    request_until(&nodes[1], "POST", "sites/store/aws-things", &thing, &[200]);
    let ours =
        request_until(&nodes[1], "POST", "sites/default/mqtt-devices", &json!({"id": "ours"}), &[200])["key"].clone();

    let reported = |node: &Node, twin: &str| {
        let read = || node.twind.request("GET", &format!("twins/{twin}/reported/at"), None);
        wait_for(twin, read, |(status, _)| *status == 200).1
    };
    for (at, node) in nodes.iter().enumerate() {
        retry_exchange("a plain device", || {
            let mut lamp = connect_when_served(|| Client::connect(node), ("lamp", "lamp", &key));
            lamp.publish("twins/lamp/reported", json!({ "at": at }).to_string());
            assert_eq!(reported(&nodes[(at + 1) % 3], "lamp"), at);
            assert_eq!(lamp.subscribe("twins/lamp/desired"), 1);
            lamp.receive_publish();
            // Remove the price first, so that setting it is a change on a retry too. An unchanged value is not sent to
            // the device again.
            let price = json!({"desired": {"price": null}});
            request_until(&nodes[(at + 2) % 3], "PATCH", "twins/lamp", &price, &[200]);
            let price = json!({"desired": {"price": at + 1}});
            request_until(&nodes[(at + 2) % 3], "PATCH", "twins/lamp", &price, &[200]);
            while lamp.receive_publish().1["price"] != at + 1 {}
        });
        retry_exchange("an Azure device", || {
            let azure = ("hub-lamp", "hub/hub-lamp/?api-version=2021-04-12", &*sas);
            let mut azure = connect_when_served(|| Client::connect(node), azure);
            let patch = json!({ "at": at }).to_string();
            assert_eq!(azure.subscribe("$iothub/twin/res/#"), 1);
            azure.publish("$iothub/twin/PATCH/properties/reported/?$rid=1", &patch);
            assert!(azure.receive_publish().0.starts_with("$iothub/twin/res/204/"));
            assert_eq!(reported(node, "hub-lamp"), at);
        });
        retry_exchange("an AWS client", || {
            let mut client = connect_when_served(|| Client::connect_as(node, &certificate), ("any", "", ""));
            assert_eq!(client.subscribe("$aws/things/thing/shadow/update/accepted"), 1);
            let update = json!({"state": {"reported": {"at": at}}}).to_string();
            client.publish("$aws/things/thing/shadow/update", &update);
            assert_eq!(client.receive_publish().1["state"]["reported"]["at"], at);
            assert_eq!(reported(node, "thing"), at);
        });
        retry_exchange("devices of the first cell are served, and wrong keys are refused", || {
            connect_when_served(|| Client::connect(node), ("ours", "ours", ours.as_str().unwrap()));
            assert_eq!(Client::connect(node).sign_in("lamp", "wrong", true), [0, 5]);
            assert_eq!(Client::connect(node).sign_in("nobody", &key, true), [0, 5]);
        });
    }

    // Azure's service API finds the devices of all cells, and registers new ones in the site of the access policy.
    let office = Office::of_site(&nodes[0], "store");
    let ask = |request: &str, body: &Value| {
        let ask = || office.ask(request, "", &body.to_string());
        wait_for(request, ask, |(status, _)| *status == 200).1
    };
    // 409 means that an earlier attempt created the device, but its response was lost.
    let make = || office.ask("PUT /devices/hub-new", "", &json!({"deviceId": "hub-new"}).to_string());
    let (status, made) = wait_for("a device is created", make, |(status, _)| matches!(status, 200 | 409));
    let made = if status == 200 { made } else { ask("GET /devices/hub-new", &Value::Null) };
    assert_eq!(made["deviceId"], "hub-new", "{made}");
    assert_eq!(request_until(&nodes[1], "GET", "twins/hub-new", &Value::Null, &[200])["site"], "store");
    assert_eq!(ask("GET /twins/lamp", &Value::Null)["properties"]["reported"]["at"], 2);
    let found = ask("POST /devices/query", &json!({"query": "SELECT deviceId FROM devices"}));
    let expected = ["hub-lamp", "hub-new", "lamp", "ours", "thing"].map(|id| json!({ "deviceId": id }));
    assert_eq!(found, Value::from(expected.to_vec()));
    let whole = ask("POST /devices/query", &json!({"query": "SELECT * FROM devices WHERE deviceId = 'lamp'"}));
    assert_eq!(whole[0]["properties"]["reported"]["at"], 2, "{whole}");
    let listed = |top: usize| ask(&format!("GET /devices?top={top}"), &Value::Null).as_array().unwrap().len();
    assert_eq!((listed(2), listed(100)), (2, 5));
    let tag = |id: &str| json!({"id": id, "importMode": "updateTwin", "tags": {"bulk": true}});
    ask("POST /devices", &json!([tag("lamp"), tag("ours")]));
    let tagged = ask("POST /devices/query", &json!({"query": "SELECT deviceId FROM devices WHERE tags.bulk = true"}));
    assert_eq!(tagged, json!([{"deviceId": "lamp"}, {"deviceId": "ours"}]));

    // A certificate belongs to one site in the whole cluster, and is refused once it is revoked.
    let elsewhere = json!({"id": "other", "certificate": certificate.pem});
    let refused = request_until(&nodes[0], "POST", "sites/default/aws-things", &elsewhere, &[400, 409, 422]);
    assert!(refused["detail"].as_str().unwrap().contains("store"), "{refused}");
    let sha256 =
        request_until(&nodes[2], "POST", "sites/store/aws-things", &thing, &[200])["certificateSha256"].clone();
    let path = format!("sites/store/aws-certificates/{}", sha256.as_str().unwrap());
    // 404 means that an earlier attempt revoked the certificate, but its response was lost.
    wait_for(
        "the certificate is revoked",
        || nodes[2].twind.request("DELETE", &path, None).0,
        |status| matches!(status, 204 | 404),
    );
    wait_for(
        "the node refuses the revoked certificate",
        || Client::connect_as(&nodes[0], &certificate).try_sign_in("any", "", "", true),
        |answer| matches!(answer, Some([_, 5])),
    );
}

#[test]
fn site_move_preserves_device_access_and_lockouts() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three(&dir);
    let node = &nodes[2];
    let register = |id: &str| {
        let made = request_until(node, "POST", "sites/store/mqtt-devices", &json!({ "id": id }), &[200]);
        made["key"].as_str().unwrap().to_owned()
    };
    let (key, stolen_key) = (register("lamp"), register("stolen"));
    // Replaces a stolen key with a certificate. The key must stay invalid even after the twin is deleted and the site
    // has moved.
    let (replacing, certificate) = (Certificate::new(dir.path(), "stolen"), Certificate::new(dir.path(), "thing"));
    request_until(
        node,
        "POST",
        "sites/store/mqtt-devices",
        &json!({"id": "stolen", "certificate": replacing.pem}),
        &[200],
    );
    let thing = json!({"id": "thing", "certificate": certificate.pem});
    let sha256 = request_until(node, "POST", "sites/store/aws-things", &thing, &[200])["certificateSha256"].clone();
    let answer_to = |sign_in: &dyn Fn() -> u8| {
        wait_for("the node admits or refuses the device", sign_in, |code| matches!(code, 0 | 5))
    };

    for cell in ["first", "berlin"] {
        wait_for(
            "deleted",
            || node.twind.request("DELETE", "twins/stolen", None).0,
            |status| matches!(status, 204 | 404),
        );
        // The request is repeated, because a long election cancels the move.
        let moved = || node.twind.request("PUT", "sites/store", Some(json!({"place": {"cell": cell}}))).1;
        wait_for("the store has moved", moved, |site| {
            site["place"]["cell"] == cell && site["place"]["moving"].is_null()
        });
        retry_exchange("a plain device", || {
            let mut lamp = connect_when_served(|| Client::connect(node), ("lamp", "lamp", &key));
            lamp.publish("twins/lamp/reported", json!({ "in": cell }).to_string());
        });
        assert_eq!(request_until(node, "GET", "twins/lamp/reported/in", &Value::Null, &[200]), cell);
        retry_exchange("an AWS client", || {
            let mut client = connect_when_served(|| Client::connect_as(node, &certificate), ("any", "", ""));
            assert_eq!(client.subscribe("$aws/things/thing/shadow/get/accepted"), 1);
            client.publish("$aws/things/thing/shadow/update", json!({"state": {"reported": {"in": cell}}}).to_string());
            assert_eq!(request_until(node, "GET", "twins/thing/reported/in", &Value::Null, &[200]), cell);
        });
        request_until(node, "PUT", "twins/stolen", &json!({"site": "store"}), &[200, 201]);
        let code = std::cell::Cell::new(0);
        retry_exchange("a device with a stolen key", || {
            code.set(answer_to(&|| Client::connect(node).sign_in("stolen", &stolen_key, true)[1]));
        });
        assert_eq!(code.get(), 5, "the stolen key works in cell {cell}");
    }

    let path = format!("sites/store/aws-certificates/{}", sha256.as_str().unwrap());
    // 404 means that an earlier attempt revoked the certificate, but its response was lost.
    wait_for(
        "the certificate is revoked",
        || node.twind.request("DELETE", &path, None).0,
        |status| matches!(status, 204 | 404),
    );
    retry_exchange("the node refuses the revoked certificate", || {
        assert_eq!(answer_to(&|| Client::connect_as(node, &certificate).sign_in_as("any", "", "", true)[1]), 5);
    });
}
