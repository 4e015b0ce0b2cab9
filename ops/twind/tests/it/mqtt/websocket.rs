//! Tests MQTT over WebSockets on port 443, for devices behind firewalls that allow nothing else.

use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;

use serde_json::json;
use twin_testkit::blocking::wait_for;

use super::certificate::Certificate;
use super::client::{tls, trusting};
use super::hub::node;
use super::sdk::Device;
use super::standby::join_as;
use super::{Node, unused_host};
use crate::cluster::three::free_udp;

/// Makes the device read its twin, report, receive a desired change, answer a method call and send telemetry. `active`
/// is the active node.
fn exercise_device(active: &Node, mut device: Device, takes_calls: &serde_json::Value) {
    active.desire("lamp-7", json!({ "price": 3 }));
    device.do_(json!(["connect"]));
    device.do_(json!(["patch", { "t": 21.5, "large": vec!["x".repeat(4000); 7] }]));
    let twin = device.get();
    assert_eq!((&twin["desired"]["price"], &twin["reported"]["t"]), (&json!(3), &json!(21.5)));
    device.do_(json!(["listen"]));
    active.desire("lamp-7", json!({ "price": 4 }));
    while device.next_event("desired")["price"] != 4 {}
    device.do_(takes_calls.clone());
    let call = || active.twind.request("POST", "twins/lamp-7/methods/reboot", Some(json!({ "payload": { "x": 1 } })));
    let (status, answer) = wait_for("the device accepts calls", call, |(status, _)| *status != 409);
    assert_eq!((status, &answer["payload"]), (200, &json!({ "did": "reboot", "with": { "x": 1 } })), "{answer}");
    let mut events = active.events();
    device.do_(json!(["send", "{\"t\":1}", {}]));
    let told = events.find(|event| event["name"] == "telemetry").unwrap();
    assert_eq!(told["payload"]["body"], json!({ "t": 1 }));
}

#[test]
fn azure_python_sdk_works_over_a_websocket() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let key = node.register("lamp-7");
    let Some(device) = Device::start_by_websocket(&node, "lamp-7", &key) else { return };
    exercise_device(&node, device, &json!(["take_calls"]));
}

#[test]
fn azure_nodejs_sdk_works_over_a_websocket() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let key = node.register("lamp-7");
    let Some(device) = Device::start_node_by_websocket(&node, "lamp-7", &key) else { return };
    exercise_device(&node, device, &json!(["take_calls", "reboot"]));
}

#[test]
fn standby_forwards_a_websocket_device() {
    let dir = tempfile::tempdir().unwrap();
    let (at, own, host) = (free_udp().to_string(), free_udp().to_string(), unused_host());
    let active = Node::start_with(&dir.path().join("n1"), &["--node-name", "n1", "--peer", &at]);
    let https = format!("{host}:443");
    let standby = join_as(host, &active, &at, dir.path(), "n2", &["--peer", &own, "--mqtt-https", &https]);
    let key = active.register("lamp-7");
    let Some(device) = Device::start_by_websocket(&standby, "lamp-7", &key) else { return };
    exercise_device(&active, device, &json!(["take_calls"]));
}

#[test]
fn websocket_upgrade_with_aws_signature_v4_is_refused_with_advice() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let mut stream = tls(Ipv4Addr::LOCALHOST, &node, trusting(&node), (443, "http/1.1"));
    write!(
        stream,
        "GET /mqtt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Signature=00 HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\n\
         Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
         Sec-WebSocket-Protocol: mqtt\r\n\r\n"
    )
    .unwrap();
    let mut answer = String::new();
    // Errors are ignored, because the read fails if the connection is closed without TLS's `close_notify`.
    let _ = stream.read_to_string(&mut answer);
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let body: serde_json::Value = serde_json::from_str(body).unwrap();
    assert!(head.starts_with("HTTP/1.1 403 "), "{head}");
    assert_eq!((&body["code"], &body["status"]), (&json!("aws-signature-not-served"), &json!(403)));
    assert!(body["detail"].as_str().unwrap().contains("connect over MQTT with its certificate"), "{body}");
    node.wait_for_audit("AWS Signature Version 4 is not supported");
}

#[test]
fn aws_sdk_with_signature_v4_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = (node(dir.path()), Certificate::new(dir.path(), "lamp-8"));
    let Some(mut client) = Device::start_aws(&node, 3, None, "app", &certificate) else { return };
    assert_eq!(client.try_do(json!(["connect_signed"])), Err("AwsCrtError".to_owned()));
    node.wait_for_audit("AWS Signature Version 4 is not supported");
}
