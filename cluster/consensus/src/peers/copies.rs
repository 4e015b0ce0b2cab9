//! Tracks the replicas that were sent a snapshot and have not caught up yet. They need the log that follows their
//! snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use twin_storage::consensus::ReplicaId;

#[derive(Debug, Default)]
pub(crate) struct SnapshotTransfers(Mutex<BTreeMap<ReplicaId, SnapshotTransfer>>);

#[derive(Debug)]
struct SnapshotTransfer {
    /// The log index that the snapshot goes up to.
    upto: u64,
    /// When the replica finished installing the snapshot; `None` while the snapshot is being sent or installed. The
    /// replica answers no heartbeats during that time.
    installed_at: Option<Instant>,
}

impl SnapshotTransfers {
    /// Records that a snapshot is being sent to the replica, replacing any earlier record.
    pub(super) fn begin(&self, replica: ReplicaId, upto: u64) {
        self.0.lock().insert(replica, SnapshotTransfer { upto, installed_at: None });
    }

    /// Records that the replica has installed its snapshot.
    pub(super) fn installed(&self, replica: ReplicaId) {
        if let Some(copy) = self.0.lock().get_mut(&replica) {
            copy.installed_at = Some(Instant::now());
        }
    }

    /// Forgets the replica's snapshot, whose transfer failed.
    pub(super) fn fail(&self, replica: ReplicaId) {
        self.0.lock().remove(&replica);
    }

    /// Drops the transfers for which `is_over` returns `true`, given the replica and the time since it installed its
    /// snapshot. Returns the lowest log index that the remaining replicas have reached, by snapshot or by log; `None`
    /// if no transfer remains.
    pub(crate) fn lowest_index(
        &self,
        is_over: impl Fn(ReplicaId, Option<Duration>) -> bool,
        matched: impl Fn(ReplicaId) -> u64,
    ) -> Option<u64> {
        let mut copies = self.0.lock();
        copies.retain(|replica, copy| !is_over(*replica, copy.installed_at.map(|at| at.elapsed())));
        copies.iter().map(|(replica, copy)| matched(*replica).max(copy.upto)).min()
    }

    pub(super) fn has(&self, replica: ReplicaId) -> bool {
        self.0.lock().contains_key(&replica)
    }

    pub(crate) fn are_none(&self) -> bool {
        self.0.lock().is_empty()
    }
}
