//! Tests that telemetry from each kind of device opens a rule's alarm and fills a series, and that a dead device is
//! shown as offline.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use twin_node_harness::http::Request;
use twin_testkit::blocking::wait_for;

use super::Node;
use super::certificate::Certificate;
use super::client::Client;
use super::sdk::Device;
use crate::restored::{back_up, restore};

fn watching(dir: &tempfile::TempDir, messages: &Value) -> Node {
    let node = Node::start(&dir.path().join("data"));
    for (path, body) in [
        ("rules/warm", json!({"when": "properties.reported.temperature > 8", "alarm": {}})),
        ("series/temperature", json!({"path": "properties.reported.temperature"})),
        ("templates/fridge", json!({"messages": messages})),
    ] {
        node.twind.expect(201, "PUT", path, Some(body));
    }
    node
}

fn fridges(dir: &tempfile::TempDir) -> Node {
    watching(dir, &json!({"reported": {"temperature": "/temperature"}}))
}

fn assert_warm(node: &Node, id: &str) {
    let alarms = node.twind.request("GET", "alarms?state=open", None).1;
    assert!(alarms["items"].as_array().unwrap().iter().any(|alarm| alarm["deviceId"] == id), "{alarms}");
    let series = node.twind.request("GET", &format!("twins/{id}/series/temperature"), None).1;
    assert_eq!(series["points"].as_array().unwrap().last().unwrap()[2], 13.5, "{series}");
}

fn until_state(node: &Node, id: &str, state: &Value) {
    wait_for("the availability", || node.twin(id)["availability"]["state"].take(), |found| found == state);
}

#[test]
fn azure_sdk_telemetry_opens_alarms_and_connection_loss_shows_offline() {
    let dir = tempfile::tempdir().unwrap();
    let node = fridges(&dir);
    let Some(mut device) = Device::start(&node, "fridge", &node.register("fridge")) else { return };
    device.do_(json!(["connect"]));
    device.do_(json!(["send", r#"{"temperature": 13.5}"#, {}]));
    assert_warm(&node, "fridge");
    assert_eq!(device.get()["reported"]["temperature"], 13.5);
    drop(device);
    until_state(&node, "fridge", &json!("offline"));
}

#[test]
fn aws_sdk_telemetry_opens_alarms_and_connection_loss_shows_offline() {
    let dir = tempfile::tempdir().unwrap();
    let node = fridges(&dir);
    let certificate = Certificate::new(dir.path(), "fridge");
    node.grant_thing_access("fridge", &certificate, false);
    let Some(mut device) = super::aws::connected(&node, "any", &certificate) else { return };
    assert_eq!(node.twin("fridge")["connectionState"], "Connected");
    device.do_(json!(["publish", "stores/1/fridge", r#"{"temperature": 13.5}"#]));
    assert_warm(&node, "fridge");
    drop(device);
    until_state(&node, "fridge", &json!("offline"));
}

#[test]
fn plain_telemetry_opens_alarms_and_only_connection_loss_shows_offline() {
    let dir = tempfile::tempdir().unwrap();
    let node = fridges(&dir);
    let key = node.register("fridge");
    let mut client = Client::signed_in(&node, "fridge", &key, true);
    client.publish("twins/fridge/events/telemetry", r#"{"temperature": 13.5}"#);
    assert_warm(&node, "fridge");
    until_state(&node, "fridge", &json!("online"));
    client.send(0xe0, &[]);
    until_state(&node, "fridge", &Value::Null);
    drop(Client::signed_in(&node, "fridge", &key, true));
    until_state(&node, "fridge", &json!("offline"));
}

#[test]
fn aws_clients_share_an_attachment_and_a_site_wide_certificate_attaches_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = fridges(&dir);
    let connect = |certificate: &Certificate, id: &str| {
        let mut client = Client::connect_as(&node, certificate);
        assert_eq!(client.sign_in_as(id, "", "", true)[1], 0);
        client
    };
    let office = Certificate::new(dir.path(), "office");
    node.grant_thing_access("fridge", &office, true);
    let _office = connect(&office, "fridge");
    assert_eq!(node.twin("fridge")["connectionState"], "Disconnected");

    let own = Certificate::new(dir.path(), "fridge");
    node.grant_thing_access("fridge", &own, false);
    let mut older = connect(&own, "firmware");
    connect(&own, "updater").send(0xe0, &[]);
    wait_for(
        "the newer client disconnects",
        || node.twin("fridge")["connectionState"].take(),
        |state| *state == "Disconnected",
    );
    older.publish("data", r#"{"temperature": 13.5}"#);
    assert_eq!(node.twin("fridge")["availability"]["state"], "online");
}

fn token(node: &Node, name: &str, scope: &str, site: Option<&str>) -> String {
    let mut body = json!({"name": name, "scope": scope});
    if let Some(site) = site {
        body["site"] = site.into();
    }
    let body = node.twind.expect(201, "POST", "tokens", Some(body));
    body["token"].as_str().unwrap().to_owned()
}

fn post(node: &Node, authorization: &str, path: &str, body: &Value) -> (u16, Value) {
    let request = Request::new(format!("POST /api/v1/{path}")).header("Authorization", authorization);
    node.twind.send(request.json(body)).status_and_json()
}

#[test]
fn chirpstack_http_uplinks_open_alarms_and_silence_shows_offline() {
    let dir = tempfile::tempdir().unwrap();
    let node = watching(&dir, &json!({"preset": "chirpstack", "twin": "probe-{/deviceInfo/devEui}", "expect": "3s"}));
    node.twind.expect(201, "PUT", "twins/probe-a1", Some(json!({})));
    let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("hook:{}", token(&node, "lora", "report", None))));
    let send = |eui: &str, more: &Value| {
        let mut event = json!({"deviceInfo": {"devEui": eui}});
        event.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let (status, body) = post(&node, &basic, "templates/fridge/messages?event=up", &event);
        (status, ["taken", "unknown", "unreadable"].map(|count| body[count].as_u64().unwrap()))
    };
    let uplink = json!({"object": {"temperature": 13.5}});
    assert_eq!(send("a1", &uplink), (200, [1, 0, 0]));
    assert_warm(&node, "probe-a1");
    assert_eq!(send("b2", &uplink), (200, [0, 1, 0]));
    assert_eq!(send("a1", &json!({"devAddr": "00189440"})), (200, [0, 0, 1]));
    let problems = node.twind.request("GET", "templates/fridge/messages", None).1;
    assert_eq!([&problems["items"][0]["deviceId"], &problems["items"][1]["deviceId"]], ["probe-a1", "probe-b2"]);
    assert_eq!(node.twind.request("GET", "twins/probe-a1/mapping", None).1["unreadable"], 1);
    until_state(&node, "probe-a1", &json!("offline"));
}

#[test]
fn unknown_value_stays_unknown_after_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let node =
        watching(&dir, &json!({"twin": "{/id}", "reported": {"*": "/values"}, "valid": {"temperature": "-40..60"}}));
    node.twind.expect(201, "PUT", "twins/probe", Some(json!({})));
    let unknown_after = |node: &Node, values: Value| {
        let message = json!({"id": "probe", "values": values});
        node.twind.expect(200, "POST", "templates/fridge/messages", Some(message));
        node.twin("probe")["availability"]["unknown"].take()
    };
    let unknown = unknown_after(&node, json!({"temperature": 85}));
    assert!(unknown["/temperature"].is_string(), "{unknown}");
    back_up(&node.twind, &dir.path().join("backup"));
    node.twind.kill();
    restore(&dir.path().join("backup"), &dir.path().join("restored"), &[]).unwrap();
    assert_eq!(unknown_after(&Node::start(&dir.path().join("restored")), json!({"battery": 90})), unknown);
}

#[test]
fn cleanly_disconnected_device_keeps_its_site_from_showing_offline() {
    let dir = tempfile::tempdir().unwrap();
    let node = fridges(&dir);
    Client::signed_in(&node, "sleeper", &node.register("sleeper"), true).send(0xe0, &[]);
    drop(Client::signed_in(&node, "dead", &node.register("dead"), true));
    until_state(&node, "dead", &json!("offline"));
    until_state(&node, "sleeper", &Value::Null);
    let summary = || node.twind.request("GET", "sites:summary", None).1;
    let summary = wait_for("the count", summary, |summary| summary["countedAt"].is_string());
    let problems = summary["sites"][0]["problems"].as_array().unwrap();
    assert_eq!(problems.iter().map(|problem| &problem["kind"]).collect::<Vec<_>>(), ["devices-offline"]);
}

#[test]
fn message_list_is_split_and_a_report_token_reaches_only_its_route_and_site() {
    let dir = tempfile::tempdir().unwrap();
    let map = json!({
        "twin": "probe-{/sensorID}", "each": "/sensorMessages", "time": "/messageDate", "zone": "UTC",
        "reported": {"temperature": "/dataValue"}, "valid": {"temperature": "-40..60"},
    });
    let node = watching(&dir, &map);
    for (id, site) in [(1, "north"), (2, "south")] {
        node.twind.expect(201, "PUT", &format!("sites/{site}"), Some(json!({})));
        node.twind.expect(201, "PUT", &format!("twins/probe-{id}"), Some(json!({"site": site})));
    }
    let message = |id: u8, minute: u8, value: &str| json!({"sensorID": id, "messageDate": format!("2026-06-01 10:0{minute}:00"), "dataValue": value});
    let body = json!({"sensorMessages": [message(1, 5, "6.5"), message(1, 0, "3"), message(2, 0, "4"), {"sensorID": 1, "dataValue": "1"}]});
    let north = format!("Bearer {}", token(&node, "north", "report", Some("north")));
    let (status, taken) = post(&node, &north, "templates/fridge/messages", &body);
    assert_eq!(
        (status, [&taken["taken"], &taken["unknown"], &taken["unreadable"]].map(Value::as_u64)),
        (200, [2, 1, 1].map(Some))
    );
    assert_eq!(
        (node.reported("probe-1")["temperature"].take(), node.reported("probe-2")["temperature"].take()),
        (json!(6.5), Value::Null)
    );

    let too_many = json!({"sensorMessages": vec![message(1, 9, "1"); 257]});
    assert_eq!(post(&node, &north, "templates/fridge/messages", &too_many).0, 413);
    assert_eq!(post(&node, &north, "templates/none/messages", &body).0, 404);
    assert_eq!(post(&node, &north, "query", &json!({"query": "SELECT * FROM devices"})).0, 403);
    let steer = format!("Bearer {}", token(&node, "office", "steer", None));
    assert_eq!(post(&node, &steer, "templates/fridge/messages", &body).0, 403);
}
