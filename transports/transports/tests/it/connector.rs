//! Tests connecting to a host with several addresses. The attempts are mocked, and time is paused.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use twin_transports::connector::connect_any;
use twin_transports::limits::CONNECT_ATTEMPT_DELAY;

const SILENT: u16 = 1;
const REFUSING: u16 = 2;
const SLOW: u16 = 3;
const WORKING: u16 = 4;

const SLOW_TIME: Duration = Duration::from_secs(1);

/// Connects to addresses whose ports select their behaviour. Returns the port that was reached, and the time taken.
async fn connect(ports: &[u16]) -> io::Result<(u16, Duration)> {
    let addresses: Vec<_> = ports.iter().map(|port| SocketAddr::from(([127, 0, 0, 1], *port))).collect();
    let begun = Instant::now();
    let attempt = |address: SocketAddr| async move {
        match address.port() {
            SILENT => std::future::pending().await,
            REFUSING => return Err(io::ErrorKind::ConnectionRefused.into()),
            SLOW => sleep(SLOW_TIME).await,
            _ => {}
        }
        Ok((address.port(), begun.elapsed()))
    };
    tokio::time::timeout(10 * SLOW_TIME, connect_any(addresses.as_slice(), attempt)).await?
}

#[tokio::test(start_paused = true)]
async fn a_silent_address_delays_the_next_only_briefly() {
    assert_eq!(connect(&[SILENT, WORKING]).await.unwrap(), (WORKING, CONNECT_ATTEMPT_DELAY));
    assert_eq!(connect(&[REFUSING, WORKING]).await.unwrap(), (WORKING, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_slow_attempt_continues_while_later_addresses_are_tried() {
    assert_eq!(connect(&[SLOW, REFUSING, SILENT]).await.unwrap(), (SLOW, SLOW_TIME));
}

#[tokio::test(start_paused = true)]
async fn connecting_fails_once_every_address_has_failed() {
    assert_eq!(connect(&[REFUSING, REFUSING]).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    assert_eq!(connect(&[]).await.unwrap_err().kind(), io::ErrorKind::NotFound);
}
