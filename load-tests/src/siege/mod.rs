//! Sieges, which put a node under unauthenticated load: many connections without a token, handshakes that lead to no
//! session, and floods of QUIC Initial packets. Meanwhile, an authenticated gateway and a REST client or MQTT device
//! must keep working.
//!
//! - [`rest`]: clients that stay idle, trickle bytes, or never read their responses.
//! - [`tls`]: incomplete handshakes, and a host that connects endlessly.
//! - [`handshakes`]: QUIC connections that open no session.
//! - [`first_packets`]: QUIC Initial packets from addresses that never respond.
//! - [`mqtt`]: clients that connect to the MQTT listener without authenticating, and a host that connects to it
//!   endlessly.
//!
//! [`node`] is the target, [`clients`] are the authenticated clients, and [`usage`] measures the node's resources.
//!
//! **Invariant:** a siege continues until the attackers have connected and both clients have received responses during
//! the attack, and fails if this times out. So the numbers of connections that the node keeps, refuses and serves do
//! not depend on the machine's speed. CPU use and latencies do, so they are reported as figures with a target.

mod clients;
mod crowd;
mod first_packets;
mod handshakes;
mod mqtt;
mod node;
mod one_host;
mod rest;
mod run;
mod tls;
mod usage;

use std::net::Ipv4Addr;
use std::time::Duration;

pub(crate) use run::{raise_open_files, run};

/// A second loopback address, which the node sees as a different host from the gateway and the REST client.
const HOSTILE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// Timeout for every wait, long enough for a debug build on a busy machine.
const PATIENCE: Duration = Duration::from_secs(300);

/// The size and duration of a siege.
#[derive(Clone, Copy, Debug)]
struct SiegeSize {
    /// Number of attackers: concurrent connections over TCP, or total handshakes over QUIC.
    attackers: usize,
    /// The siege's minimum duration after all attackers have connected.
    lasting: Duration,
}
