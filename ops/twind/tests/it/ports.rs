//! Ports for processes that must know theirs before they start, or that come back to it after a restart.
//!
//! A port that the system chose for port 0 may go to any other socket as soon as it is free. These lie below that range.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU64, Ordering};

/// The lowest port that is handed out.
const FIRST: u64 = 10_000;
/// How many ports there are. Linux chooses its own from 32,768 on.
const COUNT: u64 = 22_000;
/// Distance between the first ports of test processes with consecutive ids: more than one of them needs.
const STRIDE: u64 = 1_009;

/// A port that neither TCP nor UDP has, and that no other test of this process gets.
pub fn free_port() -> u16 {
    static TRIED: AtomicU64 = AtomicU64::new(0);
    loop {
        let tried = TRIED.fetch_add(1, Ordering::Relaxed);
        assert!(tried < COUNT, "no port is free");
        let port = (FIRST + (u64::from(std::process::id()) * STRIDE + tried) % COUNT) as u16;
        let everywhere = (Ipv4Addr::UNSPECIFIED, port);
        if TcpListener::bind(everywhere).is_ok() && UdpSocket::bind(everywhere).is_ok() {
            return port;
        }
    }
}

/// A [`free_port`] on loopback.
pub fn free_local() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}
