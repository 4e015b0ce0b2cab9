//! Tests that wills, broken probes and a dead broker show in the node's twins, using mosquitto.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use twin_testkit::blocking::{until, wait_for};
use twin_testkit::ports::free_port;
use twin_visible_skip::skipped;

use crate::store::{AgentSite, BOX, Process};

const MOSQUITTO: &str = "/usr/sbin/mosquitto";

/// Waits until a twin's `availability` satisfies `accept`, and returns the twin.
#[track_caller]
fn until_availability(store: &AgentSite, id: &str, accept: impl Fn(&Value) -> bool) -> Value {
    let path = format!("twins/{}", id.replace('%', "%25"));
    let twin = || store.rest().get(&path).json();
    wait_for(id, twin, |twin| accept(&twin["availability"]))
}

#[test]
fn a_will_a_broken_probe_and_a_dead_broker_show_in_the_twins() {
    if !Path::new(MOSQUITTO).exists() || !Path::new("/usr/bin/mosquitto_pub").exists() {
        return skipped("the availability of MQTT devices: mosquitto or its clients are not installed");
    }
    let port = free_port().to_string();
    let start_broker = || {
        let broker = Process::start(Command::new(MOSQUITTO).args(["-p", &port]).stderr(Stdio::null()));
        until("the broker", || TcpStream::connect(format!("127.0.0.1:{port}")));
        broker
    };
    let client = |program: &str, topic: &str| {
        let mut command = Command::new(program);
        command.args(["-h", "127.0.0.1", "-p", &port, "-q", "1", "-t", topic]);
        command
    };
    let publish = |topic: &str, payload: &str, flags: &[&str]| {
        assert!(client("mosquitto_pub", topic).args(["-m", payload]).args(flags).status().unwrap().success());
    };
    let broker = start_broker();
    let store = AgentSite::start(&["--broker", &format!("mqtt://127.0.0.1:{port}")]);
    let self_test = || store.ask("GET /v1/status", "").1["selfTest"].take();
    // Create the twin over REST, since an availability message does not create it.
    store.rest().put("twins/s1-plug", json!({"site": "s1"})).expect(201);
    publish("tele/plug/LWT", "Online", &["-r"]);
    store.desire(BOX, json!({"mqtt": {"plugs": {"preset": "tasmota", "readOnly": true}}}));
    until_availability(&store, "s1-plug", |found| found["state"] == "online");

    let fridge = "s1-dairy%2Ffridge";
    publish("tele/dairy/fridge/SENSOR", r#"{"DS18B20": {"Temperature": 4.5}}"#, &[]);
    publish("tele/dairy/fridge/SENSOR", r#"{"DS18B20": {"Temperature": null}}"#, &[]);
    let will = ["--will-topic", "tele/plug/LWT", "--will-payload", "Offline", "--will-retain"];
    let mut plug = Process::start(client("mosquitto_sub", "tele/plug/LWT").args(will));
    assert_eq!(plug.line(), "Online");
    drop(plug);
    let twin = until_availability(&store, "s1-plug", |found| found["state"] == "offline");
    assert_eq!((&twin["connectionState"], &twin["availability"]["cause"]), (&json!("Disconnected"), &Value::Null));
    until_availability(&store, fridge, |found| found["unknown"]["/DS18B20/Temperature"].is_string());
    store.until_reported(fridge, |reported| reported["DS18B20"]["Temperature"].is_null());

    drop(broker);
    until_availability(&store, fridge, |found| found["cause"] == "MQTT broker");
    assert_eq!((&self_test()["ok"], &self_test()["boxFailures"]), (&json!(false), &json!([])));
    assert_eq!(store.ask("DELETE /v1/twins/s1-dairy%252Ffridge/availability", "").0, 204);
    let local = || store.ask("GET /v1/twins/s1-dairy%252Ffridge", "").1;
    wait_for("the driver's declaration", local, |twin| twin["availability"]["cause"] == "MQTT broker");
    let _broker = start_broker();
    until_availability(&store, fridge, |found| found["state"] == "online");
    assert_eq!(until_availability(&store, "s1-plug", |_| true)["availability"], twin["availability"]);

    store.desire(BOX, json!({"mqtt": null}));
    until_availability(&store, "s1-plug", Value::is_null);
    until_availability(&store, fridge, Value::is_null);
}

#[test]
fn a_dead_broker_without_a_known_device_is_a_fault_of_the_box() {
    let store = AgentSite::start(&["--broker", &format!("mqtt://127.0.0.1:{}", free_port())]);
    store.desire(BOX, json!({"mqtt": {"plugs": {"preset": "tasmota", "readOnly": true}}}));
    store.until_reported(BOX, |reported| reported["selfTest"]["boxFailures"].to_string().contains("mqtt broker"));
}
