//! Tests a node with a low limit on open files.

use std::assert_matches;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tempfile::NamedTempFile;
use twin_node_harness::http::{Request, tcp};
use twin_testkit::blocking::wait_for;

use crate::process::Twind;

/// Starts a node with a limit of `files` open files.
fn start(files: u32, dir: &Path, log: &NamedTempFile) -> Twind {
    let mut command = Command::new("sh");
    command.args(["-c", &format!(r#"ulimit -n {files} && exec "$@""#), "sh", env!("CARGO_BIN_EXE_twind"), "serve"]);
    command
        .args(["--http", "127.0.0.1:0", "--quic", "127.0.0.1:0", "--mqtt", "127.0.0.1:0", "--data-dir"])
        .arg(dir)
        .stderr(log.reopen().unwrap());
    Twind::run(command, dir)
}

#[test]
fn mqtt_or_gateway_connection_flood_does_not_exhaust_file_descriptors() {
    for (port, line) in [("mqtt", "refusing MQTT clients"), ("quic", "gateway connection refused")] {
        let (dir, log) = (tempfile::tempdir().unwrap(), NamedTempFile::new().unwrap());
        let node = start(200, dir.path(), &log);
        let addr: SocketAddr = node.ready[port].as_str().unwrap().parse().unwrap();
        // Opens more connections than the file limit. Retried, because on a slow machine the first connections time out
        // before the last are opened.
        let flood = || {
            let crowd: Vec<TcpStream> = (0..220).map(|_| TcpStream::connect(addr).unwrap()).collect();
            let status = node.request("PUT", "twins/t", Some(json!({}))).0;
            assert_matches!(status, 200 | 201, "{port}: {status}");
            drop(crowd);
            std::fs::read_to_string(log.path()).unwrap()
        };
        wait_for("some connections are refused", flood, |said| said.contains(line));
    }
}

#[test]
fn rest_connection_flood_does_not_exhaust_file_descriptors() {
    let (dir, log) = (tempfile::tempdir().unwrap(), NamedTempFile::new().unwrap());
    let node = start(512, dir.path(), &log);
    let said = || std::fs::read_to_string(log.path()).unwrap();
    wait_for("the low limit is logged", said, |said| {
        said.contains("open file limit is low") && said.contains("files=512")
    });
    // Each connection gets a response and stays open, without ever authenticating.
    let open_idle = |number| {
        let stream = tcp(node.door.addr, Duration::from_secs(60)).unwrap();
        let response = Request::new("GET /healthz").keep_alive().open(stream);
        let response = response.unwrap_or_else(|error| panic!("connection {number}: {error}"));
        assert_eq!(response.status, 200);
        response
    };
    let crowd: Vec<_> = (0..550).map(open_idle).collect();
    node.expect(201, "PUT", "twins/t", Some(json!({})));
    drop(crowd);
}
