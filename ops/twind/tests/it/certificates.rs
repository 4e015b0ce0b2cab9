//! Tests the node's TLS certificates: reloading on SIGHUP, advertised names, and the warning about REST without TLS.

use serde_json::{Value, json};
use twin_testkit::blocking::until;

use crate::process::{Twind, twind};

#[test]
fn sighup_reloads_certificates_and_audits_success_and_failure() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let data = dir.path().join("data");
    let node = Twind::start_logging(&data, std::fs::File::create(&log).unwrap());
    let said = |text: &str| until(text, || std::fs::read_to_string(&log).unwrap().contains(text));
    node.signal("-HUP");
    said("certificates reloaded");
    std::fs::remove_file(data.join("ca.key")).unwrap();
    node.signal("-HUP");
    said("failed to reload certificates");
    // Both reloads are in the audit log, as changes made by `signal`.
    let (status, audit) = node.request("GET", "audit?kind=changes&limit=2", None);
    let lines: Vec<Value> = audit["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|line| json!([line["what"], line["who"], line["status"], line["code"]]))
        .collect();
    let said = |status: u16, code: Value| json!(["certificates:reload", "signal", status, code]);
    assert_eq!((status, lines), (200, vec![said(409, json!("bad-certificate")), said(200, Value::Null)]), "{audit}");
    node.kill();
}

#[test]
fn node_certificate_covers_advertised_names() {
    let dir = tempfile::tempdir().unwrap();
    let told = ["--advertise", "shop.example", "--advertise-peer", "n1:9443"];
    let node = Twind::start_with(dir.path(), &[&["--http", "0.0.0.0:0", "--peer", "127.0.0.1:0"], &told[..]].concat());
    for name in ["shop.example", "n1", "localhost"] {
        node.door.handshake(name).unwrap();
    }
    node.kill();
}

#[test]
fn node_logs_when_rest_has_no_tls_despite_a_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    Twind::start(&data).kill();
    let [certificate, key] = ["ca.pem", "ca.key"].map(|name| data.join(name).to_str().unwrap().to_owned());
    for (http, is_clear) in [("127.0.0.1:0", true), ("0.0.0.0:0", false)] {
        let log = dir.path().join("log");
        let mut command = twind(&["serve", "--quic", "127.0.0.1:0", "--http", http, "--data-dir"]);
        command.arg(&data).args(["--tls-cert", &certificate, "--tls-key", &key]);
        let node = Twind::run(
            {
                command.stderr(std::fs::File::create(&log).unwrap());
                command
            },
            &data,
        );
        node.signal("-TERM");
        assert!(node.wait().0.success());
        let said = std::fs::read_to_string(&log).unwrap();
        assert_eq!(said.contains("REST API without TLS"), is_clear, "{said}");
    }
}
