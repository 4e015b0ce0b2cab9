//! Tests with the installed `mosquitto_pub` and `mosquitto_sub`.

use std::process::{Command, Stdio};

use serde_json::{Value, json};
use twin_node_harness::Process;
use twin_visible_skip::skipped;

use super::{Node, hub};

fn client(program: &str, node: &Node, version: &str, key: &str) -> Command {
    let mut command = Command::new(program);
    command.args(["-V", version, "-h", &node.host, "-p", "8883", "-u", "lamp-7", "-P", key, "-q", "1", "--cafile"]);
    command.arg(node.ca_file());
    command
}

fn are_installed() -> bool {
    let found = Command::new("mosquitto_pub").arg("--help").stdout(Stdio::null()).status();
    let are_installed = found.is_ok_and(|status| status.code().is_some());
    if !are_installed {
        skipped("mosquitto_pub and mosquitto_sub: not installed (Debian: mosquitto-clients)");
    }
    are_installed
}

#[test]
fn client_without_alpn_is_served_on_the_https_port() {
    if !are_installed() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let node = hub::node(dir.path());
    let key = node.register("lamp-7");
    let mut reports = client("mosquitto_pub", &node, "mqttv311", &key);
    assert!(reports.args(["-p", "443", "-t", "twins/lamp-7/reported", "-m", r#"{"t":1}"#]).status().unwrap().success());
    assert_eq!(node.reported("lamp-7")["t"], 1);
}

#[test]
fn mosquitto_clients_report_and_receive_desired_state() {
    if !are_installed() {
        return;
    }
    let node = Node::temporary();
    let key = node.register("lamp-7");
    for (version, price) in [("mqttv311", 3), ("mqttv5", 4)] {
        node.desire("lamp-7", json!({ "price": price }));
        let report = json!({ "by": version }).to_string();
        let sent =
            client("mosquitto_pub", &node, version, &key).args(["-t", "twins/lamp-7/reported", "-m", &report]).status();
        assert!(sent.unwrap().success());
        assert_eq!(node.reported("lamp-7")["by"], version);
        let mut listening = client("mosquitto_sub", &node, version, &key);
        listening.args(["-t", "twins/lamp-7/desired"]);
        let mut listening = Process::start(&mut listening);
        let mut heard = || serde_json::from_str::<Value>(&listening.line()).unwrap();
        assert_eq!(heard()["price"], price, "the current desired state arrives on subscribing");
        node.desire("lamp-7", json!({ "price": price + 10 }));
        assert_eq!(heard()["price"], price + 10);
    }
}
