//! The state that all clients of a soak share: the node's address, their counters, and the signal that ends the soak.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::sync::watch;

use crate::document::ReportDocuments;
use crate::measure::LatencyHistogram;
use crate::rest::NodeRestClient;

/// Maximum number of unexpected errors whose descriptions are kept for the report.
const TOLD_MAX: u64 = 100;

/// Counters of the clients' actions.
#[derive(Debug, Default)]
pub(super) struct SoakCounters {
    /// Reports that were scheduled to be sent so far.
    pub(super) due: AtomicU64,
    /// Reports that were acked.
    pub(super) acked: AtomicU64,
    /// Reports that were skipped, because no gateway was connected or the chosen one was too far behind.
    pub(super) skipped: AtomicU64,
    /// Desired changes that devices applied.
    pub(super) applied: AtomicU64,
    /// Visits (connect, report, shut down) by reporting gateways.
    pub(super) visits: AtomicU64,
    /// Reporting gateways that were replaced by one with a new name.
    pub(super) new_names: AtomicU64,
    /// Sessions of transient gateways.
    pub(super) passed: AtomicU64,
    /// Sessions of transient gateways that vanished without closing.
    pub(super) vanished: AtomicU64,
    /// Twins created (by an attach or over REST) and deleted.
    pub(super) twins_made: AtomicU64,
    pub(super) twins_deleted: AtomicU64,
    /// Requests sent by the back-office REST clients, and expected refusals (such as 404, 429 and 503) of any client.
    pub(super) requests: AtomicU64,
    pub(super) refused: AtomicU64,
    /// REST clients that connected, and clients that disconnected in the middle of a request.
    pub(super) clients: AtomicU64,
    pub(super) broken_off: AtomicU64,
    /// Event streams that were opened, and events on them.
    pub(super) streams: AtomicU64,
    pub(super) events: AtomicU64,
    /// Total number of items in all batches.
    pub(super) items: AtomicU64,
    /// Number of unexpected errors, which must be zero.
    pub(super) unexpected: AtomicU64,
    told: Mutex<Vec<String>>,
    /// Latencies from the time a report was due until its ack.
    pub(super) acks: Mutex<LatencyHistogram>,
}

impl SoakCounters {
    pub(super) fn add(count: &AtomicU64, more: u64) {
        count.fetch_add(more, Ordering::Relaxed);
    }

    pub(super) fn get(count: &AtomicU64) -> u64 {
        count.load(Ordering::Relaxed)
    }

    /// Prints and counts an unexpected error, and keeps the descriptions of the first ones.
    pub(super) fn unexpected(&self, what: impl FnOnce() -> String) {
        let what = what();
        eprintln!("unexpected: {what}");

        if self.unexpected.fetch_add(1, Ordering::Relaxed) < TOLD_MAX {
            self.told.lock().push(what);
        }
    }

    /// Returns the descriptions of the first unexpected errors.
    pub(super) fn told(&self) -> Vec<String> {
        self.told.lock().clone()
    }
}

/// The context that all clients of a soak share.
pub(super) struct SoakContext {
    pub(super) quic: SocketAddr,
    pub(super) http: SocketAddr,
    pub(super) rest: NodeRestClient,
    pub(super) dir: PathBuf,
    pub(super) documents: Arc<ReportDocuments>,
    /// Number of devices per reporting gateway.
    pub(super) devices: u32,
    /// Number of seeded twins, which are rarely used.
    pub(super) registered: u64,
    /// For each gateway slot, the id prefix of its current devices; empty if the slot has no devices.
    pub(super) prefixes: Vec<Mutex<String>>,
    pub(super) tally: SoakCounters,
    pub(super) over: watch::Receiver<bool>,
}

impl SoakContext {
    /// Returns whether the soak has ended.
    pub(super) fn is_over(&self) -> bool {
        *self.over.borrow()
    }

    /// Waits until the soak ends.
    pub(super) async fn ended(&self) {
        // An error means that the sender was dropped, which also counts as the end.
        drop(self.over.clone().wait_for(|over| *over).await);
    }

    /// Sleeps for `lasting`, or until the soak ends. Returns whether it has ended.
    pub(super) async fn pause(&self, lasting: Duration) -> bool {
        tokio::select! {
            () = tokio::time::sleep(lasting) => self.is_over(),
            () = self.ended() => true,
        }
    }

    /// The blocking form of [`SoakContext::pause`], which polls for the end.
    pub(super) fn rest_a_while(&self, lasting: Duration) -> bool {
        const STEP: Duration = Duration::from_millis(50);
        let until = std::time::Instant::now() + lasting;
        while !self.is_over() {
            let left = until.saturating_duration_since(std::time::Instant::now());
            if left.is_zero() {
                return false;
            }
            std::thread::sleep(left.min(STEP));
        }
        true
    }

    /// Returns a random current device of a random gateway slot, if that slot has any.
    pub(super) fn some_device(&self) -> Option<String> {
        let mut random = rand::rng();
        let prefix = self.prefixes[random.random_range(0..self.prefixes.len())].lock().clone();
        (!prefix.is_empty()).then(|| format!("{prefix}{}", random.random_range(0..self.devices)))
    }

    /// Returns a random seeded twin.
    pub(super) fn some_registered(&self) -> String {
        crate::seeded::seeded_id(rand::rng().random_range(0..self.registered))
    }
}

/// Returns a random duration between `from` and `to` milliseconds.
pub(super) fn between_ms(from: u64, to: u64) -> Duration {
    Duration::from_millis(rand::rng().random_range(from..=to))
}
