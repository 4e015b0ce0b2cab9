//! Gateways that disappear without closing their connection.

use std::assert_matches;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use twin_transports::codec::Frame;
use twin_transports::limits::LINK_SILENCE_MAX;
use twin_wires::{PartitionKind, TestNetwork};

use crate::gateway::{Gateway, hello};
use crate::server::TestServer;

const STEP: Duration = Duration::from_millis(100);

/// Advances the paused clock by one step, then sleeps in real time so that packets in flight arrive. The paused clock
/// waits for the blocking thread.
async fn step() {
    sleep_until(Instant::now() + STEP).await;
    tokio::task::spawn_blocking(|| std::thread::sleep(Duration::from_millis(2))).await.unwrap();
}

#[tokio::test]
async fn over_quic_a_cut_off_gateway_times_out_in_ten_seconds_but_an_idle_one_does_not() {
    let (server, wires) = (TestServer::start(), TestNetwork::new().unwrap());
    let credentials = server.gateway("s", "g");
    // This gateway sends no heartbeats.
    let mut gateway = Gateway::connect_to(wires.to(server.addr()).unwrap(), &credentials).await;
    let welcome = gateway.handshake(&credentials, &hello(&credentials)).await;
    assert_matches!(welcome, Frame::Welcome(_));
    tokio::time::pause();
    let idle_until = Instant::now() + 10 * LINK_SILENCE_MAX;
    while Instant::now() < idle_until {
        step().await;
    }
    let is_closed = || !server.backend.closed.lock().is_empty();
    assert!(!is_closed() && gateway.connection.close_reason().is_none());
    wires.cut(server.addr(), PartitionKind::BothWays);
    let cut_at = Instant::now();
    while !is_closed() {
        assert!(cut_at.elapsed() <= LINK_SILENCE_MAX, "it is still there");
        step().await;
    }
}
