//! Tests of MTU discovery: QUIC packets grow as large as the path allows, and no larger.

use std::process::Command;
use std::time::{Duration, Instant};

use twin_transports::endpoint::{client_endpoint, connect_with};
use twin_transports::limits::PACKET_BYTES_MAX;

use crate::server::{TestServer, WAIT};

/// Largest UDP payload on Ethernet, over IPv4.
const ETHERNET_PAYLOAD_BYTES: u16 = 1500 - 28;

/// Connects, waits until the path MTU is at least `at_least`, and returns it.
async fn find_packets_of(at_least: u16, large_packets: bool) -> u16 {
    let server = TestServer::start();
    let endpoint = client_endpoint(server.addr()).unwrap();
    let credentials = server.gateway("store-1", "gw-1");
    let connection = connect_with(&endpoint, server.addr(), &credentials, large_packets).await.unwrap();
    let deadline = Instant::now() + WAIT;
    loop {
        let found = connection.stats().path.current_mtu;
        if found >= at_least {
            return found;
        }
        assert!(Instant::now() < deadline, "packets have {found} bytes still");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn packets_grow_where_the_path_carries_large_ones() {
    // MTU discovery may stop up to one search step below the maximum.
    find_packets_of(PACKET_BYTES_MAX - 100, true).await;
}

#[tokio::test]
async fn packets_keep_the_usual_size_by_default() {
    assert_eq!(find_packets_of(1452, false).await, 1452);
}

#[tokio::test]
#[ignore = "for a network of 1500 bytes: run by the test below"]
async fn packets_fit_an_mtu_of_1500() {
    let found = find_packets_of(ETHERNET_PAYLOAD_BYTES - 100, true).await;
    assert!(found <= ETHERNET_PAYLOAD_BYTES, "{found}");
}

#[test]
fn a_network_that_carries_1500_bytes_gets_packets_that_fit() {
    let inside = r#"ip link set lo mtu 1500 up && exec "$0" --exact packets::packets_fit_an_mtu_of_1500 --ignored"#;
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", inside]).arg(std::env::current_exe().unwrap());
    let can = Command::new("unshare").args(["--net", "ip", "link", "set", "lo", "mtu", "1500", "up"]).output();
    if !can.is_ok_and(|made| made.status.success()) {
        return twin_visible_skip::skipped(
            "packets on a network of 1500 bytes: no namespace can be made here (root, iproute2)",
        );
    }
    let ran = command.output().unwrap();
    let said = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success() && said.contains("1 passed"), "{said}{}", String::from_utf8_lossy(&ran.stderr));
}
