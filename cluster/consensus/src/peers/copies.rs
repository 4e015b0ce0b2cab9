//! Replicas that were sent a copy of the state and have not caught up since. They need the log from where their copy ends.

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
    /// `None`: it is being sent or installed, and the replica answers no heartbeat meanwhile.
    installed_at: Option<Instant>,
}

impl SnapshotTransfers {
    /// A replica is being sent a copy; an earlier one counts no more.
    pub(super) fn begin(&self, replica: ReplicaId, upto: u64) {
        self.0.lock().insert(replica, SnapshotTransfer { upto, installed_at: None });
    }

    /// Records that the replica has installed its copy.
    pub(super) fn installed(&self, replica: ReplicaId) {
        if let Some(copy) = self.0.lock().get_mut(&replica) {
            copy.installed_at = Some(Instant::now());
        }
    }

    /// Forgets the replica's copy, which did not arrive.
    pub(super) fn fail(&self, replica: ReplicaId) {
        self.0.lock().remove(&replica);
    }

    /// Forgets those of which `is_over` says so, by how long ago they installed it. Gives the least that one of the others has, if there are any.
    pub(crate) fn least(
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
