//! Tests importing devices from an IoT Hub's bulk export.

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::Node;
use super::certificate::Certificate;
use super::client::Client;
use super::sdk::Device;

const FIRST: &str = "Zmlyc3Qga2V5IG9mIGEgaHVi";
const SECOND: &str = "c2Vjb25kIGtleSBvZiBhIGh1Yg==";

/// A line of a hub's bulk export.
fn exported(id: &str, status: &str, authentication: &Value) -> Value {
    json!({
        "id": id, "eTag": "MTIz", "status": status, "authentication": authentication, "twinETag": "AAAAAAAAAAI=",
        "tags": { "hall": "north" },
        "properties": { "desired": { "pollSecs": 30, "$version": 4 }, "reported": { "fw": "1.0.3", "$version": 9 } },
        "capabilities": { "iotEdge": false },
    })
}

fn keys() -> Value {
    json!({ "type": "sas", "symmetricKey": { "primaryKey": FIRST, "secondaryKey": SECOND } })
}

fn sign_in(node: &Node, device: &str, password: &str) -> u8 {
    Client::connect(node).sign_in(device, password, true)[1]
}

#[test]
fn imported_credentials_work_and_locked_out_devices_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let [own, other] = ["valve-2", "other"].map(|name| Certificate::new(dir.path(), name));
    let x509 = json!({ "type": "selfSigned", "x509Thumbprint": { "primaryThumbprint": own.thumbprint() } });
    let results = node.import(
        &node.twind.token,
        &[
            exported("valve-1", "enabled", &keys()),
            exported("valve-2", "enabled", &x509),
            exported("valve-3", "disabled", &keys()),
            exported("valve-4", "enabled", &json!({ "type": "certificateAuthority" })),
            exported("valve-5", "enabled", &json!({ "type": "sas", "symmetricKey": { "primaryKey": "AAAA" } })),
            exported("valve-6", "enabled", &Value::Null),
        ],
    );
    assert!(results.iter().all(|result| result["status"] == 201), "{results:?}");
    assert_eq!(results[0]["ignored"], json!(["capabilities", "eTag", "twinETag", "reported"]));
    assert!(
        results[1..].iter().all(|result| result.get("ignored").is_none()),
        "ignored members are listed only once: {results:?}"
    );
    for (result, told) in
        results.iter().zip(["", "", "disabled", "certificateAuthority", "16 to 64 bytes", "does not contain"])
    {
        let why = result["lockedOut"].as_str().unwrap_or_default();
        assert!(why.contains(told) && why.is_empty() == told.is_empty(), "{result}");
    }
    let has_way_out =
        |result: &Value| result["lockedOut"].as_str().is_some_and(|why| why.contains("give the device a key"));
    assert!(results[3..].iter().all(has_way_out) && !has_way_out(&results[2]), "{results:?}");
    // The disabled device connects first, because the audit log records details only for the first refusal per source
    // and reason in each minute.
    assert_eq!(sign_in(&node, "valve-3", FIRST), 5);
    node.wait_for_audit("the device is disabled");
    assert_eq!((sign_in(&node, "valve-1", FIRST), sign_in(&node, "valve-1", SECOND)), (0, 0));
    let shows = |certificate: &Certificate| Client::connect_as(&node, certificate).sign_in("valve-2", "", true)[1];
    assert_eq!((shows(&own), shows(&other), sign_in(&node, "valve-5", "AAAA")), (0, 5, 5));
    // The disabled device's keys were imported too.
    let enabled = json!({ "id": "valve-3", "status": "enabled" });
    let (status, device) = node.twind.request("POST", "sites/default/mqtt-devices", Some(enabled));
    assert_eq!((status, &device["key"], &device["status"]), (200, &json!(FIRST), &json!("enabled")));
    assert_eq!(sign_in(&node, "valve-3", FIRST), 0);
    let audit = || node.twind.request("GET", "audit", None).1.to_string();
    wait_for("the import is in the audit log", audit, |audit| audit.contains("credentials of 3 devices"));
    if let Some(mut device) = Device::start(&node, "valve-1", FIRST) {
        device.do_(json!(["patch", { "fw": "1.0.4" }]));
        assert_eq!(node.reported("valve-1")["fw"], "1.0.4");
    }
}

#[test]
fn certificate_replaces_keys_and_an_import_does_not_restore_them() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let lamp = [exported("lamp-7", "enabled", &keys())];
    node.import(&node.twind.token, &lamp);
    assert_eq!(sign_in(&node, "lamp-7", FIRST), 0);
    let certificate = Certificate::new(dir.path(), "lamp-7");
    node.register_x509("lamp-7", &certificate);
    let result = node.import(&node.twind.token, &lamp).remove(0);
    assert_eq!((&result["status"], result.get("lockedOut")), (&json!(200), None));
    assert_eq!((sign_in(&node, "lamp-7", FIRST), sign_in(&node, "lamp-7", SECOND)), (5, 5));
    assert_eq!(Client::connect_as(&node, &certificate).sign_in("lamp-7", "", true), [0, 0]);
    // The response contains no key, because the device can now authenticate only with its certificate.
    let (_, device) = node.twind.request("POST", "sites/default/mqtt-devices", Some(json!({ "id": "lamp-7" })));
    assert!(device.get("key").is_none() && device["certificateSha256"].is_string(), "{device}");
}

#[test]
fn importing_keys_requires_the_operate_scope() {
    let node = Node::temporary();
    let made = node.twind.expect(201, "POST", "tokens", Some(json!({ "name": "steers", "scope": "steer" })));
    node.register("lamp-7");
    let result = node.import(made["token"].as_str().unwrap(), &[exported("lamp-7", "enabled", &keys())]).remove(0);
    assert_eq!(result["status"], 200);
    assert!(result["lockedOut"].as_str().unwrap().contains("operate"), "{result}");
    assert_eq!(sign_in(&node, "lamp-7", FIRST), 5);
}
