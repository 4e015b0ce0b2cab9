//! Tests starting, killing and stopping `twind dev`.

use serde_json::json;

use crate::process::{Twind, twind};

#[test]
fn stdout_has_only_the_ready_line() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    assert_eq!(node.ready["event"], "ready");
    assert_eq!(node.ready.as_object().unwrap().len(), 4);
    assert!(node.ready["http"].as_str().unwrap().starts_with("http://127.0.0.1:"));
    let quic: std::net::SocketAddr = node.ready["quic"].as_str().unwrap().parse().unwrap();
    assert_ne!(quic.port(), 0);
    assert!(dir.path().join("ca.pem").exists());
    // After the ready line, a write succeeds without a retry.
    node.expect(201, "PUT", "twins/t", Some(json!({})));
    node.signal("-TERM");
    let (status, rest) = node.wait();
    assert!(status.success(), "{status}");
    assert_eq!(rest, "");
}

#[test]
fn ctrl_c_stops_gracefully() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    node.signal("-INT");
    // If the shutdown timed out, the node would exit with a failure status.
    assert!(node.wait().0.success());
}

#[test]
fn two_simultaneous_signals_still_stop_gracefully() {
    for _ in 0..5 {
        let dir = tempfile::tempdir().unwrap();
        let node = Twind::start(dir.path());
        // Two different signals, because two identical ones could be coalesced.
        node.signals(&["-INT", "-TERM"]);
        let (status, _) = node.wait();
        assert!(status.success(), "{status}");
    }
}

#[test]
fn malformed_request_is_not_logged_as_error() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let node = Twind::start_logging(dir.path(), std::fs::File::create(&log).unwrap());
    for garbage in ["\0\0\0\r\n\r\n", "GET / HTTP/9.9\r\n\r\n", "x\r\n\r\n"] {
        assert!(node.raw(garbage).starts_with("HTTP/1.1 400"), "{garbage:?}");
    }
    node.signal("-TERM");
    node.wait();
    let log = std::fs::read_to_string(log).unwrap();
    assert!(log.contains("INFO") && !log.contains("ERROR"), "{log}");
}

#[test]
fn acknowledged_writes_survive_kill_9() {
    let dir = tempfile::tempdir().unwrap();
    let mut acknowledged = 0;
    for round in 0..5 {
        let node = Twind::start(dir.path());
        if round > 0 {
            let twin = node.expect(200, "GET", "twins/t", None);
            assert_eq!(twin["properties"]["desired"]["n"], acknowledged, "round {round}");
        }
        for _ in 0..20 {
            let wanted = acknowledged + 1;
            let method = if acknowledged == 0 { "PUT" } else { "PATCH" };
            let (status, _) = node.request(method, "twins/t", Some(json!({"desired": {"n": wanted}})));
            assert!(status == 200 || status == 201, "{status}");
            acknowledged = wanted;
        }
        node.kill();
    }
    let node = Twind::start(dir.path());
    let (_, twin) = node.request("GET", "twins/t", None);
    assert_eq!(twin["properties"]["desired"]["n"], acknowledged);
    assert_eq!(twin["properties"]["desired"]["$version"], acknowledged, "exactly one version per change");
    assert_eq!(node.token, std::fs::read_to_string(dir.path().join("admin.token")).unwrap().trim());
    node.kill();
}

#[test]
fn idle_node_uses_little_memory() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    node.expect(201, "PUT", "twins/t", Some(json!({})));
    // File-backed pages are excluded: how much of the executable is mapped depends on the page cache, not on the node.
    let own = node.memory_bytes("RssAnon");
    assert!(own < 24 * 1024 * 1024, "{own} bytes of heap and stacks");
    node.kill();
}

#[test]
fn version_flag_prints_version() {
    for args in [&["--version"][..], &["dev", "--version"]] {
        let output = twind(args).output().unwrap();
        assert!(output.status.success());
        assert!(String::from_utf8(output.stdout).unwrap().contains(env!("CARGO_PKG_VERSION")));
    }
}
