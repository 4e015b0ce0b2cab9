//! Counters since the gateway started.

/// Counters since the gateway was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Messages added to the outbox.
    pub appended: u64,
    /// Messages acknowledged by the node.
    pub acked: u64,
    /// Reports merged into an adjacent report.
    pub coalesced: u64,
    /// Messages refused permanently.
    pub dead_lettered: u64,
    /// Periods of serving a device (`Stay`) that were abandoned because the node refused them permanently. Their
    /// messages became dead letters.
    pub stays_given_up: u64,
    /// Dead letters replayed.
    pub replayed: u64,
    /// Sequence numbers declared lost, because the node was missing them and the outbox no longer had them.
    pub numbers_lost: u64,
    /// Messages sent, including retries.
    pub sent: u64,
    /// Batches sent.
    pub batches: u64,
    /// Sessions opened.
    pub sessions: u64,
    /// Frames that were ignored because they came from a former leader, after a newer leader had been seen.
    pub stale_owner_frames: u64,
    /// Method calls answered.
    pub calls: u64,
    /// Times that a message was ready to send but had to wait for flow-control credit.
    pub credit_waits: u64,
}
