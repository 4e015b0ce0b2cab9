//! The transport's counters. Plain atomics; the node turns them into metrics.

use std::mem::DropGuard;
use std::sync::atomic::{AtomicU64, Ordering};

use super::distrust::DistrustingAddresses;
use super::first_packets::InitialPacketLimiter;
use crate::refuse::RefusalCode;

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub(super) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// The counter's current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A gauge: a count that can go up and down, such as of open connections.
#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    pub(super) fn enter(&self) -> impl Sized {
        self.0.fetch_add(1, Ordering::Relaxed);
        DropGuard::new((), |()| _ = self.0.fetch_sub(1, Ordering::Relaxed))
    }

    /// The gauge's current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Counters of one server.
#[derive(Debug, Default)]
pub struct TransportStats {
    /// QUIC connections that completed the TLS handshake, whether or not the gateway then authenticated.
    pub connections: Counter,
    /// QUIC Retry packets sent. They make clients validate their address while many connections are unauthenticated.
    pub retries: Counter,
    /// Gateways refused in the TLS handshake because the node is a standby.
    pub standby_refusals: Counter,
    /// The per-source rate limiter for QUIC Initial packets. It also counts the packets that it drops.
    pub first_packets: InitialPacketLimiter,
    /// QUIC connections that are currently open.
    pub connections_open: Gauge,
    /// Links that have completed the TLS handshake but have no session yet.
    pub(super) handshakes_open: Gauge,
    /// TCP connections from gateways, authenticated or not.
    pub tcp_connections: Counter,
    /// TCP connections that are open now.
    pub tcp_connections_open: Gauge,
    /// Links relayed by proxy gateways, authenticated or not.
    pub carried_links: Counter,
    /// Relayed links that are open now.
    pub carried_links_open: Gauge,
    /// The clients that ended handshakes because the node's certificate is not from a CA that they trust.
    pub distrust: DistrustingAddresses,
    /// Sessions opened.
    pub sessions: Counter,
    /// Sessions that authenticated with a certificate.
    pub sessions_by_certificate: Counter,
    /// Sessions open now.
    pub sessions_open: Gauge,
    /// Frames received.
    pub frames_received: Counter,
    /// Bytes of frames received.
    pub bytes_received: Counter,
    /// Frames of unknown kinds that were skipped.
    pub frames_skipped: Counter,
    /// Frames sent.
    pub frames_sent: Counter,
    /// Frames that could not be sent because they would be longer than the limit.
    pub frames_unsendable: Counter,
    /// Batches received, of all classes.
    pub batches: Counter,
    /// Messages in the received batches.
    pub messages: Counter,
    /// Alarms in the received batches.
    pub alarms: Counter,
    /// Duplicates of messages that were already accepted: retries or replays.
    pub messages_duplicate: Counter,
    /// Messages refused, for any reason.
    pub messages_refused: Counter,
    /// Batches acknowledged.
    pub acks: Counter,
    /// Heartbeats received.
    pub heartbeats: Counter,
    /// Desired changes queued for gateways.
    pub desired_sent: Counter,
    /// Method calls queued for gateways.
    pub calls_sent: Counter,
    /// Times that a stream had used all its credit, and its last ack granted no more.
    pub credit_withheld: Counter,
    /// Grants that were sent in a separate `Credit` frame.
    pub credit_frames: Counter,
    refusals: [Counter; RefusalCode::ALL.len()],
}

impl TransportStats {
    pub(super) fn count_refusal(&self, code: RefusalCode) {
        self.refusals[code as usize].add(1);
    }

    /// Connections and sessions refused or ended with this code.
    pub fn refused(&self, code: RefusalCode) -> u64 {
        self.refusals[code as usize].get()
    }

    /// Returns every refusal code with its count.
    pub fn refusals(&self) -> impl Iterator<Item = (RefusalCode, u64)> + '_ {
        RefusalCode::ALL.iter().map(|code| (*code, self.refused(*code)))
    }
}
