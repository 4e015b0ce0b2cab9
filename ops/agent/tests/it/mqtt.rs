//! The MQTT driver against mosquitto.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;
use twin_client::ConvergenceState;
use twin_testkit::blocking::{until, wait_for};
use twin_testkit::ports::free_port;
use twin_visible_skip::skipped;

use crate::store::{AgentSite, BOX, Process};

pub(crate) const MOSQUITTO: &str = "/usr/sbin/mosquitto";

#[test]
fn a_bridge_reports_gets_commands_and_loses_nothing_while_the_agent_restarts() {
    if !Path::new(MOSQUITTO).exists() || !Path::new("/usr/bin/mosquitto_pub").exists() {
        return skipped("the MQTT driver: mosquitto or its clients are not installed");
    }
    let port = free_port().to_string();
    let _broker = Process::start(Command::new(MOSQUITTO).args(["-p", &port]).stderr(Stdio::null()));
    until("the broker", || TcpStream::connect(format!("127.0.0.1:{port}")));
    let client = |program: &str, topic: &str| {
        let mut command = Command::new(program);
        command.args(["-h", "127.0.0.1", "-p", &port, "-q", "1", "-t", topic]);
        command
    };
    let publish = |topic: &str, payload: &str| {
        assert!(client("mosquitto_pub", topic).args(["-m", payload]).status().unwrap().success());
    };
    let mut store =
        AgentSite::start(&["--broker", &format!("mqtt://127.0.0.1:{port}"), "--command-topics", "zigbee2mqtt/"]);

    store.desire(BOX, json!({"mqtt": {"plugs": {"preset": "tasmota"}}}));
    assert!(store.until_state(BOX, "/mqtt", ConvergenceState::Rejected).contains("TWIN_AGENT_COMMAND_TOPICS=cmnd/"));
    store.desire(BOX, json!({"mqtt": {"plugs": {"readOnly": true}, "zigbee": {"preset": "zigbee2mqtt"}}}));
    store.until_state(BOX, "/mqtt/zigbee", ConvergenceState::Applied);
    wait_for("the subscription", || store.ask("GET /v1/status", "").1, |status| status["selfTest"]["ok"] == true);

    let oversized = store.dir.path().join("oversized");
    std::fs::write(&oversized, format!(r#"{{"text": "{}"}}"#, "x".repeat(1 << 20))).unwrap();
    assert!(client("mosquitto_pub", "zigbee2mqtt/large").arg("-f").arg(oversized).status().unwrap().success());
    publish("zigbee2mqtt/door light", "<html>");
    publish("zigbee2mqtt/door light", r#"{"state": "OFF", "linkquality": 87}"#);
    assert_eq!(
        store.until_reported("s1-door_light", |reported| reported["state"].is_string()),
        json!({"state": "OFF"})
    );
    store.until_reported(BOX, |reported| reported["unreadable"]["count"].as_u64() > Some(0));
    let unreadable = store.ask("GET /v1/status", "").1["unreadable"].take();
    assert_eq!(unreadable["count"], 2);
    assert!(unreadable["latest"][0].as_str().unwrap().contains("zigbee2mqtt/door light"), "{unreadable}");

    // Subscribe with a persistent session, so that the broker queues the commands between calls.
    let commands = |flags: &[&str]| {
        client("mosquitto_sub", "zigbee2mqtt/+/set/#")
            .args(["-v", "-c", "-i", "bridge", "-W", "60"])
            .args(flags)
            .output()
            .unwrap()
            .stdout
    };
    commands(&["-E"]);
    store.desire("s1-door_light", json!({"state": "ON"}));
    assert_eq!(String::from_utf8(commands(&["-C", "1"])).unwrap(), "zigbee2mqtt/door light/set/state ON\n");
    store.until_state("s1-door_light", "/state", ConvergenceState::Delivered);

    store.stop_node();
    publish("zigbee2mqtt/door light", r#"{"state": "ON"}"#);
    store.restart_agent();
    publish("stat/plug-3/RESULT", r#"{"POWER": "ON"}"#);
    store.start_node();
    store.until_state("s1-door_light", "/state", ConvergenceState::Applied);
    store.until_reported("s1-plug-3", |reported| reported["POWER"] == true);
}

#[test]
fn a_broker_with_tls_is_used_only_if_its_certificate_is_from_the_given_ca() {
    if !Path::new(MOSQUITTO).exists() || !Path::new("/usr/bin/mosquitto_pub").exists() {
        return skipped("the MQTT driver with TLS: mosquitto or its clients are not installed");
    }
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    let certify = || rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (own, foreign) = (certify(), certify());
    write("broker.pem", &own.cert.pem());
    write("broker.key", &own.signing_key.serialize_pem());
    let (tls_port, plain_port) = (free_port(), free_port().to_string());
    // If started as root, mosquitto would by default switch to a user who cannot read the directory.
    let configuration = format!(
        "user root\nallow_anonymous true\nlistener {tls_port} 127.0.0.1\ncertfile broker.pem\nkeyfile broker.key\n\
         listener {plain_port} 127.0.0.1\n"
    );
    write("mosquitto.conf", &configuration);
    let _broker = Process::start(
        Command::new(MOSQUITTO).args(["-c", "mosquitto.conf"]).current_dir(dir.path()).stderr(Stdio::null()),
    );
    until("the broker", || TcpStream::connect(format!("127.0.0.1:{plain_port}")));
    let mut publish = Command::new("mosquitto_pub");
    publish.args(["-h", "127.0.0.1", "-p", &plain_port, "-q", "1", "-r", "-t", "zigbee2mqtt/door"]);
    assert!(publish.args(["-m", r#"{"contact": true}"#]).status().unwrap().success());

    write("ca.pem", &foreign.cert.pem());
    let url = format!("mqtts://127.0.0.1:{tls_port}?ca={}", dir.path().join("ca.pem").display());
    let mut store = AgentSite::start(&["--broker", &url]);
    store.desire(BOX, json!({"mqtt": {"zigbee": {"preset": "zigbee2mqtt", "readOnly": true}}}));
    let failures = || store.ask("GET /v1/status", "").1["selfTest"]["failures"].to_string();
    wait_for("the refused certificate", failures, |failures| failures.contains("invalid peer certificate"));
    // Create the twin over REST, since a retained message does not create it.
    store.rest().put("twins/s1-door", json!({"site": "s1"})).expect(201);
    assert!(store.until_reported("s1-door", |_| true)["contact"].is_null());

    write("ca.pem", &own.cert.pem());
    store.restart_agent();
    store.until_reported("s1-door", |reported| reported["contact"] == true);
}

#[test]
fn a_refused_filter_or_command_leaves_the_connection_to_the_others() {
    let plugin = format!("/usr/lib/{}-linux-gnu/mosquitto_dynamic_security.so", std::env::consts::ARCH);
    if !Path::new(&plugin).exists() || !Path::new("/usr/bin/mosquitto_pub").exists() {
        return skipped("the MQTT driver with access rights: mosquitto or its clients are not installed");
    }
    let dir = tempfile::tempdir().unwrap();
    let acls = json!([
        {"acltype": "subscribePattern", "topic": "zigbee2mqtt/#", "allow": true},
        {"acltype": "publishClientSend", "topic": "zigbee2mqtt/+/set/state", "allow": false},
    ]);
    let rights = json!({
        "defaultACLAccess": {"publishClientSend": true, "publishClientReceive": true, "subscribe": false, "unsubscribe": true},
        "clients": [], "anonymousGroup": "all", "groups": [{"groupname": "all", "roles": [{"rolename": "zigbee"}]}],
        "roles": [{"rolename": "zigbee", "acls": acls}],
    });
    std::fs::write(dir.path().join("rights.json"), rights.to_string()).unwrap();
    let port = free_port().to_string();
    let settings = format!(
        "user root\nallow_anonymous true\nlistener {port} 127.0.0.1\nplugin {plugin}\nplugin_opt_config_file rights.json\n"
    );
    std::fs::write(dir.path().join("mosquitto.conf"), settings).unwrap();
    let _broker = Process::start(
        Command::new(MOSQUITTO).args(["-c", "mosquitto.conf"]).current_dir(dir.path()).stderr(Stdio::null()),
    );
    until("the broker", || TcpStream::connect(format!("127.0.0.1:{port}")));

    let store =
        AgentSite::start(&["--broker", &format!("mqtt://127.0.0.1:{port}"), "--command-topics", "zigbee2mqtt/"]);
    store.desire(
        BOX,
        json!({"mqtt": {"plugs": {"preset": "tasmota", "readOnly": true}, "zigbee": {"preset": "zigbee2mqtt"}}}),
    );
    let status = || store.ask("GET /v1/status", "").1;
    wait_for("the refused filters", status, |status| {
        status["selfTest"]["boxFailures"][0]
            .as_str()
            .is_some_and(|failure| failure.starts_with("mqtt subscriptions: the broker refused "))
    });
    let mut publish = Command::new("mosquitto_pub");
    publish.args(["-h", "127.0.0.1", "-p", &port, "-q", "1", "-t", "zigbee2mqtt/light", "-m", r#"{"state": "OFF"}"#]);
    assert!(publish.status().unwrap().success());
    store.until_reported("s1-light", |reported| reported["state"] == "OFF");
    store.desire("s1-light", json!({"state": "ON"}));
    wait_for("the refused command", status, |status| {
        status["unreadable"]["latest"][0]
            == "mqtt topic zigbee2mqtt/light/set/state: the broker refused a command: NotAuthorized"
    });
}
