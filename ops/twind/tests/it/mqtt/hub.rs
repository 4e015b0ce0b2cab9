//! Tests Azure's service SDKs `azure-iot-hub` and `azure-iothub`, which run unmodified in child processes.

use std::io::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use twin_node_harness::Process;
use twin_node_harness::http::Request;
use twin_testkit::blocking::wait_for;

use super::certificate::Certificate;
use super::client::{Client, tls, trusting};
use super::sdk::{Device, node_js_with, python_with};
use super::{Node, unused_host};
use crate::cluster::three::{answer, free_udp};
use crate::process::twind;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/mqtt/azure_hub.py");
const NODE_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/mqtt/azure_hub.js");

/// Starts a node that serves Azure's service API on port 443.
pub fn node(dir: &Path) -> Node {
    node_with(dir, &[])
}

fn node_with(dir: &Path, more: &[&str]) -> Node {
    let host = unused_host();
    let https = format!("{host}:443");
    Node::start_at(dir, host, &[&["--mqtt-https", &https], more].concat())
}

/// Creates an Azure access policy, and returns its key.
pub fn policy(node: &Node, name: &str, more: Value) -> String {
    let mut body = json!({ "name": name, "azureSite": "default" });
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let make = || {
        let made = node.twind.request("POST", "tokens", Some(body.clone()));
        if matches!(made.0, 503 | 504) {
            // During an election the policy may have been created although its key was never returned. Delete it before
            // retrying.
            answer(&node.twind, "DELETE", &format!("tokens/{name}"), None);
        }
        made
    };
    let (status, made) = wait_for("an active node answers", make, |(status, _)| !matches!(status, 503 | 504));
    assert_eq!(status, 201, "{made}");
    made["token"].as_str().unwrap().to_owned()
}

/// A refused request: its status, error name and message.
#[derive(Debug, PartialEq)]
pub struct Refused {
    pub status: u64,
    pub name: String,
    pub message: String,
}

pub struct BackOffice {
    process: Process,
    input: ChildStdin,
}

impl BackOffice {
    /// Starts a back office that uses the Python SDK. Returns `None` if the SDK is not installed.
    pub fn start(node: &Node, policy: &str, key: &str) -> Option<Self> {
        let mut command = Command::new(python_with("azure.iot.hub")?);
        command.arg(SCRIPT).env("REQUESTS_CA_BUNDLE", node.ca_file());
        Some(Self::run(command, node, policy, key))
    }

    /// Starts a back office that uses the SDK for Node.js.
    pub fn start_node(node: &Node, policy: &str, key: &str) -> Option<Self> {
        let mut command = node_js_with("azure-iothub")?;
        command.arg(NODE_SCRIPT).env("NODE_EXTRA_CA_CERTS", node.ca_file());
        Some(Self::run(command, node, policy, key))
    }

    fn run(mut command: Command, node: &Node, policy: &str, key: &str) -> Self {
        let connection = format!("HostName={};SharedAccessKeyName={policy};SharedAccessKey={key}", node.host);
        let mut process = Process::start(command.arg(connection).stdin(Stdio::piped()));
        Self { input: process.stdin.take().unwrap(), process }
    }

    pub fn try_do(&mut self, command: Value) -> Result<Value, Refused> {
        writeln!(self.input, "{command}").unwrap();
        let line = self.process.line();
        let answer: Value = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{command}: {error}: {line:?}"));
        let text = |name: &str| answer[name].as_str().unwrap_or_default().to_owned();
        match answer["failed"].as_u64() {
            None => Ok(answer["done"].clone()),
            Some(status) => Err(Refused { status, name: text("name"), message: text("message") }),
        }
    }

    pub fn do_(&mut self, command: Value) -> Value {
        self.try_do(command.clone()).unwrap_or_else(|error| panic!("{command}: {error:?}"))
    }

    /// Runs a command that must be refused. Returns the status and the error's name, which for some errors begins with
    /// a numeric code.
    fn refused(&mut self, command: Value) -> (u64, String) {
        match self.try_do(command.clone()) {
            Err(refused) => {
                assert!(!refused.message.is_empty());
                (refused.status, refused.name)
            }
            Ok(done) => panic!("{command}: {done}"),
        }
    }
}

fn error(status: u64, name: &str) -> (u64, String) {
    (status, name.to_owned())
}

#[test]
fn service_sdk_registers_updates_and_calls_a_device() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let key = policy(&node, "back-office", json!({ "scope": "operate" }));
    let Some(mut office) = BackOffice::start(&node, "back-office", &key) else { return };
    let made = office.do_(json!(["create", "lamp-7"]));
    let device_key = made["authentication"]["symmetric_key"]["primary_key"].as_str().unwrap().to_owned();
    assert_eq!((&made["device_id"], &made["status"]), (&json!("lamp-7"), &json!("enabled")));
    assert_eq!(node.twin("lamp-7")["site"], "default");
    assert_eq!(office.refused(json!(["create", "lamp-7"])), error(409, "DeviceAlreadyExists"));
    assert_eq!(office.refused(json!(["call", "lamp-7", "reboot"])), error(404, "404103 DeviceNotOnline"));

    let Some(mut device) = Device::start(&node, "lamp-7", &device_key) else { return };
    device.do_(json!(["listen"]));
    device.do_(json!(["patch", { "t": 21.5 }]));
    let changed = office.do_(json!(["update", "lamp-7", { "hall": "north" }, { "price": 3, "old": 1 }]));
    assert_eq!((&changed["tags"]["hall"], &changed["properties"]["desired"]["price"]), (&json!("north"), &json!(3)));
    while device.next_event("desired")["price"] != 3 {}
    let twin = office.do_(json!(["get", "lamp-7"]));
    assert_eq!((&twin["connection_state"], &twin["properties"]["reported"]["t"]), (&json!("Connected"), &json!(21.5)));
    assert_eq!((&twin["status"], &twin["authentication_type"]), (&json!("enabled"), &json!("sas")), "{twin}");
    assert!(twin["properties"]["desired"]["$version"].is_u64(), "{twin}");
    assert!(twin["properties"]["desired"]["$metadata"]["price"]["$lastUpdated"].is_string(), "{twin}");

    // The twin's current etag, and a stale one.
    let (etag, before) = (twin["etag"].clone(), json!("1-0-0"));
    assert_eq!(
        office.refused(json!(["update", "lamp-7", {}, { "price": 9 }, before])),
        error(412, "PreconditionFailed")
    );
    let replaced = office.do_(json!(["replace", "lamp-7", { "hall": "south" }, { "price": 4 }, etag]));
    assert_eq!(
        (replaced["properties"]["desired"].get("old"), &replaced["status"]),
        (None, &json!("enabled")),
        "{replaced}"
    );
    while device.next_event("desired")["price"] != 4 {}

    device.do_(json!(["take_calls"]));
    let answer = office.do_(json!(["call", "lamp-7", "reboot", { "x": 1 }]));
    assert_eq!(answer, json!({ "status": 201, "payload": { "did": "reboot", "with": { "x": 1 } } }));

    let shown = office.do_(json!(["get_device", "lamp-7"]));
    assert_eq!(shown["authentication"]["symmetric_key"]["primary_key"], *device_key);
    // The device's original etag still matches, because it is independent of the twin's etag.
    office.do_(json!(["delete_device", "lamp-7", made["etag"]]));
    for gone in [json!(["get", "lamp-7"]), json!(["get_device", "lamp-7"]), json!(["delete_device", "lamp-7"])] {
        assert_eq!(office.refused(gone), error(404, "DeviceNotFound"));
    }
    for of_none in ["update", "replace"] {
        assert_eq!(office.refused(json!([of_none, "lamp-7", {}, {}])), error(404, "DeviceNotFound"));
    }
    let (_, audit) = node.twind.request("GET", "audit", None);
    let told = |what: &str| {
        let entries = audit["entries"].as_array().unwrap();
        entries.iter().any(|entry| entry["what"] == what && entry["who"] == "back-office")
    };
    assert!(told("PUT /devices/{id}") && told("PATCH /twins/{id}") && told("POST /twins/{id}/methods"), "{audit}");
}

#[test]
fn call_honours_connect_and_response_timeouts() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let (key, device_key) = (policy(&node, "office", json!({ "scope": "steer" })), node.register("lamp-7"));
    let Some(mut office) = BackOffice::start(&node, "office", &key) else { return };
    let begun = Instant::now();
    assert_eq!(office.refused(json!(["call", "lamp-7", "m", null, 5, 1])), error(404, "404103 DeviceNotOnline"));
    assert!(begun.elapsed() >= Duration::from_secs(1), "the call did not wait for the device to connect");
    let Some(mut device) = Device::start(&node, "lamp-7", &device_key) else { return };
    let mut other = BackOffice::start(&node, "office", &key).unwrap();
    let calling = std::thread::spawn(move || (office.do_(json!(["call", "lamp-7", "m", null, 60, 120])), office));
    // Without a connect timeout the call fails at once, even with the longest response timeout that Azure allows.
    for longest in [Value::Null, json!(3600)] {
        let refused = other.refused(json!(["call", "lamp-7", "m", null, longest]));
        assert_eq!((refused, calling.is_finished()), (error(404, "404103 DeviceNotOnline"), false));
    }
    assert_eq!(other.refused(json!(["call", "lamp-7", "m", null, 3601])), error(400, "ArgumentInvalid"));
    device.do_(json!(["take_calls"]));
    let (answer, mut office) = calling.join().unwrap();
    assert_eq!(answer["status"], 201, "{answer}");
    device.freeze();
    let begun = Instant::now();
    assert_eq!(office.refused(json!(["call", "lamp-7", "m", null, 2])), error(504, "504101 GatewayTimeout"));
    assert!(begun.elapsed() >= Duration::from_secs(2), "the call ended before the requested timeout");
}

#[test]
fn delivered_call_frees_its_waiting_slot() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = (node(&dir.path().join("data")), Certificate::new(dir.path(), "lamp-7"));
    let key = policy(&node, "office", json!({ "scope": "steer" }));
    node.register_x509("lamp-7", &certificate);
    let Some(mut office) = BackOffice::start(&node, "office", &key) else { return };
    let waiting = || node.twind.metric("twinmesh_changes_waiting");
    let calling = std::thread::spawn(move || office.do_(json!(["call", "lamp-7", "m", { "x": 1 }, 300, 300])));
    wait_for("the call waits for the device", waiting, |waiting| *waiting == 1);
    let mut lamp = Client::connect_as(&node, &certificate);
    assert_eq!(lamp.sign_in_as("lamp-7", "hub/lamp-7/?api-version=2021-04-12", "", true), [0, 0]);
    lamp.subscribe("$iothub/methods/POST/#");
    let (topic, payload, _) = lamp.receive_publish();
    assert_eq!(payload, json!({ "x": 1 }));
    wait_for("the delivered call frees its waiting slot", waiting, |waiting| *waiting == 0);
    assert!(!calling.is_finished());
    lamp.publish(&format!("$iothub/methods/res/200/?$rid={}", topic.split_once("/?$rid=").unwrap().1), "1");
    assert_eq!(calling.join().unwrap()["status"], 200);
}

#[test]
fn invalid_or_insufficient_policy_is_refused_and_audited() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let (reads, steers) =
        (policy(&node, "reads", json!({ "scope": "read" })), policy(&node, "steers", json!({ "scope": "steer" })));
    let ends = policy(&node, "ends", json!({ "scope": "read", "expiresInSeconds": 1 }));
    let device_key = node.register("lamp-7");
    let unauthorized = error(401, "IotHubUnauthorized");
    let Some(mut office) = BackOffice::start(&node, "reads", &reads) else { return };
    office.do_(json!(["get", "lamp-7"]));
    assert_eq!(office.refused(json!(["update", "lamp-7", {}, { "a": 1 }])), unauthorized);
    let mut office = BackOffice::start(&node, "steers", &steers).unwrap();
    office.do_(json!(["update", "lamp-7", {}, { "a": 1 }]));
    assert_eq!(office.refused(json!(["create", "lamp-8"])), unauthorized);
    assert_eq!(office.refused(json!(["delete_device", "lamp-7"])), unauthorized);
    let shown = office.do_(json!(["get_device", "lamp-7"]));
    assert!(
        !shown.to_string().contains(&device_key),
        "a policy that cannot register devices must not see keys: {shown}"
    );
    node.twind.expect(204, "DELETE", "tokens/steers", None);
    let after_its_end = Instant::now() + Duration::from_secs(1);
    std::thread::sleep(after_its_end.saturating_duration_since(Instant::now()));
    // A revoked policy, an expired one, another policy's key, the name of a bearer token, and an unknown name.
    for (name, key) in [("steers", &steers), ("ends", &ends), ("reads", &steers), ("admin", &reads), ("nobody", &reads)]
    {
        let mut office = BackOffice::start(&node, name, key).unwrap();
        assert_eq!(office.refused(json!(["get", "lamp-7"])), unauthorized, "{name}");
    }
    for told in ["scope-refused", "token-refused", "token-expired", "does not exist, or the token is signed"] {
        node.wait_for_audit(told);
    }
}

/// Sends a request to port 443, and returns status and body.
pub fn send(node: &Node, request: Request) -> (u16, Value) {
    let stream = tls(Ipv4Addr::LOCALHOST, node, trusting(node), (443, "http/1.1"));
    let response = request.open(stream).unwrap().finish_partial();
    (response.status, response.json())
}

/// Sends a raw GET with `token` in the `Authorization` header, and returns the response's status and body.
fn ask(node: &Node, target: &str, token: &str) -> (u16, Value) {
    send(node, Request::to_host("x", format!("GET {target}")).header("Authorization", token))
}

#[test]
fn https_port_serves_mqtt_and_azure_routes_but_not_the_rest_api() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let (key, device_key) = (policy(&node, "office", json!({ "scope": "operate" })), node.register("lamp-7"));
    assert_eq!(Client::connect_at_https(&node).sign_in("lamp-7", &device_key, true), [0, 0]);
    let admin = format!("Bearer {}", node.twind.token);
    for target in ["/api/v1/twins/lamp-7", "/twins/lamp-7", "/metrics", "/openapi.json"] {
        assert_eq!(ask(&node, target, &admin).0, 401, "{target}");
    }
    let Some(mut office) = BackOffice::start(&node, "office", &key) else { return };
    let mut token = |host: &str| office.do_(json!(["sign", host, key, "office"])).as_str().unwrap().to_owned();
    let (ours, other) = (token(&node.host), token("hub.azure-devices.net"));
    assert_eq!(ask(&node, "/twins/lamp-7?api-version=2099-01-01", &ours).0, 200);
    assert_eq!(ask(&node, "/twins/lamp-7", &other).0, 401, "the token is for another host");
    for target in ["/api/v1/twins/lamp-7", "/metrics", "/statistics/devices"] {
        assert_eq!(ask(&node, target, &ours).0, 404, "{target}");
    }
    assert_eq!(ask(&node, "/twins/lamp-7?top=1", &ours).0, 400);
}

#[test]
fn startup_error_names_the_port_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let any = "127.0.0.1:0";
    let other = TcpListener::bind(any).unwrap();
    let taken = other.local_addr().unwrap().to_string();
    let data_dir = dir.path().to_str().unwrap();
    let ports = ["--http", any, "--quic", any, "--mqtt", any, "--mqtt-https", &taken];
    let ended = twind(&[&["serve", "--data-dir", data_dir], &ports[..]].concat()).output().unwrap();
    let told = String::from_utf8(ended.stderr).unwrap();
    assert!(!ended.status.success() && told.contains(&taken) && told.contains("--mqtt-https"), "{told}");
}

#[test]
fn a_standby_serves_back_offices_through_the_active_node() {
    let dir = tempfile::tempdir().unwrap();
    let (at, own, file) = (free_udp().to_string(), free_udp().to_string(), dir.path().join("n2.token"));
    let active = node_with(&dir.path().join("n1"), &["--node-name", "n1", "--peer", &at]);
    let key = policy(&active, "office", json!({ "scope": "operate" }));
    let (status, made) = active.twind.request("POST", "nodes:invite", Some(json!({})));
    assert_eq!(status, 201, "{made}");
    std::fs::write(&file, made["token"].as_str().unwrap()).unwrap();
    let join = ["--join", &at, "--join-token-file", file.to_str().unwrap()];
    let standby = node_with(&dir.path().join("n2"), &[&["--node-name", "n2", "--peer", &own], &join[..]].concat());
    let Some(mut office) = BackOffice::start(&standby, "office", &key) else { return };
    office.do_(json!(["create", "lamp-7"]));
    assert_eq!(office.do_(json!(["update", "lamp-7", {}, { "a": 1 }]))["properties"]["desired"]["a"], 1);
    assert_eq!(active.twin("lamp-7")["properties"]["desired"]["a"], 1);
    assert_eq!(office.refused(json!(["get", "lamp-8"])), error(404, "DeviceNotFound"));
    let token = office.do_(json!(["sign", standby.host, key, "office"]));
    let answer = ask(&standby, "/api/v1/twins/lamp-7", token.as_str().unwrap());
    assert_eq!(answer.0, 404, "{}", answer.1);
    active.twind.kill();
    // Send the request directly, because the SDK would retry for a long time.
    let read = || ask(&standby, "/twins/lamp-7", token.as_str().unwrap());
    let (_, body) = wait_for("the standby responds with 503", read, |(status, _)| *status == 503);
    assert!(body["Message"].as_str().unwrap().contains("ErrorCode:ServiceUnavailable;"), "{body}");
}

#[test]
fn queries_are_paged_and_unsupported_ones_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let key = policy(&node, "office", json!({ "scope": "read" }));
    for device in ["a", "b", "c"] {
        node.register(device);
    }
    let Some(mut office) = BackOffice::start(&node, "office", &key) else { return };
    let (mut seen, mut next) = (Vec::new(), Value::Null);
    loop {
        let page = office.do_(json!(["query", "select * from devices", 2, next]));
        let items = page["items"].as_array().unwrap();
        assert!(items.iter().all(|twin| twin["status"] == "enabled" && twin["authentication_type"] == "sas"), "{page}");
        seen.extend(items.iter().map(|twin| twin["device_id"].clone()));
        next = page["next"].clone();
        if next.is_null() {
            break;
        }
    }
    assert_eq!(seen, ["a", "b", "c"]);
    node.twind.expect(200, "PATCH", "twins/b", Some(json!({ "tags": { "hall": "north" } })));
    let ids = |office: &mut BackOffice, query: &str| {
        let page = office.do_(json!(["query", query, 5000]));
        let items = page["items"].as_array().unwrap();
        let ids: Vec<&str> = items.iter().filter_map(|twin| twin["device_id"].as_str()).collect();
        (page["type"].as_str().unwrap().to_owned(), ids.join(" "))
    };
    for (query, kind, found) in [
        ("SELECT * FROM devices WHERE tags.hall = 'north'", "Twin", "b"),
        ("select * from devices where capabilities.iotEdge = true", "Twin", ""),
        ("select * from devices where deviceId in ['a','c']", "Twin", "a c"),
        ("SELECT deviceId, deviceScope FROM devices WHERE NOT IS_DEFINED(tags.hall)", "Raw", "a c"),
        ("select * from devices.modules where devices.deviceId = 'a'", "Twin", ""),
        ("SELECT * FROM devices.jobs WHERE devices.jobs.jobId = 'j'", "DeviceJob", ""),
    ] {
        assert_eq!(ids(&mut office, query), (kind.to_owned(), found.to_owned()), "{query}");
    }
    for refused in ["SELECT * FROM devices WHERE array_contains(parentScopes, 'x')", "SELECT * FROM twins", ""] {
        assert_eq!(office.refused(json!(["query", refused])), error(400, "ArgumentInvalid"), "{refused}");
    }
}

#[test]
fn imported_keys_work_until_replaced_or_the_device_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let key = policy(&node, "office", json!({ "scope": "operate" }));
    let Some(mut office) = BackOffice::start(&node, "office", &key) else { return };
    let (first, second) = ("Zmlyc3Qga2V5IG9mIGEgaHVi", "c2Vjb25kIGtleSBvZiBhIGh1Yg==");
    let made = office.do_(json!(["create", "lamp-7", first]));
    assert_eq!(made["authentication"]["symmetric_key"]["primary_key"], first);
    assert_eq!(node.register("lamp-7"), first);
    let connects = |node: &Node, key: &str| {
        let mut device = Device::start(node, "lamp-7", key).unwrap();
        device.try_do(json!(["connect"])).map(drop)
    };
    let refused = Err("CredentialError".to_owned());
    assert_eq!((connects(&node, first), connects(&node, second)), (Ok(()), refused.clone()));
    // The device names the node as its `GatewayHostName`, and still signs its tokens for its former IoT Hub.
    let mut device = Device::start_behind(&node, "old.azure-devices.net", "lamp-7", first).unwrap();
    device.do_(json!(["patch", { "t": 1 }]));
    assert_eq!(node.reported("lamp-7")["t"], 1);
    drop(device);
    office.do_(json!(["update_device", "lamp-7", "*", second]));
    assert_eq!((connects(&node, first), connects(&node, second)), (refused.clone(), Ok(())));
    // A disabled device keeps its keys, and can connect again once it is enabled.
    office.do_(json!(["update_device", "lamp-7", "*", second, "disabled"]));
    assert_eq!(
        (connects(&node, second), &office.do_(json!(["get_device", "lamp-7"]))["status"]),
        (refused.clone(), &json!("disabled"))
    );
    office.do_(json!(["update_device", "lamp-7", "*", second]));
    assert_eq!(connects(&node, second), Ok(()));
    // Deleting the device deletes its keys.
    office.do_(json!(["delete_device", "lamp-7"]));
    let made = office.do_(json!(["create", "lamp-7"]));
    assert_ne!(made["authentication"]["symmetric_key"]["primary_key"], second);
    assert_eq!(connects(&node, second), refused);
}

#[test]
fn invalid_device_and_twin_writes_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let key = policy(&node, "office", json!({ "scope": "operate" }));
    let Some(mut office) = BackOffice::start(&node, "office", &key) else { return };
    let invalid = error(400, "ArgumentInvalid");
    for bad in [json!(["create", "a", "c2VjcmV0"]), json!(["create", "a b"])] {
        assert_eq!(office.refused(bad), invalid);
    }
    node.twind.expect(404, "GET", "twins/a", None);
    // A twin without MQTT credentials, such as one behind a gateway, gets a key when an update requests one.
    node.twind.expect(201, "PUT", "twins/old", Some(json!({})));
    let old = office.do_(json!(["get_device", "old"]));
    assert_eq!(old["authentication"]["type"], "none");
    let old = office.do_(json!(["update_device", "old", old["etag"], null]));
    assert!(old["authentication"]["symmetric_key"]["primary_key"].is_string(), "{old}");
    let made = office.do_(json!(["create", "a"]));
    let (etag, own) = (&made["etag"], &made["authentication"]["symmetric_key"]["primary_key"]);
    office.do_(json!(["update_device", "a", etag, own]));
    assert_eq!(office.refused(json!(["update_device", "a", etag, "c2VjcmV0"])), invalid);
    assert_eq!(office.refused(json!(["update_device", "a", "9", own])), error(412, "PreconditionFailed"));
    assert_eq!(office.refused(json!(["update", "a", {}, { "x": "y".repeat(9000) }])), invalid);
    let large = vec!["x".repeat(4000); 9];
    assert_eq!(office.refused(json!(["update", "a", {}, { "x": large }])), error(413, "MessageTooLarge"));
    assert_eq!(node.twin("a")["properties"]["desired"].get("x"), None);
}

#[test]
fn certificate_is_shown_and_accepted_until_keys_replace_it() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(&dir.path().join("data"));
    let key = policy(&node, "office", json!({ "scope": "operate" }));
    let Some(mut office) = BackOffice::start(&node, "office", &key) else { return };
    let certificate = Certificate::new(dir.path(), "lamp-7");
    node.register_x509("lamp-7", &certificate);
    let shown = office.do_(json!(["get_device", "lamp-7"]));
    let (kind, keys) = (&shown["authentication"]["type"], &shown["authentication"]["symmetric_key"]);
    assert_eq!((kind, keys.get("primary_key")), (&json!("selfSigned"), None), "{shown}");
    let signs_in = || Client::connect_as(&node, &certificate).sign_in("lamp-7", "", true)[1];
    assert_eq!(signs_in(), 0);
    let given = office.do_(json!(["update_device", "lamp-7", shown["etag"], null]));
    let own = given["authentication"]["symmetric_key"]["primary_key"].as_str().unwrap();
    assert_eq!((signs_in(), Client::connect(&node).sign_in("lamp-7", own, true)[1]), (5, 0));
    // Register a certificate by its thumbprint, as in IoT Hub.
    let made = office.do_(json!(["create_x509", "lamp-8", certificate.thumbprint()]));
    assert_eq!(made["authentication"]["x509_thumbprint"]["primary_thumbprint"], certificate.thumbprint());
    assert_eq!(Client::connect_as(&node, &certificate).sign_in("lamp-8", "", true), [0, 0]);
    let twin = office.do_(json!(["get", "lamp-8"]));
    assert_eq!(twin["authentication_type"], "selfSigned");
    assert_eq!(twin["x509_thumbprint"]["primary_thumbprint"], certificate.thumbprint());
}

#[test]
fn repeating_an_interrupted_registration_completes_it() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let key = policy(&node, "office", json!({ "scope": "operate" }));
    let Some(mut office) = BackOffice::start(&node, "office", &key) else { return };
    let (own, other) = ("Zmlyc3Qga2V5IG9mIGEgaHVi", "c2Vjb25kIGtleSBvZiBhIGh1Yg==");
    // Simulates an interrupted registration, which leaves the device registered but without its imported key.
    node.register("lamp-7");
    for _ in 0..2 {
        let made = office.do_(json!(["create", "lamp-7", own]));
        assert_eq!(made["authentication"]["symmetric_key"]["primary_key"], own);
    }
    assert_eq!(office.refused(json!(["create", "lamp-7", other])), error(409, "DeviceAlreadyExists"));
    assert_eq!(node.register("lamp-7"), own);
}

#[test]
fn device_and_aws_routes_are_refused_with_a_reason_before_authentication() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    for (path, name) in [
        ("/devices/lamp/messages/events", "select MQTT"),
        ("/devices/lamp/files", "file upload"),
        ("/things/lamp/shadow", "AWS"),
    ] {
        let (status, problem) = ask(&node, path, "SharedAccessSignature sr=x&sig=x&se=1");
        assert!(status == 404 && problem.to_string().contains(name), "{path}: {status} {problem}");
    }
}
