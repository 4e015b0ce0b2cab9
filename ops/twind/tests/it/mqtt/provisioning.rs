//! Tests of Azure's provisioning service and of group credentials.

use std::process::Command;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::{Value, json};
use twin_client::{ApiPath, Method, Request};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options};
use twin_node_harness::Process;
use twin_testkit::blocking::wait_for;

use super::azure_by_hand::token;
use super::certificate::{Authority, Certificate};
use super::client::Client;
use super::sdk::{node_js_with, python_with};
use super::standby::two;
use super::{Node, name_of, unused_host};
use crate::cluster::three::twinctl;
use crate::raw_gateway::{credentials, quic_addr};
use crate::restored::{back_up, restore};

const GROUP_KEY: [u8; 64] = [7; 64];

/// A device's key, as Azure's documentation derives it from a group key.
fn derived_key(id: &str) -> String {
    STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &GROUP_KEY), id.as_bytes()))
}

fn put(node: &Node, path: &str, body: Value) -> u16 {
    node.twind.request("PUT", path, Some(body)).0
}

fn put_group_key(node: &Node, ids: &str, sites: &[&str]) -> u16 {
    put(node, "group-credentials/keys", json!({ "ids": ids, "sites": sites, "key": STANDARD.encode(GROUP_KEY) }))
}

fn add_twin(node: &Node, id: &str, site: &str) {
    put(node, &format!("sites/{site}"), json!({}));
    assert_eq!(put(node, &format!("twins/{id}"), json!({ "site": site })), 201);
}

/// Connects to the provisioning service, and returns the CONNACK's code.
fn connect_dps(client: &mut Client, id: &str, key: Option<&str>) -> u8 {
    let password = key.map_or_default(|key| token(key, &format!("0ne0/registrations/{id}"), 4_000_000_000));
    client.sign_in_as(id, &format!("0ne0/registrations/{id}/api-version=2019-03-31"), &password, true)[1]
}

fn is_admitted_by_key(node: &Node, id: &str) -> bool {
    connect_dps(&mut Client::connect(node), id, Some(&derived_key(id))) == 0
}

/// Runs an SDK from a device's first boot to its first report, once each with a group key, a certificate from a group
/// CA, and an individual key. `hub_of` turns the node's address into the hub that the device is given.
fn first_boots(sdk: impl Fn() -> Option<Command>, script: &str, hub_of: fn(&str) -> String) {
    let dir = tempfile::tempdir().unwrap();
    if sdk().is_none() {
        return;
    }
    let host = unused_host();
    let hub = hub_of(&host);
    let node = Node::start_at(&dir.path().join("data"), host, &["--tls-name", &hub]);
    let authority = Authority::new("factory");
    std::fs::write(dir.path().join("ca.pem"), &authority.pem).unwrap();
    std::fs::write(dir.path().join("group.key"), STANDARD.encode(GROUP_KEY) + "\r\n").unwrap();
    for (name, flag, file) in [("keys", "--key-file", "group.key"), ("factory", "--group-ca", "ca.pem")] {
        let file = dir.path().join(file);
        let shown = twinctl(
            dir.path(),
            &node.twind,
            &["azure", "group", "put", name, "--ids", "fridge-*", flag, file.to_str().unwrap()],
        );
        assert!(shown.contains("fridge-*"), "{shown}");
    }
    add_twin(&node, "fridge-1", "store-1");
    add_twin(&node, "fridge-2", "store-2");
    let boot = |id: &str, secret: &[&str]| {
        let mut command = sdk().unwrap();
        command.arg(format!("{}/tests/it/mqtt/{script}", env!("CARGO_MANIFEST_DIR"))).arg(&hub).arg(node.ca_file());
        // The provisioning client for Node.js has no option for a CA certificate, so pass it through the environment.
        command.env("NODE_EXTRA_CA_CERTS", node.ca_file());
        let output = command.arg(id).args(secret).output().unwrap();
        assert!(output.status.success(), "{id}: {}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(node.reported(id)["hub"], hub, "{id}");
    };
    boot("fridge-1", &[&derived_key("fridge-1")]);
    let certificate = authority.issue(dir.path(), "fridge-2", |_| ());
    boot("fridge-2", &[certificate.file.to_str().unwrap(), certificate.key_file.to_str().unwrap()]);
    boot("lamp-7", &[&node.register("lamp-7")]);
}

#[test]
fn the_python_sdk_provisions_and_reports() {
    first_boots(|| python_with("azure.iot.device").map(Command::new), "azure_first_boot.py", str::to_owned);
}

#[test]
fn the_nodejs_sdk_provisions_and_reports() {
    first_boots(|| node_js_with("azure-iot-provisioning-device-mqtt"), "azure_first_boot.js", name_of);
}

#[test]
fn adafruits_library_provisions_reports_and_answers_a_method() {
    let Some(python) = python_with("adafruit_azureiot") else { return };
    let node = Node::temporary();
    let key = node.register("lamp-7");
    node.desire("lamp-7", json!({ "brightness": 80 }));

    let mut command = Command::new(python);
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/mqtt/azure_adafruit.py"));
    let mut device = Process::start(command.arg(&node.host).arg(node.ca_file()).args(["lamp-7", &key]));
    let has_reported = || {
        assert_eq!(device.try_wait().unwrap(), None);
        node.reported("lamp-7")["brightness"] == 80
    };
    wait_for("the device reports its desired value", has_reported, |has_reported| *has_reported);

    let (status, outcome) = node.twind.request("POST", "twins/lamp-7/methods/blink", Some(json!({ "payload": {} })));
    assert_eq!((status, &outcome["payload"]), (200, &json!({ "Value": "blink" })), "{outcome}");
}

#[test]
fn a_registration_gets_202_and_a_poll_on_the_devices_only_connection_gets_the_hub() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    let started = Instant::now();
    let mut first = Client::connect(&node);
    assert_eq!(connect_dps(&mut first, "lamp-7", Some(&key)), 0);
    first.publish("$dps/registrations/PUT/iotdps-register/?rid=1", r#"{registrationId:"lamp-7"}"#);
    let (topic, operation, _) = first.receive_publish();
    assert_eq!(
        (&*topic, &operation["status"]),
        ("$dps/registrations/res/202/?$rid=&retry-after=1", &json!("assigning"))
    );

    let mut second = Client::connect(&node);
    assert_eq!(connect_dps(&mut second, "lamp-7", Some(&key)), 0);
    assert_eq!(first.read(), None);
    assert!(started.elapsed() < Duration::from_secs(30), "the first connection was closed only by its timeout");

    let id = operation["operationId"].as_str().unwrap();
    second.publish(&format!("$dps/registrations/GET/iotdps-get-operationstatus/?$rid=2&operationId={id}"), "");
    let (topic, assigned, _) = second.receive_publish();
    assert_eq!(topic, "$dps/registrations/res/200/?$rid=2");
    assert_eq!(assigned["registrationState"]["assignedHub"], node.host);
}

#[test]
fn provisioning_neither_displaces_the_device_nor_shares_its_tokens() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    let mut device = Client::signed_in(&node, "lamp-7", &key, true);
    let mut client = Client::connect(&node);
    assert_eq!(connect_dps(&mut client, "lamp-7", Some(&key)), 0);
    assert_eq!((client.subscribe("$dps/registrations/res/#"), client.subscribe("$iothub/twin/res/#")), (1, 128));
    client.publish("$dps/registrations/PUT/iotdps-register/?$rid=7", r#"{"registrationId":"other"}"#);
    assert_eq!(client.receive_publish().0, "$dps/registrations/res/400/?$rid=7");
    client.publish_qos0("$iothub/twin/PATCH/properties/reported/?$rid=1", r#"{"t":1}"#);
    assert_eq!(client.read(), None);
    device.publish("twins/lamp-7/reported", r#"{"t":21}"#);
    let registration = token(&key, "0ne0/registrations/lamp-7", 4_000_000_000);
    assert_eq!(Client::connect(&node).sign_in_as("lamp-7", "hub/lamp-7/?api-version=1", &registration, true)[1], 5);
    node.twind.expect(204, "DELETE", "twins/lamp-7", None);
    assert_eq!(connect_dps(&mut Client::connect(&node), "lamp-7", Some(&key)), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_key_admits_only_its_own_registered_and_unclaimed_devices() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let options = Options::new(
        quic_addr(&node.twind).to_string(),
        credentials(&node.twind, "s", "g"),
        dir.path().join("gateway"),
    );
    let gateway = Gateway::open(options).unwrap();
    gateway.report(&TwinId::new("f-served").unwrap(), &json!({ "n": 1 })).await.unwrap().acked().await.unwrap();
    for (id, site) in [("f-1", "s"), ("f-disabled", "s"), ("f-own", "s"), ("lamp", "s"), ("f-elsewhere", "other")] {
        add_twin(&node, id, site);
    }
    let own = Certificate::new(dir.path(), "f-own");
    for body in [json!({ "id": "f-disabled", "status": "disabled" }), json!({ "id": "f-own", "certificate": own.pem })]
    {
        node.twind.expect(200, "POST", "sites/s/mqtt-devices", Some(body));
    }
    assert_eq!(put_group_key(&node, "f-*", &["s"]), 201);
    assert!(is_admitted_by_key(&node, "f-1"));
    for id in ["f-unknown", "f-disabled", "f-own", "f-served", "lamp", "f-elsewhere"] {
        assert!(!is_admitted_by_key(&node, id), "{id}");
    }
    assert_eq!(put_group_key(&node, "*@{site}", &[]), 422);
    assert_eq!(put_group_key(&node, "*", &[]), 200);
    add_twin(&node, "box@s", "s");
    assert!(is_admitted_by_key(&node, "f-elsewhere") && !is_admitted_by_key(&node, "box@s"));
    node.twind.expect(204, "DELETE", "sites/other/gateways/mqtt", None);
    assert!(!is_admitted_by_key(&node, "f-elsewhere"), "deleting the gateway locks the site's devices out");
    let mut connected = Client::signed_in(&node, "f-1", &derived_key("f-1"), true);
    node.twind.expect(204, "DELETE", "group-credentials/keys", None);
    assert_eq!(connected.read(), None);
    assert!(!is_admitted_by_key(&node, "f-1"));
    gateway.shutdown().await;
}

#[test]
fn a_ca_admits_only_a_valid_client_certificate_for_the_id_also_through_a_standby() {
    let dir = tempfile::tempdir().unwrap();
    let (active, standby) = two(&dir);
    let authority = Authority::new("factory");
    for id in ["f-1", "f-2"] {
        add_twin(&active, id, "s");
    }
    assert_eq!(put(&active, "group-credentials/factory", json!({ "ids": "f-*", "ca": authority.pem })), 201);
    let connect = |id, certificate: &Certificate| connect_dps(&mut Client::connect_as(&standby, certificate), id, None);
    let valid = authority.issue(dir.path(), "f-1", |_| ());
    wait_for("the standby has the CA", || connect("f-1", &valid), |code| *code == 0);
    assert_eq!(connect("f-2", &valid), 5, "another device's certificate");
    let expired = authority.issue(dir.path(), "f-1", |params| params.not_after = rcgen::date_time_ymd(2020, 1, 1));
    let of_server = authority.issue(dir.path(), "f-1", |params| {
        params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
    });
    let of_impostor = Authority::new("factory").issue(dir.path(), "f-1", |_| ());
    for certificate in [expired, of_server, of_impostor, Certificate::new(dir.path(), "f-1")] {
        assert_eq!(connect("f-1", &certificate), 5);
    }
}

#[test]
fn group_credentials_are_bounded_and_survive_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("first"));
    add_twin(&node, "f-1", "s");
    assert_eq!(put_group_key(&node, "f-*", &[]), 201);
    let authority = Authority::new("factory");
    let put_authority =
        |number| put(&node, &format!("group-credentials/ca-{number}"), json!({ "ids": "*", "ca": authority.pem }));
    assert_eq!([1, 2, 3, 4, 5, 6, 7, 8, 7].map(put_authority), [201, 201, 201, 201, 201, 201, 201, 422, 200]);
    for refused in [
        json!({ "ids": "*" }),
        json!({ "ids": "*", "key": "AAAA" }),
        json!({ "ids": "*", "ca": authority.issue(dir.path(), "f-1", |_| ()).pem }),
        json!({ "ids": "*", "ca": authority.pem, "sites": ["mistyped"] }),
        json!({ "ids": "*", "ca": authority.pem.repeat(2) }),
    ] {
        assert_eq!(put(&node, "group-credentials/keys", refused), 422);
    }
    let listed = node.twind.request("GET", "group-credentials", None).1.to_string();
    assert!(listed.contains("factory") && !listed.contains(&STANDARD.encode(GROUP_KEY)), "{listed}");
    let has_key = |keys: &str| {
        let path = Request::new(Method::POST, ApiPath::new("backup").query("keys", keys));
        let backup = node.twind.client().send(&path).unwrap().body;
        backup.windows(GROUP_KEY.len()).any(|window| window == GROUP_KEY)
    };
    assert_eq!((has_key("true"), has_key("false")), (true, false));
    let file = tempfile::NamedTempFile::new().unwrap();
    back_up(&node.twind, file.path());
    node.twind.kill();
    let second = dir.path().join("second");
    restore(file.path(), &second, &[]).unwrap();
    assert!(is_admitted_by_key(&Node::start(&second), "f-1"));
}
