//! Tracks how much of the committed log the other replicas have acknowledged. A replica that later lacks some of it was rolled back: its
//! disk is an older image, or lost writes that it had called durable.
//!
//! **Invariant:** such a replica votes no more. What was committed with its acknowledgement may be on fewer disks than a majority, and its vote
//! could make a leader that lacks it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use twin_storage::consensus::ReplicaId;

/// The log indexes that replicas acknowledged. They count for as long as this process runs, whoever leads.
#[derive(Debug, Default)]
pub(crate) struct AcknowledgedIndexes {
    /// Index up to which this node has called entries committed while it led.
    committed: AtomicU64,
    replicas: Mutex<BTreeMap<ReplicaId, ReplicaProgress>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ReplicaProgress {
    upto: u64,
    is_set_back: bool,
}

impl AcknowledgedIndexes {
    /// Records that the log is committed up to this index.
    pub(super) fn committed(&self, index: u64) {
        self.committed.fetch_max(index, Ordering::Relaxed);
    }

    /// A replica has the log up to this index. What is not committed may be replaced by the next leader, and is not held against it.
    pub(super) fn add(&self, replica: ReplicaId, index: u64) {
        let index = index.min(self.committed.load(Ordering::Relaxed));
        let mut replicas = self.replicas.lock();
        let known = replicas.entry(replica).or_default();
        known.upto = known.upto.max(index);
    }

    /// Up to where a replica has acknowledged the log; 0: nothing is known.
    pub(super) fn upto(&self, replica: ReplicaId) -> u64 {
        self.replicas.lock().get(&replica).map_or(0, |known| known.upto)
    }

    /// A replica says that it lacks this entry. `true`: it had it, and so was set back.
    pub(super) fn lacks(&self, replica: ReplicaId, index: u64) -> bool {
        let mut replicas = self.replicas.lock();
        // An empty replica acknowledges heartbeats, and lacks the entry of index 0 all the same.
        let Some(known) = replicas.get_mut(&replica).filter(|known| known.upto > 0 && index <= known.upto) else {
            return false;
        };
        if !std::mem::replace(&mut known.is_set_back, true) {
            tracing::warn!(
                "peer node lost log entries that it had acknowledged: its disk was rolled back; it will rejoin automatically"
            );
        }
        true
    }

    pub(super) fn retain(&self, keep: impl Fn(ReplicaId) -> bool) {
        self.replicas.lock().retain(|replica, _| keep(*replica));
    }

    /// Was the replica found to be set back?
    pub(super) fn is_set_back(&self, replica: ReplicaId) -> bool {
        self.replicas.lock().get(&replica).is_some_and(|known| known.is_set_back)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_replica_that_answered_a_heartbeat_was_not_set_back() {
        let acknowledged = AcknowledgedIndexes::default();
        acknowledged.committed(10);
        acknowledged.add(2, 0);
        assert!(!acknowledged.lacks(2, 0) && !acknowledged.is_set_back(2));
    }

    #[test]
    fn only_a_replica_that_lacks_what_was_committed_and_acknowledged_was_set_back() {
        let acknowledged = AcknowledgedIndexes::default();
        acknowledged.committed(10);
        acknowledged.add(2, 15);
        assert!(!acknowledged.lacks(2, 12), "the next leader may have replaced it");
        assert!(!acknowledged.lacks(3, 5), "it never had it");
        assert!(!acknowledged.is_set_back(2));
        assert!(acknowledged.lacks(2, 10) && acknowledged.is_set_back(2));
        assert_eq!((acknowledged.upto(2), acknowledged.upto(3)), (10, 0));
    }
}
