//! Tests a gateway that has connected to a test restore of a backup, and then returns to the original node.

use std::path::Path;

use serde_json::json;
use twin_core::ids::TwinId;
use twin_gateway::{Credentials, Gateway, Options};
use twin_testkit::blocking::wait_for;

use crate::cluster::three::twinctl;
use crate::process::Twind;
use crate::restored::{back_up, restore};

async fn reports(node: &Twind, credentials: &str, state: &Path) {
    let gateway = open(node, credentials, state);
    gateway.report(&TwinId::new("shelf-1").unwrap(), &json!({"n": 1})).await.unwrap().acked().await.unwrap();
    assert!(gateway.shutdown().await);
}

fn open(node: &Twind, credentials: &str, state: &Path) -> Gateway {
    let credentials = Credentials::from_json(credentials).unwrap();
    Gateway::open(Options::new(node.ready["quic"].as_str().unwrap(), credentials, state)).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_explains_gateway_that_connected_to_a_test_restore() {
    let dir = tempfile::tempdir().unwrap();
    let (file, state, trial) = (dir.path().join("file"), dir.path().join("state"), dir.path().join("trial"));
    let node = Twind::start(&dir.path().join("node"));
    node.expect(201, "PUT", "sites/store", Some(json!({"enrolment": "open"})));
    let credentials = node.expect(201, "POST", "sites/store/gateways", Some(json!({"name": "bs-1"})));
    let credentials = credentials.to_string();
    reports(&node, &credentials, &state).await;
    back_up(&node, &file);
    restore(&file, &trial, &[]).unwrap();
    let trial = Twind::start(&trial);
    reports(&trial, &credentials, &state).await;
    trial.kill();

    let gateway = open(&node, &credentials, &state);
    let doctor = || twinctl(dir.path(), &node, &["doctor"]);
    wait_for("doctor names the cause", doctor, |said| {
        said.contains("a test restore of a backup: store/bs-1")
            && said.contains("empty data directory")
            && !said.contains("WAN")
    });
    wait_for(
        "the gateway names the cause too",
        || gateway.status().failure,
        |why| why.as_ref().is_some_and(|why| why.contains("lineage")),
    );
    assert!(gateway.shutdown().await);
    // The remedy: start the gateway with an empty state directory.
    reports(&node, &credentials, &dir.path().join("anew")).await;
    wait_for("doctor no longer reports the test restore", doctor, |said| !said.contains("a test restore of a backup"));
}
