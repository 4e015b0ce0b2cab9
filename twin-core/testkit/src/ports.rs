//! Ports for a node that must know its address before it starts, or that restarts on the same address.
//!
//! A port that the kernel chose for port 0 can go to any other socket as soon as it is closed. These ports lie below the ephemeral range.
//! A process reserves them in blocks, by listening on a block's first port until it exits, so concurrent test processes never share one.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use crate::limits::{BLOCK_PORTS, BLOCKS, PORT_FIRST};

/// The blocks of one process.
struct Reservation {
    locks: Vec<TcpListener>,
    unused: Range<u16>,
}

impl Reservation {
    const fn new() -> Self {
        Self { locks: Vec::new(), unused: 0..0 }
    }

    fn next_port(&mut self) -> u16 {
        loop {
            if let Some(port) = self.unused.find(|port| is_free(*port)) {
                return port;
            }
            self.reserve_block();
        }
    }

    fn reserve_block(&mut self) {
        // Consecutive processes start at different blocks, so that late packets for one do not reach the next.
        let offset = (std::process::id() % u32::from(BLOCKS)) as u16;
        let (first, lock) = (0..BLOCKS)
            .map(|block| PORT_FIRST + (offset + block) % BLOCKS * BLOCK_PORTS)
            .find_map(|first| Some((first, TcpListener::bind((Ipv4Addr::LOCALHOST, first)).ok()?)))
            .expect("a block of ports is free");
        self.locks.push(lock);
        self.unused = first + 1..first + BLOCK_PORTS;
    }
}

fn is_free(port: u16) -> bool {
    let address = (Ipv4Addr::UNSPECIFIED, port);
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}

/// Returns a port that is free for TCP and UDP, and that no other test gets while this process runs.
pub fn free_port() -> u16 {
    static RESERVATION: Mutex<Reservation> = Mutex::new(Reservation::new());
    RESERVATION.lock().unwrap_or_else(PoisonError::into_inner).next_port()
}

/// Returns a [`free_port`] on loopback.
pub fn free_local() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn concurrent_reservations_never_share_a_port() {
        let mut reservations = [Reservation::new(), Reservation::new()];
        let mut ports = HashSet::new();
        for _ in 0..2 * BLOCK_PORTS {
            for reservation in &mut reservations {
                assert!(ports.insert(reservation.next_port()));
            }
        }
    }
}
