//! One Raft group's view of the links between nodes, which any number of groups share.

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

/// The replication state that the links keep for one group.
#[derive(Default)]
pub(super) struct ReplicationState {
    /// This node's replica. Unset until the replica is ready to serve messages.
    pub(super) raft: OnceLock<Raft>,
    /// Replicas whose log ends below this index are sent no more entries.
    shed_below: watch::Sender<u64>,
    pub(super) copies: SnapshotTransfers,
    /// Held while this replica receives and installs a snapshot.
    pub(super) snapshot_turn: Arc<tokio::sync::Mutex<()>>,
    pub(super) acknowledged: AcknowledgedIndexes,
    /// See [`GroupPeers::with_fence`].
    pub(super) fence: Mutex<Option<LogId>>,
}

/// The other replicas of one group. Cheap to clone.
#[derive(Clone)]
pub struct GroupPeers {
    peers: PeerLinks,
    group: CellId,
    replication: Arc<ReplicationState>,
}

impl PeerLinks {
    /// Returns a group's view of the links. Raft messages for the group are refused until its local replica is set.
    pub fn of_group(&self, group: CellId) -> GroupPeers {
        let replication = Arc::clone(self.inner.groups.write().entry(group).or_default());
        GroupPeers { peers: self.clone(), group, replication }
    }

    /// Refuses further messages for a group whose local replica is stopping.
    pub fn forget_group(&self, group: CellId) {
        self.inner.groups.write().remove(&group);
    }

    /// The group's replication state; `None` if this node does not take part in the group.
    pub(super) fn replication(&self, group: CellId) -> Option<Arc<ReplicationState>> {
        self.inner.groups.read().get(&group).cloned()
    }

    /// Whether any group is sending another node a snapshot, or waiting for a node to catch up after one.
    pub fn is_sending_snapshot(&self) -> bool {
        self.inner.groups.read().values().any(|replication| !replication.copies.are_none())
    }
}

impl GroupPeers {
    /// Sets a fence, which is the id of a committed entry. The replica then refuses leaders from terms before that
    /// entry, and candidates whose log ends before it. Needed by a replica whose earlier files were deleted.
    #[must_use]
    pub fn with_fence(self, fence: Option<LogId>) -> Self {
        *self.replication.fence.lock() = fence;
        self
    }

    /// The entry that [`Self::with_fence`] has set.
    pub fn fence(&self) -> Option<LogId> {
        *self.replication.fence.lock()
    }

    /// Forgets the acknowledged indexes of all replicas for which `keep` returns `false`.
    pub fn retain_acknowledged(&self, keep: impl Fn(ReplicaId) -> bool) {
        self.acknowledged().retain(keep);
    }

    /// The links that all groups share.
    pub fn links(&self) -> &PeerLinks {
        &self.peers
    }

    /// Sets the local replica that receives the group's messages. From now on the replica handles append and vote
    /// requests.
    pub fn serve_raft(&self, raft: Raft) {
        // The replica is set only once; a repeated call is ignored.
        let _ = self.replication.raft.set(raft);
    }

    /// Opens a stream to a replica of the group, and sends the header with the request type.
    #[boxed_future]
    pub async fn open(&self, to: ReplicaId, ask: PeerRequest) -> io::Result<(SendStream, RecvStream)> {
        self.peers.open_on(TrafficKind::Nodes, self.group, to, ask).await
    }

    pub(super) fn acknowledged(&self) -> &AcknowledgedIndexes {
        &self.replication.acknowledged
    }

    /// Asks another node for the highest committed index that this replica has acknowledged to it. Returns 0 if that
    /// node does not know.
    pub async fn ask_acknowledged(&self, to: ReplicaId) -> io::Result<u64> {
        let (_open, mut answer) = self.open(to, PeerRequest::Acknowledged).await?;
        wire::read(&mut answer).await?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// The replicas that were sent a snapshot and have not caught up.
    pub(crate) fn copies(&self) -> &SnapshotTransfers {
        &self.replication.copies
    }

    /// Stops sending entries to replicas whose log ends below `index`.
    pub(crate) fn shed_below(&self, index: u64) {
        self.replication.shed_below.send_replace(index);
    }

    /// Resolves once the leader must stop sending entries to `replica`, because the entries after `sent_after` are due
    /// to be purged. A replica that is catching up from a snapshot is exempt.
    pub(super) async fn is_shed(&self, replica: ReplicaId, sent_after: impl Fn() -> Option<u64>) {
        let mut shed_below = self.replication.shed_below.subscribe();
        // Cannot fail: the watch channel's sender lives as long as this handle.
        let _ = shed_below
            .wait_for(|below| sent_after().is_some_and(|index| index < *below) && !self.copies().has(replica))
            .await;
    }
}
