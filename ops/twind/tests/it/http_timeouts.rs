//! Tests the timeouts for HTTP requests that arrive byte by byte.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use twin_node_harness::http::Request;

use crate::process::Twind;

/// Sends `beginning`, then a space every 200 ms until the node closes the connection. Returns the elapsed time, and
/// whether the node sent a response.
fn send_slowly(addr: SocketAddr, beginning: &[u8]) -> (Duration, bool) {
    let (begun, mut has_response) = (Instant::now(), false);
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.write_all(beginning).unwrap();
    stream.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    loop {
        assert!(begun.elapsed() < Duration::from_secs(90), "the request never timed out");
        // The node may already have closed the connection.
        let _ = stream.write_all(b" ");
        match stream.read(&mut [0; 1024]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Ok(0) | Err(_) => return (begun.elapsed(), has_response),
            Ok(_) => has_response = true,
        }
    }
}

#[twin_sim_kernel::test]
fn slow_request_head_or_body_times_out() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let addr = node.door.addr;
    let request = Request::api("PUT", "twins/slow", &node.token).header("Content-Type", "application/json");
    let body = request.header("Content-Length", 1000).keep_alive().to_bytes();
    std::thread::scope(|threads| {
        // The node's timeouts are 5 s for the request head and 10 s for the body.
        let head = threads.spawn(|| send_slowly(addr, b"PUT /api/v1/twins/slow HTTP/1.1\r\nX-Long: "));
        let body = threads.spawn(|| send_slowly(addr, &body));
        for (sender, timeout_s) in [(head, 5), (body, 10)] {
            let (took, has_response) = sender.join().unwrap();
            assert!(has_response, "the client must get a response");
            assert!(took >= Duration::from_secs(timeout_s - 1), "{took:?}");
        }
    });
    node.expect(404, "GET", "twins/slow", None);
    node.kill();
}
