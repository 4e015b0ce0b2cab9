//! Tests the persistent sessions of AWS clients, which outlive their connections and the node that served them.

use std::process::{Command, Stdio};

use mqtt_proto::v5::{Connect, Disconnect, DisconnectReasonCode};
use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;
use twin_visible_skip::skipped;

use super::Node;
use super::aws::{connected, node, topic};
use super::certificate::Certificate;
use super::client::{Client, KEEP_ALIVE_S, Packet5};
use super::standby::two;

/// Connects with the client id `app`. Returns the CONNACK's session-present flag and the client.
fn connect_app(node: &Node, certificate: &Certificate, clean: bool) -> (bool, Client) {
    let mut client = Client::connect_as(node, certificate);
    let [present, refused] = client.sign_in_as("app", "", "", clean);
    assert_eq!(refused, 0);
    (present == 1, client)
}

/// Asserts that the next message is this delta.
fn expect_delta(client: &mut Client, delta: &Value) {
    let (heard, body, _) = client.receive_publish();
    assert_eq!((heard, &body["state"]), (topic("lamp-8", "update/delta"), delta));
}

#[test]
fn subscriptions_are_resumed_after_reconnect_and_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let (is_resumed, mut client) = connect_app(&node, &certificate, false);
    assert!(!is_resumed);
    for heard in ["update/delta", "get/accepted", "get/rejected"] {
        assert_eq!(client.subscribe(&topic("lamp-8", heard)), 1);
    }
    client.unsubscribe(&topic("lamp-8", "get/accepted"));
    drop(client);
    node.desire("lamp-8", json!({ "price": 3 }));
    let (is_resumed, mut client) = connect_app(&node, &certificate, false);
    assert!(is_resumed);
    expect_delta(&mut client, &json!({ "price": 3 }));
    // The session does not include the filter that was unsubscribed.
    client.publish(&topic("lamp-8", "get"), "");
    client.publish(&topic("lamp-8", "get"), "{");
    assert_eq!(client.receive_publish().0, topic("lamp-8", "get/rejected"));
    let node = node.kill_and_start();
    let (is_resumed, mut client) = connect_app(&node, &certificate, false);
    assert!(is_resumed);
    expect_delta(&mut client, &json!({ "price": 3 }));
    node.desire("lamp-8", json!({ "price": 4 }));
    expect_delta(&mut client, &json!({ "price": 4 }));
    // A clean session discards the stored session and stores none. Each client id has its own session.
    assert!(!connect_app(&node, &certificate, true).0);
    assert!(!connect_app(&node, &certificate, false).0);
    assert!(connect_app(&node, &certificate, false).0, "a session without subscriptions is stored too");
    let other = Client::connect_as(&node, &certificate).sign_in_as("other", "", "", false);
    assert_eq!(other, [0, 0]);
}

#[test]
fn revoking_a_certificate_deletes_its_sessions() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let sha256 = node.grant_thing_access("lamp-8", &certificate, false);
    let (_, mut client) = connect_app(&node, &certificate, false);
    client.subscribe(&topic("lamp-8", "update/delta"));
    drop(client);
    assert!(connect_app(&node, &certificate, false).0);
    node.twind.expect(204, "DELETE", &format!("sites/default/aws-certificates/{sha256}"), None);
    node.grant_thing_access("lamp-8", &certificate, false);
    assert!(!connect_app(&node, &certificate, false).0);
}

#[test]
fn deleting_a_site_deletes_its_sessions() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = (Node::start(&dir.path().join("data")), Certificate::new(dir.path(), "lamp-8"));
    let begin = || {
        node.twind.expect(201, "PUT", "sites/s", Some(json!({})));
        let thing = json!({ "id": "lamp-8", "certificate": certificate.pem });
        node.twind.expect(200, "POST", "sites/s/aws-things", Some(thing));
    };
    begin();
    assert!(!connect_app(&node, &certificate, false).0);
    assert!(connect_app(&node, &certificate, false).0);
    node.twind.expect(204, "DELETE", "sites/s?cascade=true", None);
    begin();
    assert!(!connect_app(&node, &certificate, false).0);
}

#[test]
fn session_is_not_resumed_if_a_subscription_is_no_longer_allowed() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    node.grant_thing_access("lamp-9", &certificate, false);
    let (_, mut client) = connect_app(&node, &certificate, false);
    for thing in ["lamp-8", "lamp-9"] {
        client.subscribe(&topic(thing, "update/delta"));
    }
    node.twind.expect(204, "DELETE", "twins/lamp-9", None);
    // Changes are handled in order, so once this delta arrives, the connection has also processed the deletion.
    node.desire("lamp-8", json!({ "price": 2 }));
    expect_delta(&mut client, &json!({ "price": 2 }));
    drop(client);
    let (is_resumed, mut client) = connect_app(&node, &certificate, false);
    assert!(!is_resumed);
    node.desire("lamp-8", json!({ "price": 3 }));
    client.subscribe(&topic("lamp-8", "update/delta"));
    expect_delta(&mut client, &json!({ "price": 3 }));
}

#[test]
fn session_is_resumed_after_a_leader_change() {
    let dir = tempfile::tempdir().unwrap();
    let (first, second) = two(&dir);
    let certificate = Certificate::new(dir.path(), "lamp-8");
    first.grant_thing_access("lamp-8", &certificate, false);
    let (_, mut client) = connect_app(&second, &certificate, false);
    client.subscribe(&topic("lamp-8", "update/delta"));
    wait_for(
        "the leadership moves",
        || first.twind.request("POST", "nodes/n2/prefer", None),
        |(status, _)| *status < 300,
    );
    assert_eq!(client.read(), None, "the former leader must close the connection");
    let again = || Client::connect_as(&first, &certificate).try_sign_in("app", "", "", false);
    assert_eq!(wait_for("the client is served", again, |answer| matches!(answer, Some([_, 0]))), Some([1, 0]));
    let (is_resumed, mut client) = connect_app(&second, &certificate, false);
    assert!(is_resumed);
    second.desire("lamp-8", json!({ "price": 3 }));
    expect_delta(&mut client, &json!({ "price": 3 }));
}

#[test]
fn mqtt_5_client_sets_its_session_expiry() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let connect_app = |clean_start, asked| {
        let mut client = Client::connect_as(&node, &certificate);
        let mut connect = Connect::new("app".into(), KEEP_ALIVE_S);
        connect.clean_start = clean_start;
        connect.properties.session_expiry_interval = asked;
        client.send5(connect);
        let Some(Packet5::Connack(connack)) = client.read5() else { panic!("no CONNACK") };
        ((connack.session_present, connack.properties.session_expiry_interval), client)
    };
    assert_eq!(connect_app(true, Some(3600)).0, (false, None), "the requested expiry is accepted");
    assert_eq!(
        connect_app(false, Some(u32::MAX)).0,
        (true, Some(7 * 24 * 3600)),
        "the expiry is capped at the maximum"
    );
    let (resumed, mut client) = connect_app(false, Some(60));
    assert_eq!(resumed, (true, None));
    let mut leaves = Disconnect::new(DisconnectReasonCode::NormalDisconnect);
    leaves.properties.session_expiry_interval = Some(0);
    client.send5(leaves);
    assert_eq!(client.read5(), None);
    assert_eq!(connect_app(false, None).0, (false, None), "the DISCONNECT set the expiry to 0");
    assert_eq!(connect_app(false, None).0, (false, None), "the client requested no persistent session");
    assert_eq!(connect_app(false, Some(60)).0, (false, None));
    assert_eq!(connect_app(false, Some(0)).0, (true, None));
    assert_eq!(
        connect_app(false, Some(60)).0,
        (false, None),
        "a session resumed with expiry 0 ends with its connection"
    );
}

#[test]
fn aws_sdk_receives_deltas_on_a_resumed_session() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let Some(mut client) = connected(&node, "app", &certificate) else { return };
    assert_eq!(client.next_event("resumes"), false);
    client.do_(json!(["listen", "lamp-8"]));
    let node = node.kill_and_start();
    assert_eq!(client.next_event("resumes"), true, "the SDK resumes without subscribing again");
    node.desire("lamp-8", json!({ "price": 3 }));
    while client.next_event("delta")["state"] != json!({ "price": 3 }) {}
    client.do_(json!(["update", "lamp-8", { "reported": { "price": 3 } }]));
    drop(client);
    let mut client = connected(&node, "app", &certificate).unwrap();
    assert_eq!(client.next_event("resumes"), true);
}

#[test]
fn session_created_by_mosquitto_sub_is_resumed() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let flags = format!("-h {} -p 8883 -i app -c -q 1 -E -t {}", node.host, topic("lamp-8", "update/delta"));
    let mut subscribes = Command::new("mosquitto_sub");
    subscribes.args(flags.split(' ')).arg("--cafile").arg(node.ca_file());
    subscribes.arg("--cert").arg(&certificate.file).arg("--key").arg(&certificate.key_file);
    let Ok(ended) = subscribes.stdout(Stdio::null()).status() else {
        return skipped("mosquitto_sub: not installed (Debian: mosquitto-clients)");
    };
    assert!(ended.success());
    node.desire("lamp-8", json!({ "price": 3 }));
    let (is_resumed, mut client) = connect_app(&node, &certificate, false);
    assert!(is_resumed);
    expect_delta(&mut client, &json!({ "price": 3 }));
}
