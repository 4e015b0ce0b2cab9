//! Tests classic device shadows with AWS's SDK and with a raw MQTT client.

use std::assert_matches;
use std::time::Duration;

use mqtt_proto::v5::{Connect, PubackReasonCode};
use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options};
use twin_testkit::blocking::wait_for;

use super::certificate::Certificate;
use super::client::{Client, KEEP_ALIVE_S, Packet5};
use super::sdk::Device;
use super::version5::publish as publish5;
use super::{Node, unused_host};
use crate::raw_gateway::{credentials, quic_addr};

/// Starts a node with the AWS thing `lamp-8`. Returns the node and the thing's certificate.
pub fn node(dir: &tempfile::TempDir) -> (Node, Certificate) {
    let (node, certificate) = (Node::start(&dir.path().join("data")), Certificate::new(dir.path(), "lamp-8"));
    node.grant_thing_access("lamp-8", &certificate, false);
    (node, certificate)
}

pub fn connected(node: &Node, id: &str, certificate: &Certificate) -> Option<Device> {
    connected_by(3, node, id, certificate)
}

fn connected_by(version: u8, node: &Node, id: &str, certificate: &Certificate) -> Option<Device> {
    let mut client = Device::start_aws(node, version, Some(8883), id, certificate)?;
    client.do_(json!(["connect"]));
    Some(client)
}

#[test]
fn shadow_is_updated_read_and_deleted_and_its_version_keeps_rising() {
    let (dir, host) = (tempfile::tempdir().unwrap(), unused_host());
    let https = format!("{host}:443");
    let node = Node::start_at(&dir.path().join("data"), host, &["--mqtt-https", &https]);
    let certificate = Certificate::new(dir.path(), "lamp-8");
    node.grant_thing_access("lamp-8", &certificate, false);
    let Some(mut client) = Device::start_aws(&node, 3, None, "any", &certificate) else { return };
    client.do_(json!(["connect"]));
    let none = Err("404 No shadow exists with name: 'lamp-8'".to_owned());
    assert_eq!(client.try_do(json!(["get", "lamp-8"])), none);
    let both =
        json!({ "desired": { "color": "red", "a": { "b": 1 } }, "reported": { "color": "blue", "a": { "b": 1 } } });
    let updated = client.do_(json!(["update", "lamp-8", both]));
    let version = updated["version"].as_u64().unwrap();
    assert_eq!((&updated["state"]["desired"], &updated["state"]["reported"]), (&both["desired"], &both["reported"]));
    let shadow = client.do_(json!(["get", "lamp-8"]));
    assert_eq!((&shadow["version"], &shadow["state"]["delta"]), (&json!(version), &json!({ "color": "red" })));
    assert!(shadow["metadata"]["desired"]["a"]["b"]["timestamp"].is_u64(), "{shadow}");
    // An update is atomic: an invalid section or a stale version rejects all of it.
    let refused = client.try_do(json!(["update", "lamp-8", { "desired": { "x": 1 }, "reported": { "a b": 1 } }]));
    assert!(refused.as_ref().is_err_and(|why| why.starts_with("400 State contains an invalid node")), "{refused:?}");
    let old = client.try_do(json!(["update", "lamp-8", { "desired": { "x": 1 } }, version - 1]));
    assert_eq!(old, Err("409 Version conflict".to_owned()));
    assert_eq!(client.do_(json!(["get", "lamp-8"]))["version"], version);
    let large = vec!["x".repeat(4000); 10];
    let refused = client.try_do(json!(["update", "lamp-8", { "reported": { "x": large } }]));
    assert!(refused.as_ref().is_err_and(|why| why.starts_with("413 ")), "{refused:?}");
    let removed = client.do_(json!(["update", "lamp-8", { "desired": null, "reported": { "color": null } }, version]));
    assert_eq!(removed["version"], version + 1);
    assert_eq!(node.reported("lamp-8")["a"], json!({ "b": 1 }));
    client.do_(json!(["delete", "lamp-8"]));
    assert_eq!(client.try_do(json!(["get", "lamp-8"])), none);
    assert_eq!(client.try_do(json!(["delete", "lamp-8"])), none);
    let anew = client.do_(json!(["update", "lamp-8", { "reported": { "on": true } }]));
    assert!(anew["version"].as_u64() > Some(version + 2), "{anew}");
}

/// Waits for the next event of kind `what` that has `value` at the JSON pointer `at`.
fn event_with_value(client: &mut Device, what: &str, at: &str, value: &Value) -> Value {
    loop {
        let heard = client.next_event(what);
        if heard.pointer(at) == Some(value) {
            return heard;
        }
    }
}

#[test]
fn client_is_notified_of_changes_by_rest_and_aws_clients_across_a_restart() {
    check_change_notifications(3);
}

#[test]
fn mqtt_5_client_is_notified_of_changes_across_a_restart() {
    check_change_notifications(5);
}

fn check_change_notifications(version: u8) {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let Some(mut client) = connected_by(version, &node, "lamp", &certificate) else { return };
    client.do_(json!(["listen", "lamp-8"]));
    // Change the shadow through the REST API, and then through another AWS client.
    node.desire("lamp-8", json!({ "price": 3 }));
    let delta = event_with_value(&mut client, "delta", "/state", &json!({ "price": 3 }));
    assert!(delta["version"].is_u64() && delta["metadata"]["price"]["timestamp"].is_u64(), "{delta}");
    let updated = event_with_value(&mut client, "updated", "/current/state/desired", &json!({ "price": 3 }));
    assert_eq!(updated["previous"]["state"].get("desired"), None, "{updated}");
    let mut app = connected(&node, "app", &certificate).unwrap();
    app.do_(json!(["update", "lamp-8", { "desired": { "price": 4 } }]));
    event_with_value(&mut client, "delta", "/state", &json!({ "price": 4 }));
    client.do_(json!(["update", "lamp-8", { "reported": { "price": 4 } }]));
    assert_eq!(node.twin("lamp-8")["convergence"]["/price"]["state"], "applied");
    let current = event_with_value(&mut client, "updated", "/current/state/reported", &json!({ "price": 4 }));
    assert_eq!(current["previous"]["state"]["desired"], json!({ "price": 4 }));
    drop(app);
    let node = node.kill_and_start();
    // The first change may happen before the client has reconnected. The second always happens afterwards.
    node.desire("lamp-8", json!({ "price": 5 }));
    event_with_value(&mut client, "delta", "/state", &json!({ "price": 5 }));
    node.desire("lamp-8", json!({ "price": 6 }));
    event_with_value(&mut client, "delta", "/state", &json!({ "price": 6 }));
}

#[test]
fn azure_device_and_aws_client_share_a_twin() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let key = node.register("lamp-8");
    let Some(mut app) = connected(&node, "app", &certificate) else { return };
    let Some(mut device) = Device::start(&node, "lamp-8", &key) else { return };
    device.do_(json!(["listen"]));
    app.do_(json!(["listen", "lamp-8"]));
    app.do_(json!(["update", "lamp-8", { "desired": { "price": 3 } }]));
    while device.next_event("desired")["price"] != 3 {}
    event_with_value(&mut app, "delta", "/state", &json!({ "price": 3 }));
    device.do_(json!(["patch", { "price": 3 }]));
    event_with_value(&mut app, "updated", "/current/state/reported", &json!({ "price": 3 }));
    assert_eq!(app.do_(json!(["get", "lamp-8"]))["state"].get("delta"), None);
}

pub fn topic(thing: &str, rest: &str) -> String {
    format!("$aws/things/{thing}/shadow/{rest}")
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_and_aws_client_share_a_twin() {
    let dir = tempfile::tempdir().unwrap();
    let (node, app) = (Node::start(&dir.path().join("data")), Certificate::new(dir.path(), "app"));
    let credentials = credentials(&node.twind, "s", "g");
    let options = Options::new(quic_addr(&node.twind).to_string(), credentials, dir.path().join("gateway"));
    let (gateway, shelf) = (Gateway::open(options).unwrap(), TwinId::new("shelf").unwrap());
    gateway.report(&shelf, &json!({ "n": 1 })).await.unwrap().acked().await.unwrap();
    let body = json!({ "id": "shelf", "certificate": app.pem });
    node.twind.expect(200, "POST", "sites/s/aws-things", Some(body));
    let mut client = Client::connect_as(&node, &app);
    assert_eq!(client.sign_in("", "", true), [0, 0]);
    assert_eq!(client.subscribe(&topic("shelf", "update/accepted")), 1);
    client.publish(&topic("shelf", "update"), r#"{"state":{"desired":{"price":3}}}"#);
    assert_eq!(client.receive_publish().1["state"], json!({ "desired": { "price": 3 } }));
    let heard = tokio::time::timeout(Duration::from_secs(120), gateway.desired().recv()).await.unwrap().unwrap();
    assert_eq!(heard.twin, shelf);
    gateway.report(&shelf, &json!({ "n": 2 })).await.unwrap().acked().await.unwrap();
    assert_eq!(client.receive_publish().1["state"], json!({ "reported": { "n": 2 } }));
    gateway.shutdown().await;
}

#[test]
fn deleting_a_site_revokes_its_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let (node, app) = (Node::start(&dir.path().join("data")), Certificate::new(dir.path(), "app"));
    let begin = |device: &str| {
        node.twind.expect(201, "PUT", "sites/s", Some(json!({})));
        let made = node.twind.request("POST", "sites/s/mqtt-devices", Some(json!({ "id": device })));
        assert_eq!(made.0, 200, "{made:?}");
    };
    begin("lamp");
    let body = json!({ "id": "lamp", "certificate": app.pem, "allThings": true });
    node.twind.expect(200, "POST", "sites/s/aws-things", Some(body.clone()));
    let elsewhere =
        node.twind.request("POST", "sites/default/aws-things", Some(json!({ "id": "x", "certificate": app.pem })));
    assert_eq!(elsewhere.0, 400, "a certificate has one site: {elsewhere:?}");
    assert_eq!(node.twind.request("GET", "twins/x", None).0, 404, "nothing may be registered");
    assert_eq!(Client::connect_as(&node, &app).sign_in("", "", true), [0, 0]);
    node.twind.expect(204, "DELETE", "sites/s?cascade=true", None);
    begin("lamp");
    assert_eq!(Client::connect_as(&node, &app).sign_in("", "", true), [0, 5]);
}

#[test]
fn certificate_accesses_only_its_things_until_revoked_or_they_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (node, lamp) = node(&dir);
    let [other, app] = ["lamp-9", "app"].map(|name| Certificate::new(dir.path(), name));
    node.grant_thing_access("lamp-9", &other, false);
    let sha256 = node.grant_thing_access("lamp-9", &app, true);
    let sign_in = |shown: &Certificate| {
        let mut client = Client::connect_as(&node, shown);
        (client.sign_in("?SDK=test", "", true), client)
    };
    let (signed_in, mut client) = sign_in(&lamp);
    assert_eq!(signed_in, [0, 0]);
    // The SUBACK code 128 means that the filter is refused.
    for (filter, granted) in [
        (topic("lamp-8", "get/+"), 1),
        (topic("lamp-9", "get/+"), 128),
        (topic("lamp-9", "name/x/get/accepted"), 128),
        ("$aws/things/lamp-9/jobs/notify-next".to_owned(), 128),
        (topic("+", "get/accepted"), 128),
        ("$aws/things/#".to_owned(), 128),
    ] {
        assert_eq!(client.subscribe(&filter), granted, "{filter}");
    }
    client.publish(&topic("lamp-8", "get"), "{");
    assert_eq!(client.receive_publish().1["code"], 400);
    client.publish_qos0(&topic("lamp-9", "update"), r#"{"state":{"desired":{"x":1}}}"#);
    assert_eq!(client.read(), None, "publishing to another thing closes the connection");
    assert_eq!(node.twin("lamp-9")["properties"]["desired"].get("x"), None);
    // A certificate that covers all of the site's AWS things has access until it is revoked.
    let (_, mut client) = sign_in(&app);
    assert_eq!(client.subscribe(&topic("+", "get/accepted")), 128, "a wildcard for the thing is refused");
    for thing in ["lamp-8", "lamp-9"] {
        assert_eq!(client.subscribe(&topic(thing, "update/accepted")), 1);
        client.publish(&topic(thing, "update"), r#"{"state":{"reported":{"x":1}}}"#);
        assert_eq!(client.receive_publish().1["state"], json!({ "reported": { "x": 1 } }));
    }
    let revoke = || node.twind.request("DELETE", &format!("sites/default/aws-certificates/{sha256}"), None).0;
    assert_eq!((revoke(), revoke()), (204, 404));
    client.publish_qos0(&topic("lamp-8", "get"), "");
    assert_eq!(client.read(), None);
    assert_eq!(sign_in(&app).0, [0, 5]);
    assert_eq!(Client::connect(&node).sign_in("?SDK=test", "", true), [0, 5], "without a certificate");
    node.twind.expect(204, "DELETE", "twins/lamp-8", None);
    node.register("lamp-8");
    assert_eq!(sign_in(&lamp).0, [0, 5], "the certificate belonged to the deleted thing");
}

#[test]
fn update_creates_the_thing_only_with_open_enrolment() {
    let dir = tempfile::tempdir().unwrap();
    let (node, app) = (Node::start(&dir.path().join("data")), Certificate::new(dir.path(), "app"));
    node.grant_thing_access("first", &app, true);
    let mut client = Client::connect_as(&node, &app);
    assert_eq!(client.sign_in("", "", true), [0, 0]);
    client.subscribe(&topic("new", "update/+"));
    let update = r#"{"state":{"reported":{"on":true}}}"#;
    client.publish(&topic("new", "update"), update);
    let (heard, refused, _) = client.receive_publish();
    assert_eq!((heard, &refused["code"]), (topic("new", "update/rejected"), &json!(403)), "{refused}");
    node.twind.expect(404, "GET", "twins/new", None);
    node.twind.expect(200, "PUT", "sites/default", Some(json!({ "enrolment": "open" })));
    // A rejected update does not create the thing.
    let large = json!({ "state": { "reported": { "a": vec!["x".repeat(4000); 9] } } }).to_string();
    for (bad, code) in
        [(&*large, 413), (r#"{"state":{"desired":{"a b":1}}}"#, 400), (r#"{"state":{},"version":7}"#, 409)]
    {
        client.publish(&topic("new", "update"), bad);
        assert_eq!(client.receive_publish().1["code"], code);
        node.twind.expect(404, "GET", "twins/new", None);
    }
    client.publish(&topic("new", "update"), update);
    let state = json!({ "reported": { "on": true } });
    let (heard, documents, _) = client.receive_publish();
    assert_eq!((heard, &documents["current"]["state"]), (topic("new", "update/documents"), &state), "{documents}");
    let (heard, accepted, _) = client.receive_publish();
    assert_eq!((heard, &accepted["state"]), (topic("new", "update/accepted"), &state));
    assert_eq!((&node.reported("new")["on"], &node.twin("new")["site"]), (&json!(true), &json!("default")));
    // The history names the client as the author of its desired changes, and omits its reports.
    client.publish(&topic("new", "update"), r#"{"state":{"desired":{"on":false}}}"#);
    client.receive_publish();
    let history = node.twind.request("GET", "twins/new/history", None).1["history"].clone();
    let [entry] = &history.as_array().unwrap()[..] else { panic!("{history}") };
    assert_eq!(entry["desired"]["patch"], json!({ "on": false }));
    assert!(entry["by"]["client"].is_string() && entry["by"]["certificate"].as_str().unwrap().len() == 64, "{entry}");
}

#[test]
fn shadow_works_for_a_client_that_sets_a_will_and_publishes_to_unsupported_topics() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let mut client = Client::connect_as(&node, &certificate);
    assert_eq!(client.sign_in_with_will("app", "", ""), [0, 0]);
    client.subscribe(&topic("lamp-8", "update/accepted"));
    for elsewhere in ["dt/lamp-8/temperature", "$aws/things/lamp-8/streams/s/get/json", "$aws/certificates/create/json"]
    {
        client.publish(elsewhere, "{}");
    }
    client.publish_qos0("dt/lamp-8/temperature", "{}");
    // The retain flag is set (0x33), and is ignored.
    let own = topic("lamp-8", "update");
    let update = [&[0, 32][..], own.as_bytes(), &[0, 9], br#"{"state":{"reported":{"on":1}}}"#].concat();
    client.send(0x33, &update);
    assert_eq!(client.read(), Some((0x40, vec![0, 9])));
    assert_eq!(client.receive_publish().1["state"], json!({ "reported": { "on": 1 } }));
    node.wait_for_audit("MQTT file streams are not supported");
    let refused = node.twind.metric(r#"twinmesh_security_events_total{event="messages-refused"}"#);
    assert_eq!(refused, 1, "counted once per connection, so that other refusals stay visible");
}

#[test]
fn a_message_to_a_custom_topic_is_an_event_of_the_certificates_only_thing_or_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let mut events = node.events();
    let mut clients = ["one", "other"].map(|id| {
        let mut client = Client::connect_as(&node, &certificate);
        client.send5(Connect::new(id.into(), KEEP_ALIVE_S));
        assert_matches!(client.read5(), Some(Packet5::Connack(_)));
        client
    });
    // Two connections of one thing publish alternately.
    for (at, topic, payload, body) in [
        (0, "dt/temperature", r#"{"t":21}"#, json!({ "t": 21 })),
        (1, "$aws/rules/store", "on", json!("on")),
        (0, "dt/temperature", "22", json!(22)),
    ] {
        assert_eq!(publish5(&mut clients[at], topic, payload).0, PubackReasonCode::Success);
        let event = events.find(|event| event["name"] == "telemetry").unwrap();
        assert_eq!(
            (&event["deviceId"], &event["payload"]),
            (&json!("lamp-8"), &json!({ "body": body, "topic": topic }))
        );
    }
    node.grant_thing_access("lamp-9", &certificate, false);
    for topic in ["dt/ambiguous", "$aws/things/lamp-8/defender/metrics/json"] {
        assert_eq!(publish5(&mut clients[0], topic, "{}").0, PubackReasonCode::NotAuthorized, "{topic}");
    }
    node.wait_for_audit("dt/ambiguous");
}

#[test]
fn duplicate_client_id_is_audited_even_from_one_address() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let sign_in = || {
        let mut client = Client::connect_as(&node, &certificate);
        assert_eq!(client.sign_in_as("app", "", "", true), [0, 0]);
        client
    };
    let (mut first, second) = (sign_in(), sign_in());
    assert_eq!(first.read(), None);
    // A credential conflict is counted before the newer connection gets its CONNACK, so the metric can be read without
    // waiting.
    let conflicts = || node.twind.metric(r#"twinmesh_security_events_total{event="credential-conflict"}"#);
    assert_eq!(conflicts(), 0, "a single reconnect is normal after a network loss");
    let _third = sign_in();
    assert_eq!(conflicts(), 1);
    node.wait_for_audit("credential-conflict");
    drop(second);
}

#[test]
fn client_is_notified_of_its_own_no_op_update() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let mut client = Client::connect_as(&node, &certificate);
    assert_eq!(client.sign_in("", "", true), [0, 0]);
    client.subscribe(&topic("lamp-8", "update/+"));
    let state = json!({ "reported": { "on": true } });
    let mut version = 0;
    for previous in [json!({}), state.clone()] {
        client.publish(&topic("lamp-8", "update"), json!({ "state": state }).to_string());
        let (documents, accepted) = (client.receive_publish(), client.receive_publish());
        assert_eq!(
            (documents.0, accepted.0),
            (topic("lamp-8", "update/documents"), topic("lamp-8", "update/accepted"))
        );
        let of = |at: &str| documents.1[at]["state"].clone();
        assert_eq!((of("previous"), of("current")), (previous, state.clone()));
        let accepted = accepted.1["version"].as_u64().unwrap();
        assert!(accepted > version, "{accepted} after {version}: a no-op update must raise the version");
        version = accepted;
    }
}

#[test]
fn subscriber_is_notified_when_another_client_deletes_the_shadow() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    node.desire("lamp-8", json!({ "price": 3 }));
    let sign_in = |id| {
        let mut client = Client::connect_as(&node, &certificate);
        assert_eq!(client.sign_in_as(id, "", "", true), [0, 0]);
        assert_eq!(client.subscribe(&topic("lamp-8", "delete/accepted")), 1);
        client
    };
    let (mut one, mut other) = (sign_in("one"), sign_in("other"));
    one.publish(&topic("lamp-8", "delete"), r#"{"clientToken":"t"}"#);
    let (own, heard) = (one.receive_publish(), other.receive_publish());
    assert_eq!((&own.0, &own.1["clientToken"]), (&heard.0, &json!("t")));
    assert_eq!((&heard.1["version"], heard.1.get("clientToken")), (&own.1["version"], None));
    // Each client gets only one deletion notification: a duplicate would arrive before the PUBACKs of these publishes.
    node.desire("lamp-8", json!({ "price": 4 }));
    for client in [&mut one, &mut other] {
        client.publish(&topic("lamp-8", "get"), "");
    }
}

#[test]
fn shadow_subscriptions_have_a_memory_limit() {
    let dir = tempfile::tempdir().unwrap();
    let (node, app) = (Node::start(&dir.path().join("data")), Certificate::new(dir.path(), "app"));
    let large = json!({ "a": vec!["x".repeat(4000); 8] });
    for thing in 0..50 {
        node.grant_thing_access(&format!("t{thing}"), &app, thing == 0);
        node.desire(&format!("t{thing}"), large.clone());
    }
    let listens = |id: usize| {
        let mut client = Client::connect_as(&node, &app);
        assert_eq!(client.sign_in_as(&id.to_string(), "", "", true), [0, 0]);
        let granted = (0..50).map(|thing| client.subscribe(&topic(&format!("t{thing}"), "update/accepted")));
        (granted.filter(|granted| *granted == 1).count(), client)
    };
    let mut clients = Vec::new();
    let refused = loop {
        let (granted, client) = listens(clients.len());
        if granted < 50 {
            break client;
        }
        clients.push(client);
        assert!(clients.len() < 60, "subscriptions are not limited");
    };
    assert!(clients.len() > 20, "the limit must allow a thousand subscriptions");
    drop((clients.pop(), refused));
    wait_for("subscriptions are granted again", || listens(99).0, |granted| *granted >= 50);
}

#[test]
fn client_is_disconnected_when_its_last_thing_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    node.grant_thing_access("lamp-9", &certificate, false);
    let mut client = Client::connect_as(&node, &certificate);
    assert_eq!(client.sign_in("", "", true), [0, 0]);
    for thing in ["lamp-8", "lamp-9"] {
        assert_eq!(client.subscribe(&topic(thing, "update/delta")), 1);
    }
    let delete = |thing: &str| node.twind.expect(204, "DELETE", &format!("twins/{thing}"), None);
    delete("lamp-8");
    node.desire("lamp-9", json!({ "price": 3 }));
    assert_eq!(client.receive_publish().1["state"], json!({ "price": 3 }));
    delete("lamp-9");
    assert_eq!(client.read(), None);
}

#[test]
fn client_of_a_disabled_thing_is_disconnected_and_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let set = |status: &str| {
        let body = json!({ "id": "lamp-8", "status": status });
        node.twind.expect(200, "POST", "sites/default/mqtt-devices", Some(body));
    };
    let mut client = Client::connect_as(&node, &certificate);
    assert_eq!(client.sign_in("", "", true), [0, 0]);
    assert_eq!(client.subscribe(&topic("lamp-8", "update/delta")), 1);
    set("disabled");
    node.desire("lamp-8", json!({ "price": 3 }));
    assert_eq!(client.read(), None);
    let sign_in = || Client::connect_as(&node, &certificate).sign_in("", "", true);
    assert_eq!(sign_in(), [0, 5]);
    set("enabled");
    assert_eq!(sign_in(), [0, 0]);
}
