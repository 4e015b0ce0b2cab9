//! Reproduces the traffic of Azure's SDKs packet by packet, including details such as the QoS 0 subscriptions of the
//! SDK for Node.js.

use std::io::Write as _;
use std::net::TcpStream;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::{Map, Value, json};
use twin_testkit::blocking::wait_for;

use super::Node;
use super::certificate::Certificate;
use super::client::Client;

const DESIRED: &str = "$iothub/twin/PATCH/properties/desired/#";
const CALLS: &str = "$iothub/methods/POST/#";

/// Starts a node with the device `lamp-7`, which authenticates with a certificate.
fn node(dir: &tempfile::TempDir) -> (Node, Certificate) {
    let (node, certificate) = (Node::start(&dir.path().join("data")), Certificate::new(dir.path(), "lamp-7"));
    node.register_x509("lamp-7", &certificate);
    (node, certificate)
}

/// Connects as Azure's SDK does, with a persistent session. The SDK does not subscribe again after a reconnect.
fn connect_device(node: &Node, certificate: &Certificate) -> Client {
    let mut client = Client::connect_as(node, certificate);
    let signed_in = client.sign_in_as("lamp-7", "hub/lamp-7/?api-version=2021-04-12", "", false);
    assert_eq!(signed_in[1], 0);
    client
}

/// Creates a SAS token as the SDKs do. `resource` must already be URL-encoded.
pub fn token(key: &str, resource: &str, ends: u64) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &STANDARD.decode(key).unwrap());
    let signature = STANDARD.encode(hmac::sign(&key, format!("{resource}\n{ends}").as_bytes()));
    let signature = signature.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
    format!("SharedAccessSignature sr={resource}&sig={signature}&se={ends}")
}

#[test]
fn sas_token_is_accepted_until_expiry_with_a_singly_or_doubly_encoded_id() {
    let dir = tempfile::tempdir().unwrap();
    let (node, id) = (Node::start(dir.path()), "floor:2=lamp@7");
    let key = node.register(id);
    let signs_in = |resource: &str, ends| {
        let user = format!("hub/{id}/?api-version=2021-04-12");
        Client::connect(&node).sign_in_as(id, &user, &token(&key, resource, ends), true)[1]
    };
    let (past, later) = (1_700_000_000, 4_000_000_000);
    // The resource as the Python SDK encodes it, and as the C# SDK does.
    for resource in ["hub%2Fdevices%2Ffloor%3A2%3Dlamp%407", "hub%2Fdevices%2Ffloor%253A2%253Dlamp%25407"] {
        assert_eq!(signs_in(resource, later), 0, "{resource}");
    }
    assert_eq!(signs_in("hub%2Fdevices%2Ffloor%3A2%3Dlamp%407", past), 5);
    node.wait_for_audit("the token has expired");
}

#[test]
fn will_for_an_unsupported_topic_is_accepted_and_a_telemetry_will_is_published() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let mut lamp = Client::connect_as(&node, &certificate);
    assert_eq!(lamp.sign_in_with_will("lamp-7", "hub/lamp-7/?api-version=2021-04-12", ""), [0, 0]);
    lamp.publish("$iothub/twin/PATCH/properties/reported/?$rid=1", r#"{"t":1}"#);
    assert_eq!(node.reported("lamp-7")["t"], 1);

    let (mut events, mut lost) = (node.events(), Client::connect_as(&node, &certificate));
    let will = ("devices/lamp-7/messages/events/hall=north", "offline");
    assert_eq!(lost.sign_in_with_will_to(will, "lamp-7", "hub/lamp-7/?api-version=2021-04-12", ""), [0, 0]);
    drop(lost);
    let event = events.find(|event| event["name"] == "telemetry").unwrap();
    let properties = json!({ "hall": "north", "iothub-MessageType": "Will" });
    assert_eq!(event["payload"], json!({ "body": "offline", "properties": properties }));
}

#[test]
fn device_may_use_only_the_topics_and_qos_of_iot_hub() {
    let foreign = [&[0, 4][..], b"dt/x", &[0, 1], b"{}"].concat();
    for (first, body, told) in [
        (0x82, [&[0, 1, 0, 4][..], b"dt/#", &[1]].concat(), "may not subscribe to"),
        (0x32, foreign.clone(), "may not publish to"),
        (0x34, foreign, "QoS 2"),
    ] {
        // Use a new node for each case, so that its audit log has no refusal from an earlier case.
        let dir = tempfile::tempdir().unwrap();
        let (node, certificate) = node(&dir);
        let mut lamp = connect_device(&node, &certificate);
        for filter in ["$iothub/twin/res/#", DESIRED, CALLS, "devices/lamp-7/messages/devicebound/#"] {
            assert_eq!(lamp.subscribe_with(filter, 2), 1, "{filter}: with QoS 1 in place of 2");
        }
        lamp.send(first, &body);
        let answer = lamp.read();
        let refused = Some((0x90, vec![0, 1, 128]));
        assert_eq!(answer, if first == 0x82 { refused } else { None }, "{told}");
        node.wait_for_audit(told);
    }
}

/// Receives the next desired patch, and returns it without `$version`.
fn patch(client: &mut Client) -> Value {
    let (topic, mut patch, _) = client.receive_publish();
    let version = patch.as_object_mut().unwrap().remove("$version").unwrap();
    assert!(topic.starts_with("$iothub/twin/PATCH/properties/desired/") && version.is_u64(), "{topic} {version}");
    patch
}

fn wait_until_delivered(node: &Node, at: &str) {
    wait_for(
        "the property is delivered",
        || node.twin("lamp-7"),
        |twin| twin["convergence"][at]["state"] == "delivered",
    );
}

/// Sends pings from the device until the property at `at`, which the node sent with QoS 0, counts as delivered.
fn ping_until_delivered(device: &mut Client, node: &Node, at: &str) {
    let poll = || {
        device.send(0xC0, &[]);
        assert_eq!(device.read().unwrap().0, 0xD0);
        node.twin("lamp-7")
    };
    wait_for("the property is delivered", poll, |twin| twin["convergence"][at]["state"] == "delivered");
}

#[test]
fn qos_0_change_is_resent_until_a_later_packet_confirms_it() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    node.desire("lamp-7", json!({ "a": 1, "b": 1 }));
    let mut lamp = connect_device(&node, &certificate);
    assert_eq!(lamp.subscribe_with(DESIRED, 0), 0);
    assert_eq!(patch(&mut lamp), json!({ "a": 1, "b": 1 }));
    // A change sent with QoS 0 is resent after a reconnect, because the old connection may have died before the change
    // arrived.
    drop(lamp);
    let mut lamp = connect_device(&node, &certificate);
    assert_eq!(patch(&mut lamp), json!({ "a": 1, "b": 1 }));
    ping_until_delivered(&mut lamp, &node, "/a");
    drop(lamp);
    node.desire("lamp-7", json!({ "a": null, "b": null }));
    let mut lamp = connect_device(&node, &certificate);
    assert_eq!(patch(&mut lamp), json!({ "a": null, "b": null }), "removals arrive even if no property is left");
    node.desire("lamp-7", json!({ "c": 1 }));
    assert_eq!(patch(&mut lamp), json!({ "c": 1 }));
    ping_until_delivered(&mut lamp, &node, "/c");
    drop(lamp);
    let mut lamp = connect_device(&node, &certificate);
    node.desire("lamp-7", json!({ "c": 2 }));
    assert_eq!(patch(&mut lamp), json!({ "c": 2 }), "earlier changes must not be resent");
}

/// Builds an object of 200 properties, each with this value.
fn all(value: &Value) -> Value {
    (0..200).map(|number| (format!("k{number}"), value.clone())).collect::<Map<_, _>>().into()
}

/// Connects a device, and has it receive 200 desired properties.
fn connect_with_many_properties(node: &Node, certificate: &Certificate) -> Client {
    node.desire("lamp-7", all(&json!(1)));
    let mut lamp = connect_device(node, certificate);
    lamp.subscribe(DESIRED);
    assert_eq!(patch(&mut lamp), all(&json!(1)));
    lamp
}

#[test]
fn connected_device_receives_every_removal_of_a_large_patch() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let mut lamp = connect_with_many_properties(&node, &certificate);
    node.desire("lamp-7", all(&Value::Null));
    assert_eq!(patch(&mut lamp), all(&Value::Null));
    node.desire("lamp-7", all(&json!(2)));
    assert_eq!(patch(&mut lamp), all(&json!(2)));
    // Replace the whole section, and patch it immediately afterwards.
    node.twind.expect(200, "PUT", "twins/lamp-7", Some(json!({ "desired": { "new": 1 } })));
    node.desire("lamp-7", json!({ "new": 2 }));
    let mut removed = all(&Value::Null);
    removed["new"] = json!(1);
    assert_eq!((patch(&mut lamp), patch(&mut lamp)), (removed, json!({ "new": 2 })));
}

#[test]
fn connected_device_receives_the_removals_of_a_full_replacement() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let all = |name: &str, value: &Value| {
        (0..600).map(|number| (format!("{name}{number}"), value.clone())).collect::<Map<_, _>>()
    };
    node.desire("lamp-7", all("old", &json!(1)).into());
    let mut lamp = connect_device(&node, &certificate);
    lamp.subscribe(DESIRED);
    assert_eq!(patch(&mut lamp), Value::Object(all("old", &json!(1))));
    let new = all("new", &json!(1));
    node.twind.expect(200, "PUT", "twins/lamp-7", Some(json!({ "desired": new })));
    let mut changed = all("old", &Value::Null);
    changed.extend(new);
    assert_eq!(patch(&mut lamp), Value::Object(changed));
}

#[test]
fn plain_connection_does_not_affect_the_azure_session() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let mut lamp = connect_device(&node, &certificate);
    assert_eq!((lamp.subscribe(DESIRED), lamp.subscribe(CALLS)), (1, 1));
    drop(lamp);
    // An operator inspects the device's desired state with a plain MQTT client.
    let mut subscriber = Client::connect_as(&node, &certificate);
    assert_eq!(subscriber.sign_in("lamp-7", "", true), [0, 0]);
    assert_eq!(subscriber.subscribe("twins/lamp-7/desired"), 1);
    assert_eq!(subscriber.receive_publish().1, json!({}));
    node.desire("lamp-7", json!({ "price": 3 }));
    assert_eq!(subscriber.receive_publish().1, json!({ "price": 3 }));
    wait_until_delivered(&node, "/price");
    drop(subscriber);
    let mut lamp = connect_device(&node, &certificate);
    assert_eq!(patch(&mut lamp), json!({ "price": 3 }));
    let call = || node.twind.request("POST", "twins/lamp-7/methods/reboot", Some(json!({})));
    std::thread::scope(|scope| {
        let called = scope.spawn(call);
        let (topic, ..) = lamp.receive_publish();
        let request = topic.split_once("/?$rid=").unwrap().1;
        lamp.publish(&format!("$iothub/methods/res/200/?$rid={request}"), "{}");
        assert_eq!(called.join().unwrap().0, 200);
    });
}

#[test]
fn cloud_to_device_subscription_is_granted_only_for_the_own_id() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let mut lamp = connect_device(&node, &certificate);
    assert_eq!(lamp.subscribe("devices/lamp-7/messages/devicebound/#"), 1);
    assert!(!node.security().contains("may not subscribe"));
    assert_eq!(lamp.subscribe("devices/lamp-70/messages/devicebound/#"), 128, "another's");
    assert_eq!(lamp.subscribe(DESIRED), 1);
    node.desire("lamp-7", json!({ "price": 3 }));
    assert_eq!(patch(&mut lamp), json!({ "price": 3 }));
}

#[test]
fn object_recreated_while_offline_loses_its_old_members() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    node.desire("lamp-7", json!({ "wifi": { "ssid": "a", "key": "b" }, "mode": { "night": 1 } }));
    let mut lamp = connect_device(&node, &certificate);
    lamp.subscribe(DESIRED);
    let mut state = patch(&mut lamp);
    wait_until_delivered(&node, "/mode/night");
    drop(lamp);
    for change in [json!({ "wifi": null, "mode": 5 }), json!({ "wifi": { "ssid": "c" }, "mode": { "day": 1 } })] {
        node.desire("lamp-7", change);
    }
    node.desire("lamp-7", json!({ "new": { "x": 1 } }));
    let mut lamp = connect_device(&node, &certificate);
    let first = patch(&mut lamp);
    assert_eq!(first, json!({ "wifi": null, "mode": null }), "new members need no removals");
    for patch in [first, patch(&mut lamp)] {
        merge(&mut state, patch);
    }
    assert_eq!(state, json!({ "wifi": { "ssid": "c" }, "mode": { "day": 1 }, "new": { "x": 1 } }));
}

/// Applies a JSON merge patch (RFC 7396), as the SDKs do.
fn merge(target: &mut Value, patch: Value) {
    let Value::Object(changes) = patch else {
        *target = patch;
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (key, change) in changes {
        if change.is_null() {
            target.as_object_mut().unwrap().remove(&key);
        } else {
            merge(&mut target[key], change);
        }
    }
}

#[test]
fn telemetry_of_256_kib_or_with_large_integers_arrives_intact() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let mut lamp = connect_device(&node, &certificate);
    let mut events = node.events();
    let mut body = || loop {
        let event = events.next().unwrap();
        if event["name"] == "telemetry" {
            break event["payload"]["body"].clone();
        }
    };
    let topic = "devices/lamp-7/messages/events/$.ct=application%2Fjson";
    let large = json!({ "picture": "x".repeat(256 * 1024 - 14) });
    lamp.publish(topic, large.to_string());
    assert_eq!(body(), large);
    // An event's body preserves even an integer that is too large for a twin to store exactly.
    lamp.publish(topic, r#"{"ns":1766366109123456789}"#);
    assert_eq!(body(), json!({ "ns": 1_766_366_109_123_456_789_u64 }));
}

#[test]
fn method_payloads_and_responses_are_limited_to_128_kib() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let mut lamp = connect_device(&node, &certificate);
    lamp.subscribe(CALLS);
    let mut answered = |payload: &Value| {
        let call = || node.twind.request("POST", "twins/lamp-7/methods/log", Some(json!({})));
        std::thread::scope(|scope| {
            let called = scope.spawn(call);
            let (topic, ..) = lamp.receive_publish();
            let request = topic.split_once("/?$rid=").unwrap().1;
            lamp.publish(&format!("$iothub/methods/res/200/?$rid={request}"), payload.to_string());
            called.join().unwrap().1
        })
    };
    let log = json!("x".repeat(128 * 1024 - 2));
    let body = |payload: &Value| Some(json!({ "payload": payload }));
    let answer = answered(&log);
    assert!(answer["status"] == 200 && answer["payload"] == log, "{}", answer["status"]);
    let answer = answered(&json!("x".repeat(128 * 1024)));
    assert_eq!(answer["status"], 500, "{answer}");
    assert!(answer["payload"].as_str().unwrap().contains("131072"), "{answer}");
    // The request's payload has the same limit.
    std::thread::scope(|scope| {
        let called = scope.spawn(|| node.twind.request("POST", "twins/lamp-7/methods/log", body(&log)));
        let (topic, payload, _) = lamp.receive_publish();
        lamp.publish(&format!("$iothub/methods/res/200/?$rid={}", topic.split_once("/?$rid=").unwrap().1), "1");
        assert!(called.join().unwrap().0 == 200 && payload == log);
    });
    let larger = node.twind.request("POST", "twins/lamp-7/methods/log", body(&json!("x".repeat(128 * 1024))));
    assert_eq!(larger.0, 413, "{}", larger.1);
}

#[test]
fn refused_report_is_audited() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let mut lamp = connect_device(&node, &certificate);
    lamp.publish("$iothub/twin/PATCH/properties/reported/?$rid=1", r#"{"a b":1}"#);
    node.wait_for_audit("messages-refused");
    node.wait_for_audit("properties/reported/?$rid=1");
    // A refused report from another device within the same minute is also audited.
    let key = node.register("lamp-8");
    Client::signed_in(&node, "lamp-8", &key, true).publish("twins/lamp-8/reported", "21.5 C");
    node.wait_for_audit("twins/lamp-8/reported");
}

#[test]
fn tls_failure_is_counted_and_audited() {
    let node = Node::temporary();
    // Send a plaintext CONNECT, like a device that is configured without TLS.
    let mut device = TcpStream::connect((node.host.as_str(), 8883)).unwrap();
    device.write_all(b"\x10\x10\x00\x04MQTT\x04\x02\x00\x3c\x00\x04lamp").unwrap();
    node.wait_for_audit("over MQTT: TLS handshake failed");
    assert_eq!(node.twind.metric("twinmesh_mqtt_refused_total{reason=\"tls\"}"), 1);
}

#[test]
fn device_absent_after_a_restart_is_disconnected_and_a_gateway_can_serve_it() {
    let dir = tempfile::tempdir().unwrap();
    let (node, lamp) = node(&dir);
    let other = node.register("lamp-8");
    let state = |node: &Node, device: &str| node.twin(device)["connectionState"].clone();
    let _first = connect_device(&node, &lamp);
    assert_eq!(state(&node, "lamp-7"), "Connected");
    let node = node.kill_and_start();
    let _other = Client::signed_in(&node, "lamp-8", &other, true);
    assert_eq!((state(&node, "lamp-7"), state(&node, "lamp-8")), (json!("Disconnected"), json!("Connected")));
    assert_eq!(node.twind.metric("twinmesh_mqtt_devices"), 1);
    assert_eq!(Client::connect(&node).sign_in("lamp-8", "wrong", true), [0, 5]);
    assert_eq!(node.twind.metric("twinmesh_mqtt_refused_total{reason=\"credentials\"}"), 1);
    let credentials = crate::raw_gateway::credentials(&node.twind, "default", "store");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let addr = crate::raw_gateway::quic_addr(&node.twind).to_string();
        let options = twin_gateway::Options::new(addr, credentials, dir.path().join("gateway"));
        let (gateway, lamp) = (twin_gateway::Gateway::open(options).unwrap(), "lamp-7".parse().unwrap());
        gateway.report(&lamp, &json!({ "t": 1 })).await.unwrap().acked().await.unwrap();
        gateway.shutdown().await;
    });
    assert_eq!(node.reported("lamp-7")["t"], 1);
}

#[test]
fn deleted_device_is_disconnected_without_a_puback() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let key = node.register("lamp-8");
    let mut listening = Client::signed_in(&node, "lamp-8", &key, true);
    assert_eq!(listening.subscribe("twins/lamp-8/refused"), 1);
    let mut lamp = connect_device(&node, &certificate);
    for device in ["lamp-7", "lamp-8"] {
        node.twind.expect(204, "DELETE", &format!("twins/{device}"), None);
    }
    let topic = b"devices/lamp-7/messages/events/";
    lamp.send(0x32, &[&[0, topic.len() as u8][..], topic, &[0, 9], b"{}"].concat());
    assert_eq!((lamp.read(), listening.read()), (None, None));
}

#[test]
fn reconnecting_device_receives_hundreds_of_missed_removals() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let lamp = connect_with_many_properties(&node, &certificate);
    wait_until_delivered(&node, "/k0");
    drop(lamp);
    node.desire("lamp-7", all(&Value::Null));
    assert_eq!(patch(&mut connect_device(&node, &certificate)), all(&Value::Null));
}

#[test]
fn device_may_answer_a_call_with_a_negative_or_very_large_status() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let mut lamp = connect_device(&node, &certificate);
    lamp.subscribe(CALLS);
    for status in [-1, i32::MAX] {
        std::thread::scope(|scope| {
            let called = scope.spawn(|| node.twind.request("POST", "twins/lamp-7/methods/none", Some(json!({}))));
            let (topic, ..) = lamp.receive_publish();
            let request = topic.split_once("/?$rid=").unwrap().1;
            lamp.publish(&format!("$iothub/methods/res/{status}/?$rid={request}"), "{}");
            assert_eq!(called.join().unwrap(), (200, json!({ "status": status, "payload": {} })));
        });
    }
}

#[twin_sim_kernel::test]
fn connection_closes_when_the_token_expires_or_the_device_is_disabled() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    let connect_device = |ends| {
        let mut lamp = Client::connect(&node);
        let token = token(&key, &format!("{}%2Fdevices%2Flamp-7", node.host), ends);
        (lamp.sign_in_as("lamp-7", "hub/lamp-7/?api-version=2021-04-12", &token, false)[1], lamp)
    };
    // On a slow machine, the token may expire before the device connects.
    if let (0, mut lamp) = connect_device(now + 20) {
        assert_eq!(lamp.read(), None);
    }
    assert_eq!(connect_device(now + 20).0, 5);
    let (signed_in, mut lamp) = connect_device(now + 86_400);
    assert_eq!(signed_in, 0);
    let disabled = json!({ "id": "lamp-7", "status": "disabled" });
    node.twind.expect(200, "POST", "sites/default/mqtt-devices", Some(disabled));
    assert_eq!((lamp.read(), connect_device(now + 86_400).0), (None, 5));
}
