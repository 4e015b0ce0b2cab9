//! Reserves ports for a node that must know its address before it starts, or that restarts on the same address.
//!
//! A port that the kernel chose for port 0 can be reassigned to any other socket as soon as it is closed, so the
//! reserved ports lie below the ephemeral range. A process reserves them in blocks, by listening on a block's first
//! port until it exits, so concurrent processes never share a block.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// The lowest port that can be reserved.
const PORT_FIRST: u16 = 10_000;
/// The number of ports that a process reserves at a time, at the cost of one open socket.
const BLOCK_PORTS: u16 = 100;
/// Number of blocks. They end below 32,768, where Linux's ephemeral ports begin.
const BLOCKS: u16 = 220;

/// The port blocks that this process has reserved.
struct Reservation {
    locks: Vec<TcpListener>,
    unused: Range<u16>,
}

impl Reservation {
    const fn new() -> Self {
        Self { locks: Vec::new(), unused: 0..0 }
    }

    fn next_port(&mut self) -> io::Result<u16> {
        loop {
            if let Some(port) = self.unused.find(|port| is_free(*port)) {
                return Ok(port);
            }
            self.reserve_block()?;
        }
    }

    fn reserve_block(&mut self) -> io::Result<()> {
        // Consecutively started processes begin at different blocks, so that late packets for one process do not reach
        // the next.
        let offset = (std::process::id() % u32::from(BLOCKS)) as u16;
        let (first, lock) = (0..BLOCKS)
            .map(|block| PORT_FIRST + (offset + block) % BLOCKS * BLOCK_PORTS)
            .find_map(|first| Some((first, TcpListener::bind((Ipv4Addr::LOCALHOST, first)).ok()?)))
            .ok_or_else(|| io::Error::other("cannot reserve a port on 127.0.0.1"))?;
        self.locks.push(lock);
        self.unused = first + 1..first + BLOCK_PORTS;
        Ok(())
    }
}

fn is_free(port: u16) -> bool {
    let address = (Ipv4Addr::UNSPECIFIED, port);
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}

/// Returns a loopback address whose port is free for TCP and UDP, and that no other caller gets while this process
/// runs.
pub fn reserve() -> io::Result<SocketAddr> {
    static RESERVATION: Mutex<Reservation> = Mutex::new(Reservation::new());
    let port = RESERVATION.lock().unwrap_or_else(PoisonError::into_inner).next_port()?;
    Ok((Ipv4Addr::LOCALHOST, port).into())
}

/// Replaces port 0 with a reserved port. Any other port is left unchanged.
pub fn reserve_if_unset(address: &mut SocketAddr) -> io::Result<()> {
    if address.port() == 0 {
        address.set_port(reserve()?.port());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn port_0_becomes_a_port_below_the_ephemeral_range_and_then_stays() {
        let mut address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        reserve_if_unset(&mut address).unwrap();
        assert!(address.ip().is_unspecified() && (1024..32_768).contains(&address.port()), "{address}");
        let first = address;
        reserve_if_unset(&mut address).unwrap();
        assert_eq!(address, first);
    }

    #[test]
    fn concurrent_reservations_never_share_a_port() {
        let mut reservations = [Reservation::new(), Reservation::new()];
        let mut ports = HashSet::new();
        for _ in 0..2 * BLOCK_PORTS {
            for reservation in &mut reservations {
                assert!(ports.insert(reservation.next_port().unwrap()));
            }
        }
    }
}
