//! Tracks how much of the committed log the other replicas have acknowledged. A replica that later lacks an entry that
//! it acknowledged was rolled back: its disk was reverted to an older image, or lost writes that it had reported as
//! durable.
//!
//! **Invariant:** a rolled-back replica no longer votes. An entry committed with its acknowledgement may now be on
//! fewer than a majority of the disks, so its vote could elect a leader that lacks the entry.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use twin_storage::consensus::ReplicaId;

/// The log indexes that replicas have acknowledged. Kept for the lifetime of this process, across leader changes.
#[derive(Debug, Default)]
pub(crate) struct AcknowledgedIndexes {
    /// The highest commit index that this node has announced as the leader.
    committed: AtomicU64,
    replicas: Mutex<BTreeMap<ReplicaId, ReplicaProgress>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ReplicaProgress {
    upto: u64,
    is_rolled_back: bool,
}

impl AcknowledgedIndexes {
    /// Records that the log is committed up to this index.
    pub(super) fn committed(&self, index: u64) {
        self.committed.fetch_max(index, Ordering::Relaxed);
    }

    /// Records that a replica has the log up to `index`. Uncommitted entries are not counted, since the next leader may
    /// replace them.
    pub(super) fn add(&self, replica: ReplicaId, index: u64) {
        let index = index.min(self.committed.load(Ordering::Relaxed));
        let mut replicas = self.replicas.lock();
        let known = replicas.entry(replica).or_default();
        known.upto = known.upto.max(index);
    }

    /// The index up to which a replica has acknowledged the log; 0 if unknown.
    pub(super) fn upto(&self, replica: ReplicaId) -> u64 {
        self.replicas.lock().get(&replica).map_or(0, |known| known.upto)
    }

    /// Records that a replica lacks the entry at `index`. Returns `true` if it had acknowledged that entry, and so was
    /// rolled back.
    pub(super) fn lacks(&self, replica: ReplicaId, index: u64) -> bool {
        let mut replicas = self.replicas.lock();
        // An index of 0 proves nothing: an empty replica acknowledges heartbeats although it lacks the entry at index
        // 0.
        let Some(known) = replicas.get_mut(&replica).filter(|known| known.upto > 0 && index <= known.upto) else {
            return false;
        };
        if !std::mem::replace(&mut known.is_rolled_back, true) {
            tracing::warn!(
                "peer node lost log entries that it had acknowledged: its disk was rolled back; it will rejoin automatically"
            );
        }
        true
    }

    pub(super) fn retain(&self, keep: impl Fn(ReplicaId) -> bool) {
        self.replicas.lock().retain(|replica, _| keep(*replica));
    }

    /// Whether the replica was found to be rolled back.
    pub(super) fn is_rolled_back(&self, replica: ReplicaId) -> bool {
        self.replicas.lock().get(&replica).is_some_and(|known| known.is_rolled_back)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_replica_that_acks_a_heartbeat_is_not_rolled_back() {
        let acknowledged = AcknowledgedIndexes::default();
        acknowledged.committed(10);
        acknowledged.add(2, 0);
        assert!(!acknowledged.lacks(2, 0) && !acknowledged.is_rolled_back(2));
    }

    #[test]
    fn only_losing_a_committed_acknowledged_entry_counts_as_rollback() {
        let acknowledged = AcknowledgedIndexes::default();
        acknowledged.committed(10);
        acknowledged.add(2, 15);
        assert!(!acknowledged.lacks(2, 12), "the next leader may have replaced it");
        assert!(!acknowledged.lacks(3, 5), "it never had it");
        assert!(!acknowledged.is_rolled_back(2));
        assert!(acknowledged.lacks(2, 10) && acknowledged.is_rolled_back(2));
        assert_eq!((acknowledged.upto(2), acknowledged.upto(3)), (10, 0));
    }
}
