//! Tests frames, bodies and chunks that announce a length of 4 GB. The node must not allocate memory for data that has
//! not arrived.

use std::io::Write as _;
use std::time::Duration;

use twin_node_harness::http::{Incoming, Request};
use twin_transports::frames::session::{Open, StreamClass};

use crate::process::Twind;
use crate::raw_gateway::{RawGateway, bytes_of, credentials, hello};

/// The number of concurrent connections that announce a length of 4 GB.
const CLAIMS: usize = 100;
/// A length prefix of 4 GB, followed by the first byte of the frame.
const FRAME: [u8; 5] = [0xff, 0xff, 0xff, 0xff, 0x92];
const WAIT: Duration = Duration::from_secs(60);
/// The maximum growth of the node's resident memory.
const GROWTH_BYTES_MAX: u64 = 64 * 1024 * 1024;

#[test]
fn frames_announcing_4_gb_are_refused_without_allocating() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let (before, mut most) = (node.resident_bytes(), 0);
    let known = credentials(&node, "store", "known");
    let counted = "twinmesh_sessions_refused_total{code=\"frame-too-long\"}";
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let mut connections = Vec::new();
        for _ in 0..CLAIMS {
            let mut connection = RawGateway::connect(&node, &known).await;
            connection.control.send(&FRAME).await;
            connections.push(connection);
            most = most.max(node.resident_bytes());
        }
        for connection in &mut connections {
            assert_eq!(connection.control.refused().await.code, "frame-too-long");
        }
        assert_eq!(node.metric(counted), CLAIMS as u64);
        // An authenticated gateway is refused too, on every stream.
        for class in [StreamClass::State, StreamClass::Alarms, StreamClass::Telemetry] {
            let (mut gateway, _) = RawGateway::open(&node, &known, &hello(&known, 1)).await;
            let _stream = gateway.stream_of(&[&bytes_of(Open { class })[..], &FRAME].concat()).await;
            assert_eq!(gateway.control.refused().await.code, "frame-too-long");
            most = most.max(node.resident_bytes());
        }
        let (mut gateway, _) = RawGateway::open(&node, &known, &hello(&known, 1)).await;
        gateway.control.send(&FRAME).await;
        assert_eq!(gateway.control.refused().await.code, "frame-too-long");
        assert_eq!(node.metric(counted), CLAIMS as u64 + 4);
    });
    assert!(most < before + GROWTH_BYTES_MAX, "{before} {most}");
    node.kill();
}

#[test]
fn bodies_announcing_4_gb_are_refused_without_allocating() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let (before, mut most) = (node.resident_bytes(), 0);
    let known = format!("Authorization: Bearer {}\r\n", node.token);
    // The length is announced by `Content-Length` or by a chunk header. Without a token, the node does not wait for the
    // body.
    let long = ("Content-Length: 4294967295\r\n", "{");
    let chunk = ("Transfer-Encoding: chunked\r\n", "ffffffff\r\n{");
    for (who, (framing, body), statuses) in [
        ("", long, &[401][..]),
        ("", chunk, &[401]),
        (&known, long, &[413]),
        // The node reads a chunked body up to the size limit, with the usual body timeout.
        (&known, chunk, &[408, 413, 400]),
    ] {
        let mut clients = Vec::new();
        for number in 0..CLAIMS {
            let request =
                Request::new(format!("PUT /api/v1/twins/claim-{number}")).header("Content-Type", "application/json");
            let head = request.header_lines(who).header_lines(framing).to_bytes();
            let mut client = node.door.connect(WAIT).unwrap();
            client.write_all(&[&head, body.as_bytes()].concat()).unwrap();
            clients.push(client);
            most = most.max(node.resident_bytes());
        }
        for client in clients {
            let status = Incoming::new(client).unwrap().status;
            assert!(statuses.contains(&status), "{status} is none of {statuses:?}");
            most = most.max(node.resident_bytes());
        }
    }
    assert!(most < before + GROWTH_BYTES_MAX, "{before} {most}");
    node.expect(404, "GET", "twins/claim-0", None);
    node.kill();
}
