//! Tests disabling devices and invalidating stolen keys.

use serde_json::json;
use twin_node_harness::http::Request;

use super::Node;
use super::certificate::Certificate;
use super::client::Client;

fn sign_in(node: &Node, device: &str, key: &str) -> u8 {
    Client::connect(node).sign_in(device, key, true)[1]
}

#[test]
fn recreating_a_twin_does_not_lift_a_lockout() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let (stolen, replaced) = (node.register("lamp-7"), node.register("lamp-8"));
    node.register_x509("lamp-8", &Certificate::new(dir.path(), "lamp-8"));
    let disabled = json!({ "id": "lamp-7", "status": "disabled" });
    node.twind.expect(200, "POST", "sites/default/mqtt-devices", Some(disabled));
    let made = node.twind.expect(201, "POST", "tokens", Some(json!({ "name": "steers", "scope": "steer" })));
    let steers = made["token"].as_str().unwrap();
    for device in ["lamp-7", "lamp-8"] {
        for (method, body) in [("DELETE", ""), ("PUT", "{}")] {
            let request = Request::api(method, &format!("twins/{device}"), steers).typed_body("application/json", body);
            let answer = node.twind.send(request);
            assert!((200..210).contains(&answer.status), "{answer:?}");
        }
    }
    assert_eq!((sign_in(&node, "lamp-7", &stolen), sign_in(&node, "lamp-8", &replaced)), (5, 5));
    let enabled = json!({ "id": "lamp-7", "status": "enabled" });
    node.twind.expect(200, "POST", "sites/default/mqtt-devices", Some(enabled));
    assert_eq!(sign_in(&node, "lamp-7", &stolen), 0);
    let derived = json!({ "id": "lamp-8", "derivedKey": true });
    let (status, device) = node.twind.request("POST", "sites/default/mqtt-devices", Some(derived));
    assert_eq!((status, device["key"].as_str()), (200, Some(&*replaced)));
    assert_eq!(sign_in(&node, "lamp-8", &replaced), 0);
}

#[test]
fn old_keys_work_only_during_the_rotation_overlap() {
    let node = Node::temporary();
    let first = node.register("lamp-7");
    let rotate = |seconds: u64| {
        node.twind.expect(200, "POST", "device-keys:rotate", Some(json!({ "overlapSeconds": seconds })));
        node.register("lamp-7")
    };
    let second = rotate(3600);
    assert_ne!(first, second);
    assert_eq!((sign_in(&node, "lamp-7", &first), sign_in(&node, "lamp-7", &second)), (0, 0));
    let third = rotate(0);
    assert_eq!([&first, &second, &third].map(|key| sign_in(&node, "lamp-7", key)), [5, 5, 0]);
}
