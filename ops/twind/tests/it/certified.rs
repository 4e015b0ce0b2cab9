//! Tests a gateway that authenticates with a certificate, across kills of the node and of the gateway.

use std::fmt::Write as _;

use twin_testkit::blocking::wait_for;

use crate::process::Twind;
use crate::simulator::Simulator;

fn version(node: &Twind) -> u64 {
    let (_, twin) = node.request("GET", "twins/s", None);
    twin["properties"]["reported"]["$version"].as_u64().unwrap_or(0)
}

/// Waits until the version of the device's `reported` increases.
fn until_it_reports(node: &Twind) {
    let before = version(node);
    wait_for("a new report", || version(node), |now| *now > before);
}

/// Waits until the node has refused or ended a session with `code`.
fn until_refused(node: &Twind, code: &str) {
    let metric = format!("twinmesh_sessions_refused_total{{code=\"{code}\"}}");
    wait_for(&metric, || node.metric(&metric), |refused| *refused > 0);
}

#[test]
fn gateway_with_certificate_reconnects_after_kills_until_revoked() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Twind::start(dir.path());
    let simulator = Simulator::certified(&node, "store-1", "gw-1");
    let mut recording = "timestamp,value\n".to_owned();
    for row in 0..10_000 {
        writeln!(recording, "t{row},{row}").unwrap();
    }
    simulator.recording("s.csv", &recording);
    let mut running = simulator.start("20", &["s.csv"]);
    until_it_reports(&node);
    for _ in 0..3 {
        node.kill();
        node = Twind::start_at(dir.path(), simulator.quic(), &[]);
        until_it_reports(&node);
        // Dropping the simulator kills it.
        drop(running);
        running = simulator.start("20", &["s.csv"]);
        until_it_reports(&node);
    }
    let (status, site) = node.request("GET", "sites/store-1", None);
    assert_eq!((status, site["gateways"][0]["certificateSha256"].as_str().map(str::len)), (200, Some(64)), "{site}");
    // A revoked gateway is disconnected at once, and is still refused after the node and the gateway have restarted.
    node.expect(204, "DELETE", "sites/store-1/gateways/gw-1", None);
    until_refused(&node, "revoked");
    node.kill();
    let node = Twind::start_at(dir.path(), simulator.quic(), &[]);
    let before = version(&node);
    drop(running);
    let running = simulator.start("20", &["s.csv"]);
    until_refused(&node, "certificate-unknown");
    assert_eq!(version(&node), before, "a revoked gateway was admitted");
    drop(running);
    node.kill();
}
