//! Tests the prices and versions that clients see after a restore. Some clients read versions as 32-bit integers.

use std::path::Path;

use serde_json::{Value, json};

use super::certificate::Certificate;
use super::client::Client;
use super::sdk::Device;
use super::{Node, aws, unused_host};
use crate::restored::{back_up, restore};

/// Returns the `$version` of both sections as an Azure device reads them, and the shadow's version as an AWS client
/// reads it.
fn versions(node: &Node, lamp: &Certificate, app: &Certificate) -> [u64; 3] {
    let mut device = Client::connect_as(node, lamp);
    assert_eq!(device.sign_in_as("lamp-7", "hub/lamp-7/?api-version=2021-04-12", "", true), [0, 0]);
    device.publish("$iothub/twin/GET/?$rid=1", " ");
    let twin = device.receive_publish().1;
    let shadow = shadow_request(&mut client(node, app), "get", &json!({}));
    [&twin["desired"]["$version"], &twin["reported"]["$version"], &shadow["version"]].map(|at| at.as_u64().unwrap())
}

fn client(node: &Node, app: &Certificate) -> Client {
    let mut client = Client::connect_as(node, app);
    assert_eq!(client.sign_in("", "", true), [0, 0]);
    for request in ["get", "update"] {
        for answer in ["accepted", "rejected"] {
            assert_eq!(client.subscribe(&format!("$aws/things/lamp-7/shadow/{request}/{answer}")), 1);
        }
    }
    client
}

fn shadow_request(client: &mut Client, request: &str, body: &Value) -> Value {
    client.publish(&format!("$aws/things/lamp-7/shadow/{request}"), body.to_string());
    client.receive_publish().1
}

#[test]
fn versions_after_a_restore_are_higher_and_fit_in_32_bits() {
    let (dir, file) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    let (first, second) = (dir.path().join("first"), dir.path().join("second"));
    let [lamp, app] = ["lamp", "app"].map(|name| Certificate::new(dir.path(), name));
    let node = Node::start(&first);
    node.register_x509("lamp-7", &lamp);
    node.grant_thing_access("lamp-7", &app, false);
    node.desire("lamp-7", json!({ "level": 1 }));
    back_up(&node.twind, file.path());
    for level in 2..10 {
        let reported = json!({ "state": { "desired": { "level": level }, "reported": { "level": level } } });
        shadow_request(&mut client(&node, &app), "update", &reported);
    }
    let lost = versions(&node, &lamp, &app);
    node.twind.kill();
    restore(file.path(), &second, &[]).unwrap();
    let node = Node::start_at(&second, unused_host(), &[]);
    let after = versions(&node, &lamp, &app);
    let fits = |version: &u64| i32::try_from(*version).is_ok();
    assert!(after.iter().zip(&lost).all(|(after, lost)| after > lost && fits(after)), "{lost:?} {after:?}");

    // A version read after the restore satisfies a precondition, and a version read before the restore does not.
    let mut client = client(&node, &app);
    let update = |version: u64| json!({ "state": { "reported": { "on": version } }, "version": version });
    assert_eq!(shadow_request(&mut client, "update", &update(lost[2]))["code"], 409);
    assert_eq!(shadow_request(&mut client, "update", &update(after[2]))["version"], after[2] + 1);
    let mut device = Client::connect_as(&node, &lamp);
    assert_eq!(device.sign_in_as("lamp-7", "hub/lamp-7/?api-version=2021-04-12", "", true), [0, 0]);
    device.subscribe("$iothub/twin/PATCH/properties/desired/#");
    let (topic, patch, _) = device.receive_publish();
    assert_eq!((&patch["level"], &patch["$version"]), (&json!(1), &json!(after[0])));
    assert!(topic.ends_with(&format!("$version={}", after[0])), "{topic}");
}

/// Takes a backup in which the label has applied the price 1.99, sets the price 2.49, and restores the backup.
fn lose_a_price(node: Node, id: &str, folder: &Path) -> Node {
    let (file, restored) = (folder.join("backup"), folder.join("restored"));
    back_up(&node.twind, &file);
    node.desire(id, json!({ "price": 2.49 }));
    node.twind.kill();

    restore(&file, &restored, &[]).unwrap();
    Node::start_at(&restored, unused_host(), &[])
}

fn price_state(node: &Node, id: &str) -> Value {
    node.twin(id)["convergence"]["/price"]["state"].clone()
}

#[test]
fn an_azure_device_that_reboots_without_state_gets_all_but_its_price_until_the_release() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(&folder.path().join("data"));
    let key = node.register("label");
    node.desire("label", json!({ "price": 1.99, "font": 2 }));
    let Some(mut device) = Device::start(&node, "label", &key) else { return };
    device.do_(json!(["patch", { "price": 1.99 }]));
    drop(device);
    let node = lose_a_price(node, "label", folder.path());

    let boot = || {
        let mut device = Device::start(&node, "label", &key).unwrap();
        device.do_(json!(["listen"]));
        let desired = device.get()["desired"].clone();
        assert_eq!((&desired["font"], desired.get("price")), (&json!(2), None));
        device
    };
    assert_eq!(boot().next_event("desired").get("price"), None);
    let mut device = boot();
    assert_eq!(price_state(&node, "label"), "pending");

    node.twind.expect(204, "POST", "twins/label/release", None);
    while device.next_event("desired")["price"] != 1.99 {}
    assert_ne!(price_state(&node, "label"), "applied", "the backup's report confirms nothing");
}

#[test]
fn an_aws_device_gets_no_price_until_it_is_written_again_even_with_the_backups_value() {
    let folder = tempfile::tempdir().unwrap();
    let (node, certificate) = aws::node(&folder);
    let Some(mut client) = aws::connected(&node, "lamp-8", &certificate) else { return };
    let state = json!({ "desired": { "price": 1.99, "font": 2 }, "reported": { "price": 1.99, "font": 2 } });
    client.do_(json!(["update", "lamp-8", state]));
    drop(client);
    let node = lose_a_price(node, "lamp-8", folder.path());

    let mut client = aws::connected(&node, "lamp-8", &certificate).unwrap();
    client.do_(json!(["listen", "lamp-8"]));
    client.do_(json!(["update", "lamp-8", { "reported": { "price": 2.49 } }]));
    let shadow = client.do_(json!(["get", "lamp-8"]));
    assert_eq!((&shadow["state"]["desired"], shadow["state"].get("delta")), (&json!({ "font": 2 }), None));
    assert_eq!(price_state(&node, "lamp-8"), "pending");

    node.desire("lamp-8", json!({ "price": 1.99 }));
    assert_eq!(client.next_event("delta")["state"], json!({ "price": 1.99 }));
}
