//! Counters of the storage, for metrics and tests. They are plain totals, from which the metrics derive rates.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::stopwatch::Stopwatch;

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct StatCounter(AtomicU64);

impl StatCounter {
    /// The current count.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }
}

/// Upper bounds of the latency histogram's buckets, in microseconds. One more bucket counts all higher latencies.
pub const LATENCY_BUCKETS_US: [u64; 12] =
    [100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 500_000, 2_000_000];

/// A Prometheus-style latency histogram with fixed buckets.
#[derive(Debug, Default)]
pub struct LatencyHistogram {
    buckets: [StatCounter; LATENCY_BUCKETS_US.len() + 1],
    sum_ns: StatCounter,
}

impl LatencyHistogram {
    /// The count in each bucket of [`LATENCY_BUCKETS_US`] (not cumulative). The last bucket counts everything above the
    /// highest bound.
    pub fn buckets(&self) -> [u64; LATENCY_BUCKETS_US.len() + 1] {
        std::array::from_fn(|at| self.buckets[at].get())
    }

    /// Sum of all recorded latencies, in nanoseconds.
    pub fn sum_ns(&self) -> u64 {
        self.sum_ns.get()
    }

    /// Number of recorded latencies.
    pub fn count(&self) -> u64 {
        self.buckets().iter().sum()
    }

    pub(crate) fn record(&self, took: Duration) {
        let us = took.as_micros() as u64;
        let at = LATENCY_BUCKETS_US.iter().position(|bound| us <= *bound).unwrap_or(LATENCY_BUCKETS_US.len());
        self.buckets[at].add(1);
        self.sum_ns.add(took.as_nanos() as u64);
    }
}

/// Times an operation while it runs. Needed because a write to a hung disk neither fails nor completes.
#[derive(Debug, Default)]
pub struct InProgressTimer(Mutex<Option<Stopwatch>>);

impl InProgressTimer {
    /// How long the current operation has been running; `None` if there is none.
    pub fn elapsed(&self) -> Option<Duration> {
        self.0.lock().as_ref().map(Stopwatch::elapsed)
    }

    pub(crate) fn begin(&self) {
        *self.0.lock() = Some(Stopwatch::start());
    }

    pub(crate) fn end(&self) {
        *self.0.lock() = None;
    }
}

/// Counters of a node's storage since it was opened.
#[derive(Debug, Default)]
pub struct StorageStats {
    /// Log rounds (group commits), each with one sync of the journal.
    pub rounds: StatCounter,
    /// Log append calls that log rounds have made durable. One call may carry several entries.
    pub appends: StatCounter,
    /// Entries that log rounds have made durable.
    pub entries: StatCounter,
    /// Encoded bytes of the entries that log rounds have made durable.
    pub entry_bytes: StatCounter,
    /// Timer of the log round that is currently being written.
    pub round_under_way: InProgressTimer,
    /// Duration of a log round: building its frames, writing them and syncing.
    pub round_latency: LatencyHistogram,
    /// The part of a round's latency spent in its final write and the sync.
    pub commit_latency: LatencyHistogram,
    /// Checkpoints written to `state.redb`.
    pub checkpoints: StatCounter,
    /// Rows that checkpoints wrote.
    pub checkpoint_rows: StatCounter,
    /// Bytes of keys and values that checkpoints wrote.
    pub checkpoint_bytes: StatCounter,
    /// Duration of a checkpoint, from freezing the dirty rows to publishing the new view.
    pub checkpoint_latency: LatencyHistogram,
    /// Entries applied.
    pub applied: StatCounter,
    /// Rows applied.
    pub applied_rows: StatCounter,
    /// Activations of existing twins that were neither packed in memory nor read ahead.
    pub twins_read: StatCounter,
    /// Committed entries that were skipped because they did not continue the chain.
    pub chain_refused: StatCounter,
    /// Entries read back from the journal because they were no longer in memory.
    pub log_disk_reads: StatCounter,
    /// Number of times that a file's writes became blocked by a full disk.
    pub disk_waits: StatCounter,
    /// Snapshots installed.
    pub snapshots_installed: StatCounter,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_latency_falls_into_the_first_bucket_that_holds_it() {
        let latency = LatencyHistogram::default();
        latency.record(Duration::from_micros(100));
        latency.record(Duration::from_micros(101));
        latency.record(Duration::from_secs(60));
        assert_eq!(latency.buckets()[..2], [1, 1]);
        assert_eq!(latency.buckets()[LATENCY_BUCKETS_US.len()], 1);
        assert_eq!(latency.count(), 3);
    }
}
