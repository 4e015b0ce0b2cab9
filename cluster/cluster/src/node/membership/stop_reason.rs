//! Reasons for which a node must stop while its cluster continues.

use tokio::sync::watch;
use twin_consensus::peers::MemberLookup as _;
use twin_storage::FORMAT_VERSION;

use super::lineages::LineageMismatch;
use super::participant::Membership;

/// Why a node is no longer part of its cluster, and must stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeStopReason {
    /// The node's lineage conflicts with that of other running nodes.
    #[error(transparent)]
    OtherLineage(#[from] LineageMismatch),
    /// The node was removed from the cluster, or replaced by another node.
    #[error("this node was removed from the cluster: {why}")]
    Removed {
        /// The active node's explanation, including what the operator should do.
        why: String,
    },
    /// The disk was rolled back, and lacks entries that the node has acknowledged. The node must rejoin.
    #[error(
        "this node's disk is missing log entries that the node acknowledged: it was rolled back to an older image, or \
         lost writes. The node must rejoin the cluster"
    )]
    SetBack {
        /// The addresses of the other nodes.
        peers: Vec<String>,
    },
    /// Another node runs on a copy of the same data directory. The two would share one replica id, and could vote for
    /// two leaders in one term.
    #[error(
        "another node at {peer} runs with a copy of this data directory, and the cluster uses that node. A new node \
         needs its own data directory (`twinctl node invite`)"
    )]
    Copied {
        /// The address of the other node.
        peer: String,
    },
    /// The cluster's version is newer than this node's release.
    #[error(
        "the cluster has version {version}, but this release supports up to {FORMAT_VERSION}: install the cluster's \
         release"
    )]
    NewerCluster {
        /// The cluster's version.
        version: u32,
    },
    /// Another node runs a release that is too old to work beside this one.
    #[error(
        "this release cannot work beside node {name}, which runs a release before 0.4.0: upgrade all nodes to 0.4.0 \
         first, or stop all nodes and start each with this release"
    )]
    OlderPeer {
        /// The other node's name.
        name: String,
    },
}

impl Membership {
    /// Returns a watch channel that receives the reason once this node must stop.
    pub(crate) fn given_up(&self) -> watch::Receiver<Option<NodeStopReason>> {
        self.given_up.subscribe()
    }

    /// Tells the node that it must stop.
    pub(crate) fn give_up(&self, reason: NodeStopReason) {
        self.given_up.send_replace(Some(reason));
    }

    /// Stops this node because its disk lacks acknowledged entries. A node that was started on a copy of a running
    /// node's data directory also lacks such entries. That node stops with the reason `Copied` instead, so that it does
    /// not rejoin in place of the original.
    pub(super) async fn stop_as_rolled_back(&self, set_back: NodeStopReason) {
        self.give_up(self.copied().await.unwrap_or(set_back));
    }

    /// Checks whether another process responds with this node's key at the node's previous address. The check runs once
    /// per process, and its result is cached.
    pub(super) async fn copied(&self) -> Option<NodeStopReason> {
        let peer = self.original.get_or_init(|| self.find_original()).await.clone()?;
        Some(NodeStopReason::Copied { peer })
    }

    async fn find_original(&self) -> Option<String> {
        let me = self.own_member();
        let before = self.roster.by_replica(me.replica).filter(|_| !self.directory.is_new_lineage());
        if let (Some(peers), Some(before)) = (&self.own.peers, before)
            && !before.peer.is_empty()
            && before.peer != me.peer
            && before.key == me.key
            && matches!(peers.is_cloned_at(&before.peer, me.key).await, Ok(true))
        {
            return Some(before.peer);
        }
        None
    }
}
