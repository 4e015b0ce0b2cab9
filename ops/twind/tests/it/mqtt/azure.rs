//! Tests Azure's device SDK for Python against a node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;

use super::Node;
use super::sdk::Device;

#[test]
fn sdk_reads_its_twin_and_acknowledged_reports_survive_a_kill() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    assert_eq!(node.register("lamp-7"), key, "registering again returns the same key");
    node.desire("lamp-7", json!({ "price": 3 }));
    let Some(mut device) = Device::start(&node, "lamp-7", &key) else { return };
    device.do_(json!(["connect"]));
    device.do_(json!(["patch", { "t": 21.5, "gone": 1 }]));
    device.do_(json!(["patch", { "gone": null }]));
    let twin = device.get();
    assert_eq!((&twin["desired"]["price"], &twin["reported"]["t"]), (&json!(3), &json!(21.5)));
    assert!(twin["desired"]["$version"].is_u64() && twin["reported"]["$version"].is_u64(), "{twin}");
    assert_eq!(twin["reported"].get("gone"), None);
    // Three invalid reports: too large for a section, far too large, and with a string that is too long.
    let large = vec!["x".repeat(4000); 9];
    assert_eq!(device.try_do(json!(["patch", { "a": large }])), Err("ServiceError".to_owned()));
    let larger = vec!["x".repeat(4000); 50];
    assert_eq!(device.try_do(json!(["patch", { "a": larger }])), Err("ServiceError".to_owned()));
    assert_eq!(device.try_do(json!(["patch", { "a": "x".repeat(9000) }])), Err("ServiceError".to_owned()));
    device.do_(json!(["patch", { "t": 22 }]));
    let node = node.kill_and_start();
    let reported = node.reported("lamp-7");
    assert_eq!((&reported["t"], reported.get("a")), (&json!(22), None));
    // The same client reconnects and continues.
    device.do_(json!(["patch", { "t": 23 }]));
    assert_eq!(node.reported("lamp-7")["t"], 23);
}

#[test]
fn device_with_a_wrong_key_or_without_a_twin_is_refused() {
    let node = Node::temporary();
    let (key, other) = (node.register("lamp-7"), node.register("lamp-8"));
    let Some(mut device) = Device::start(&node, "lamp-7", &other) else { return };
    assert_eq!(device.try_do(json!(["connect"])), Err("CredentialError".to_owned()));
    node.wait_for_audit("not signed with the device's key");
    node.twind.expect(204, "DELETE", "twins/lamp-7", None);
    let mut device = Device::start(&node, "lamp-7", &key).unwrap();
    assert_eq!(device.try_do(json!(["connect"])), Err("CredentialError".to_owned()));
}

#[test]
fn device_receives_desired_changes_across_reconnect_and_restart() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    node.desire("lamp-7", json!({ "price": 3, "old": 1 }));
    let Some(mut device) = Device::start(&node, "lamp-7", &key) else { return };
    device.do_(json!(["listen"]));
    assert_eq!(device.next_event("desired")["price"], 3, "a value set before the device connected must arrive");
    node.desire("lamp-7", json!({ "price": 4 }));
    while device.next_event("desired")["price"] != 4 {}
    device.do_(json!(["disconnect"]));
    node.desire("lamp-7", json!({ "price": 5, "old": null }));
    device.do_(json!(["connect"]));
    let missed = loop {
        let heard = device.next_event("desired");
        if heard["price"] == 5 {
            break heard;
        }
    };
    assert_eq!(missed.get("old"), Some(&json!(null)), "a removal must be delivered: {missed}");
    // The SDK subscribes only once, so the subscription must survive the restart.
    let node = node.kill_and_start();
    node.desire("lamp-7", json!({ "price": 6 }));
    while device.next_event("desired")["price"] != 6 {}
}

#[test]
fn a_token_is_renewed_by_one_reconnect_and_no_change_is_missed() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    let Some(mut device) = Device::start_renewing(&node, "lamp-7", &key, 130) else { return };
    device.do_(json!(["listen"]));
    device.wait_for_event("connected", &json!(true));
    // The SDK reconnects with a new token after ten seconds. Keep changing `desired` throughout.
    let is_renewed = AtomicBool::new(false);
    let last = std::thread::scope(|scope| {
        let desiring = scope.spawn(|| {
            let (mut number, begun) = (0, Instant::now());
            // The time limit ends this thread if the test fails.
            while !is_renewed.load(Ordering::Relaxed) && begun.elapsed() < Duration::from_secs(240) {
                number += 1;
                node.desire("lamp-7", json!({ "number": number }));
                std::thread::sleep(Duration::from_millis(10));
            }
            number
        });
        let changes = [device.next_event("connected"), device.next_event("connected")];
        is_renewed.store(true, Ordering::Relaxed);
        assert_eq!(changes, [false, true]);
        desiring.join().unwrap()
    });
    while device.next_event("desired")["number"] != last {}
    device.do_(json!(["patch", { "number": last }]));
    assert_eq!(node.reported("lamp-7")["number"], last);
}

#[test]
fn a_device_answers_calls_and_its_messages_are_events() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    let Some(mut device) = Device::start(&node, "lamp-7", &key) else { return };
    let call =
        |node: &Node| node.twind.request("POST", "twins/lamp-7/methods/reboot", Some(json!({ "payload": { "x": 1 } })));
    assert_eq!(call(&node).0, 409, "the device is not connected");
    device.do_(json!(["connect"]));
    assert_eq!(call(&node).0, 409, "a call to a device without a handler fails at once");
    device.do_(json!(["take_calls"]));
    let (status, answer) = call(&node);
    assert_eq!((status, &answer["status"]), (200, &json!(201)), "{answer}");
    assert_eq!(answer["payload"], json!({ "did": "reboot", "with": { "x": 1 } }));
    // The node refuses this method name, because the SDK would parse it as `reboot`.
    let more = node.twind.request("POST", "twins/lamp-7/methods/reboot%2Fdry-run", Some(json!({})));
    assert_eq!(more.0, 404, "{}", more.1);
    let mut events = node.events();
    device.do_(json!(["send", "{\"t\":1}", { "my name": "café" }]));
    let payload = loop {
        let event = events.next().unwrap();
        if event["name"] == "telemetry" {
            break event["payload"].clone();
        }
    };
    assert_eq!((&payload["body"], &payload["properties"]), (&json!({ "t": 1 }), &json!({ "my name": "café" })));
    assert_eq!(payload["system"]["mid"], "m-1");
    let node = node.kill_and_start();
    device.wait_for_event("connected", &json!(false));
    device.wait_for_event("connected", &json!(true));
    assert_eq!(call(&node).0, 200, "the subscription to calls must survive the kill");
}

#[test]
fn second_connection_of_a_device_replaces_the_first() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let key = node.register("lamp-7");
    let Some(mut first) = Device::start(&node, "lamp-7", &key) else { return };
    first.do_(json!(["connect"]));
    first.wait_for_event("connected", &json!(true));
    let mut second = Device::start(&node, "lamp-7", &key).unwrap();
    second.do_(json!(["connect"]));
    first.wait_for_event("connected", &json!(false));
    // Stop the first device, which would keep reconnecting and displacing the second.
    drop(first);
    second.do_(json!(["patch", { "by": 2 }]));
    assert_eq!(node.reported("lamp-7")["by"], 2);
}
