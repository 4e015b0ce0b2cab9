//! Replication lag of the other nodes, as the leader sees it.

use std::collections::HashMap;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use twin_core::numbers::CellId;
use twin_storage::consensus::{Raft, ReplicaId};

use crate::limits::{CAUGHT_UP_ENTRIES, CAUGHT_UP_WITHIN};

/// Whether a voter has caught up, so that commits could continue without delay if another voter were lost. A voter that
/// lacks only a few entries, but has lacked them for a long time, is stuck: its disk may be full.
pub(super) fn has_caught_up(lag_entries: u64, lag: Option<Duration>) -> bool {
    lag_entries <= CAUGHT_UP_ENTRIES && lag.is_some_and(|lag| lag <= CAUGHT_UP_WITHIN)
}

/// For each replica, the monotonic time up to which it is caught up: the replica has every entry that its cell had
/// committed by that time.
#[derive(Debug, Default)]
pub(crate) struct ReplicaLags(Mutex<HashMap<(CellId, ReplicaId), ReplicaLag>>);

/// The lag of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ReplicaLag {
    caught_up_at: Option<Duration>,
    /// The index of the next entry that the replica must reach, and the time at which that entry was the newest
    /// committed entry.
    awaited: (u64, Duration),
}

impl ReplicaLag {
    /// Updates `caught_up_at` from the replica's matched index.
    ///
    /// **Invariant:** `caught_up_at` keeps advancing for a busy replica that is always slightly behind.
    fn sample(&mut self, matched: u64, committed: u64, now: Duration) {
        let (index, then) = self.awaited;
        if matched >= committed {
            self.caught_up_at = Some(now);
        } else if matched >= index {
            self.caught_up_at = Some(then);
        } else {
            return;
        }
        self.awaited = (committed, now);
    }
}

impl ReplicaLags {
    /// Samples the lag of each replica of a cell. Call periodically.
    pub(super) fn sample(&self, cell: CellId, raft: &Raft, now: Duration) {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let committed = metrics.cluster_committed.as_ref().map_or(0, |log_id| log_id.index);
        let mut lags = self.0.lock();
        for (replica, matched) in metrics.replication.iter().flatten() {
            let matched = matched.as_ref().map_or(0, |log_id| log_id.index);
            let unknown = ReplicaLag { caught_up_at: None, awaited: (committed, now) };
            lags.entry((cell, *replica)).or_insert(unknown).sample(matched, committed, now);
        }
    }

    /// The replica's lag in time: it has every entry that was committed at least this long ago. `None` if unknown.
    pub(super) fn of(&self, cell: CellId, replica: ReplicaId, now: Duration) -> Option<Duration> {
        let caught_up_at = self.0.lock().get(&(cell, replica))?.caught_up_at?;
        Some(now.saturating_sub(caught_up_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slightly_lagging_replica_keeps_up_but_a_stalled_one_does_not() {
        let second = Duration::from_secs;
        let mut lag = ReplicaLag { caught_up_at: None, awaited: (100, second(0)) };
        for now in 1..20 {
            let committed = 100 + now * 500;
            lag.sample(committed - 3, committed, second(now));
            assert!(lag.caught_up_at >= Some(second(now - 1)), "{now}: {lag:?}");
        }
        let before = lag.caught_up_at;
        for now in 20..40 {
            lag.sample(9_000, 9_700, second(now));
        }
        assert_eq!(lag.caught_up_at, before);
        lag.sample(9_700, 9_700, second(40));
        assert_eq!(lag.caught_up_at, Some(second(40)));
    }

    #[test]
    fn replica_is_caught_up_only_if_its_lag_is_small_in_entries_and_in_time() {
        assert!(has_caught_up(0, Some(Duration::ZERO)) && has_caught_up(CAUGHT_UP_ENTRIES, Some(CAUGHT_UP_WITHIN)));
        assert!(!has_caught_up(CAUGHT_UP_ENTRIES + 1, Some(Duration::ZERO)));
        assert!(!has_caught_up(1, Some(2 * CAUGHT_UP_WITHIN)) && !has_caught_up(0, None));
    }
}
