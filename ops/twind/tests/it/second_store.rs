//! Tests two simulated stores in one cluster.

use std::process::{Command, Stdio};

use serde_json::json;
use twin_node_harness::Process;
use twin_testkit::blocking::wait_for;

use crate::process::Twind;
use crate::simulator;

#[test]
fn second_simulated_store_needs_an_id_prefix() {
    let folder = tempfile::tempdir().unwrap();
    let node = Twind::start(&folder.path().join("node"));
    std::fs::write(folder.path().join("token"), &node.token).unwrap();
    node.expect(201, "PUT", "twins/label-0001", Some(json!({"desired": {}})));
    let (quic, http) = (node.ready["quic"].as_str().unwrap(), node.ready["http"].as_str().unwrap());
    let mut store = Command::new(simulator::program());
    store.current_dir(folder.path()).args(["store", "--cluster", quic, "--url", http, "--token-file", "token"]);
    store.args(["--site", "shop", "--gateways", "1", "--devices", "1"]).stdout(Stdio::null());

    let message = crate::cluster::three::wait_for_failure(store.stderr(Stdio::piped()).spawn().unwrap());
    assert!(
        message.contains("label-0001 belongs to site default") && message.contains("--id-prefix shop-"),
        "{message}"
    );
    assert_eq!(node.request("GET", "sites/shop", None).0, 404, "nothing was created");

    let mut running = Process::spawn(store.args(["--id-prefix", "shop-"]).stderr(Stdio::null())).unwrap();
    let twin = || node.request("GET", "twins/shop-label-0001", None).1;
    wait_for("the store's device has a twin", twin, |twin| twin["site"] == "shop");
    let message = crate::cluster::three::wait_for_failure(store.stderr(Stdio::piped()).spawn().unwrap());
    assert_eq!(message.lines().map(|line| line.matches("Database already open").count()).max(), Some(1), "{message}");
    running.signal("-TERM");
    running.wait().unwrap();
}

#[test]
fn running_store_exits_with_id_prefix_hint_on_id_conflict() {
    let folder = tempfile::tempdir().unwrap();
    let node = Twind::start(&folder.path().join("node"));
    std::fs::write(folder.path().join("token"), &node.token).unwrap();
    // Creates a conflict on the second device id. The startup check looks only at the first id, so it misses this
    // conflict, just as it would if two stores started simultaneously.
    node.expect(201, "PUT", "twins/label-0002", Some(json!({"desired": {}})));
    let (quic, http) = (node.ready["quic"].as_str().unwrap(), node.ready["http"].as_str().unwrap());
    let mut store = Command::new(simulator::program());
    store.current_dir(folder.path()).args(["store", "--cluster", quic, "--url", http, "--token-file", "token"]);
    store.args(["--site", "shop", "--gateways", "1", "--devices", "2"]).stdout(Stdio::null());

    let message = crate::cluster::three::wait_for_failure(store.stderr(Stdio::piped()).spawn().unwrap());
    assert!(
        message.contains("label-0002 belongs to site default") && message.contains("--id-prefix shop-"),
        "{message}"
    );
}
