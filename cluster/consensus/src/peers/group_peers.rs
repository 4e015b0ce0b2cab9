//! The links between nodes as one replicated group uses them: any number of groups share them.

use std::io;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use quinn::{RecvStream, SendStream};
use tokio::sync::watch;
use twin_core::numbers::CellId;
use twin_storage::consensus::{LogId, Raft, ReplicaId};

use super::acknowledged::AcknowledgedIndexes;
use super::copies::SnapshotTransfers;
use super::links::{PeerLinks, TrafficKind};
use super::wire::{self, PeerRequest};
use crate::boxed_future;

/// The replication state of a group, as the links know it.
pub(super) struct ReplicationState {
    /// This node's replica. Set as soon as there is one.
    pub(super) raft: OnceLock<Raft>,
    /// Replicas that lack entries below this index get no more of the log.
    shed_below: watch::Sender<u64>,
    pub(super) copies: SnapshotTransfers,
    pub(super) acknowledged: AcknowledgedIndexes,
    /// See [`GroupPeers::with_fence`].
    pub(super) fence: Mutex<Option<LogId>>,
}

impl Default for ReplicationState {
    fn default() -> Self {
        let copies = SnapshotTransfers::default();
        let acknowledged = AcknowledgedIndexes::default();
        Self { raft: OnceLock::new(), shed_below: watch::Sender::new(0), copies, acknowledged, fence: Mutex::default() }
    }
}

/// The other replicas of one group. Cheap to clone.
#[derive(Clone)]
pub struct GroupPeers {
    peers: PeerLinks,
    group: CellId,
    replication: Arc<ReplicationState>,
}

impl PeerLinks {
    /// The links as this group uses them. Messages for its replica here are refused until there is one.
    pub fn of_group(&self, group: CellId) -> GroupPeers {
        let replication = Arc::clone(self.inner.groups.write().entry(group).or_default());
        GroupPeers { peers: self.clone(), group, replication }
    }

    /// Refuses messages for a group from now on, whose replica here ends.
    pub fn forget_group(&self, group: CellId) {
        self.inner.groups.write().remove(&group);
    }

    /// The group's replication; `None`: this node has no part in it.
    pub(super) fn replication(&self, group: CellId) -> Option<Arc<ReplicationState>> {
        self.inner.groups.read().get(&group).cloned()
    }

    /// Is another node being sent a copy of any group, or catching up behind one?
    pub fn has_copied(&self) -> bool {
        self.inner.groups.read().values().any(|replication| !replication.copies.are_none())
    }
}

impl GroupPeers {
    /// Refuses leaders of terms before this committed entry, and candidates whose log ends before it. For a replica whose earlier files were deleted.
    #[must_use]
    pub fn with_fence(self, fence: Option<LogId>) -> Self {
        *self.replication.fence.lock() = fence;
        self
    }

    /// The entry that [`Self::with_fence`] has set.
    pub fn fence(&self) -> Option<LogId> {
        *self.replication.fence.lock()
    }

    /// Forgets what the other replicas have acknowledged, apart from those to keep.
    pub fn retain_acknowledged(&self, keep: impl Fn(ReplicaId) -> bool) {
        self.acknowledged().retain(keep);
    }

    /// The links that all groups share.
    pub fn links(&self) -> &PeerLinks {
        &self.peers
    }

    /// The replica that messages for the group are for. It hears, acknowledges and votes from now on.
    pub fn serve_raft(&self, raft: Raft) {
        // There is one replica for a node's run.
        let _ = self.replication.raft.set(raft);
    }

    /// Opens a stream to a replica of the group and says what it is for.
    #[boxed_future]
    pub async fn open(&self, to: ReplicaId, ask: PeerRequest) -> io::Result<(SendStream, RecvStream)> {
        self.peers.open_on(TrafficKind::Nodes, self.group, to, ask).await
    }

    pub(super) fn acknowledged(&self) -> &AcknowledgedIndexes {
        &self.replication.acknowledged
    }

    /// Up to which index this replica has acknowledged the committed log, as another node knows it; 0: it does not.
    pub async fn ask_acknowledged(&self, to: ReplicaId) -> io::Result<u64> {
        let (_open, mut answer) = self.open(to, PeerRequest::Acknowledged).await?;
        wire::read(&mut answer).await?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Replicas that were sent a copy and have not caught up.
    pub(crate) fn copies(&self) -> &SnapshotTransfers {
        &self.replication.copies
    }

    /// Ends the sending of log to replicas that lack entries below this index.
    pub(crate) fn shed_below(&self, index: u64) {
        self.replication.shed_below.send_replace(index);
    }

    /// Resolves once a replica that has the log up to `matched` is to get no more of it. One that was sent a copy gets what follows that.
    pub(super) async fn is_shed(&self, replica: ReplicaId, matched: u64) {
        let mut shed_below = self.replication.shed_below.subscribe();
        // The sender lives as long as this handle.
        let _ = shed_below.wait_for(|below| matched < *below && !self.copies().has(replica)).await;
    }
}
