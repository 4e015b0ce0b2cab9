//! Devices that sign in with a certificate.

use serde_json::json;
use twin_testkit::blocking::wait_for;

use super::Node;
use super::certificate::Certificate;
use super::client::Client;
use super::sdk::Device;

fn refusals(node: &Node) -> String {
    node.twind.request("GET", "audit?kind=security", None).1.to_string()
}

#[test]
fn a_device_of_azures_sdk_signs_in_with_its_certificate_and_not_with_anothers() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let [lamp, other] = ["lamp-7", "lamp-8"].map(|name| Certificate::new(dir.path(), name));
    node.register_x509("lamp-7", &lamp);
    node.register_x509("lamp-8", &other);
    let Some(mut device) = Device::start_x509(&node, "lamp-7", &lamp) else { return };
    device.do_(json!(["patch", { "t": 21 }]));
    assert_eq!(node.reported("lamp-7")["t"], 21);
    let mut stranger = Device::start_x509(&node, "lamp-7", &other).unwrap();
    assert_eq!(stranger.try_do(json!(["connect"])), Err("CredentialError".to_owned()));
    wait_for("it is told", || refusals(&node), |audit| audit.contains("not registered for this device"));
}

#[test]
fn a_certificate_holds_until_it_ends_or_a_key_or_another_one_takes_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let lamp = Certificate::new(dir.path(), "lamp-7");
    node.register_x509("lamp-7", &lamp);
    let sign_in = |node: &Node, shown: &Certificate| Client::connect_as(node, shown).sign_in("lamp-7", "", true);
    assert_eq!(sign_in(&node, &lamp), [0, 0]);
    let ended = lamp.renewed(dir.path(), "ended", 2020);
    assert_eq!(sign_in(&node, &ended), [0, 5]);
    wait_for("it is told", || refusals(&node), |audit| audit.contains("certificate expired at 2020-01-01"));
    assert_eq!(Client::connect(&node).sign_in("lamp-7", "", true), [0, 5], "no certificate, no password");
    let register = |pem: &str| {
        let body = json!({ "id": "lamp-7", "certificate": pem });
        node.twind.request("POST", "sites/default/mqtt-devices", Some(body))
    };
    let (status, problem) = register(&ended.pem);
    assert_eq!((status, &problem["rule"]), (422, &json!("certificate-expired")), "{problem}");
    assert_eq!(register("no certificate").0, 422);
    // It is the key that counts, and it is kept.
    let node = node.kill_and_start();
    assert_eq!(sign_in(&node, &lamp.renewed(dir.path(), "renewed", 2040)), [0, 0]);
    let newer = Certificate::new(dir.path(), "newer");
    node.register_x509("lamp-7", &newer);
    assert_eq!((sign_in(&node, &lamp), sign_in(&node, &newer)), ([0, 5], [0, 0]));
    let derived = json!({ "id": "lamp-7", "derivedKey": true });
    assert_eq!(node.twind.request("POST", "sites/default/mqtt-devices", Some(derived)).0, 200);
    assert_eq!(sign_in(&node, &newer), [0, 5], "it signs in with its key");
}
