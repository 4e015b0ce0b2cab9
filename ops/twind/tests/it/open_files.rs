//! A node that may have few files open.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::cluster::three::until;
use crate::process::Twind;

#[test]
fn a_crowd_at_the_rest_port_leaves_files_for_operators_and_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", r#"ulimit -n 512 && exec "$@""#, "sh", env!("CARGO_BIN_EXE_twind"), "serve"]);
    command
        .args(["--http", "127.0.0.1:0", "--quic", "127.0.0.1:0", "--data-dir"])
        .arg(dir.path())
        .stderr(log.reopen().unwrap());
    let node = Twind::run(command, dir.path());
    let said = || std::fs::read_to_string(log.path()).unwrap();
    until("the low limit is said", said, |said| said.contains("may have few files open") && said.contains("files=512"));
    // Each is answered and stays connected, without ever showing a token.
    let stays = |number| {
        let mut stream = TcpStream::connect(node.door.addr).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: node\r\n\r\n").unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap_or_else(|error| panic!("connection {number}: {error}"));
        assert_eq!(&status, b"HTTP/1.1 200");
        stream
    };
    let crowd: Vec<TcpStream> = (0..550).map(stays).collect();
    assert_eq!(node.request("PUT", "twins/t", Some(json!({}))).0, 201);
    drop(crowd);
}
