//! The way to the other nodes.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use twin_consensus::peers::{ByteStream, ClusterMember, DeviceConnectionInfo, GroupPeers, MemberLookup};
use twin_core::clock::Clock;
use twin_storage::consensus::Raft;
use twin_transports::link;

use super::copy::ReplicaStaleness;
use super::drain::DrainDeadline;
use super::elections::RecentElections;
use super::role::{NodeRole, watch_role};

/// The leader of a cell, and the way to it and to the others.
pub(crate) struct LeaderRoute {
    role: watch::Sender<NodeRole>,
    elections: Arc<Mutex<RecentElections>>,
    pub(super) peers: Option<GroupPeers>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) copy_age: ReplicaStaleness,
    /// The node's own: all its cells leave their leads to others together.
    pub(super) drain: Arc<DrainDeadline>,
}

impl LeaderRoute {
    /// Creates a route with no active node known yet. `peers` is `None` for a node by itself.
    pub(crate) fn new(peers: Option<GroupPeers>, clock: Arc<dyn Clock>) -> Arc<Self> {
        Self::with_drain(peers, clock, Arc::default())
    }

    /// Creates the route of another cell on this node, sharing this one's clock and drain state.
    pub(crate) fn beside(&self, peers: Option<GroupPeers>) -> Arc<Self> {
        Self::with_drain(peers, self.clock.clone(), self.drain.clone())
    }

    fn with_drain(peers: Option<GroupPeers>, clock: Arc<dyn Clock>, drain: Arc<DrainDeadline>) -> Arc<Self> {
        let role = watch::Sender::new(NodeRole::Standby { active: None });
        Arc::new(Self { role, elections: Arc::default(), peers, clock, copy_age: ReplicaStaleness::default(), drain })
    }

    /// Keeps the role up to date until stopped. `serves`: this node leads, and has not lost its quorum.
    pub(crate) fn keep_role(
        &self,
        raft: Raft,
        nodes: Arc<dyn MemberLookup>,
        serves: watch::Receiver<bool>,
        stop: CancellationToken,
    ) -> impl Future<Output = ()> + use<> {
        let elections = Arc::clone(&self.elections);
        let clock = Arc::clone(&self.clock);
        let has_leader = move |term| elections.lock().note_leader(term, clock.monotonic());
        watch_role(raft, nodes, serves, self.role.clone(), has_leader, stop)
    }

    /// Counts the cell's elections that this node saw in the last [`crate::limits::ELECTIONS_COUNTED_FOR`].
    pub(crate) fn recent_elections(&self) -> u64 {
        self.elections.lock().count(self.clock.monotonic())
    }

    /// This node's current role in the cluster.
    pub(crate) fn role(&self) -> NodeRole {
        self.role.borrow().clone()
    }

    /// Looks at the role, for those who ask often.
    pub(crate) fn with_role<T>(&self, look: impl FnOnce(&NodeRole) -> T) -> T {
        look(&self.role.borrow())
    }

    /// Subscribes to this node's role.
    pub(crate) fn roles(&self) -> watch::Receiver<NodeRole> {
        self.role.subscribe()
    }

    /// Opens a connection to the REST of another node, on behalf of a client at this address. `is_download`: for a backup or an export.
    pub(crate) async fn open_rest(
        &self,
        to: &ClusterMember,
        client: Option<SocketAddr>,
        is_download: bool,
    ) -> io::Result<Box<dyn ByteStream>> {
        let peers = self.peers.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        peers.links().open_rest(to.replica, client, is_download).await
    }

    /// Opens a connection to what serves devices on the active node, on behalf of one. The future resolves when another node is active, or
    /// none.
    pub(crate) async fn open_device(
        &self,
        client: DeviceConnectionInfo,
    ) -> io::Result<(Box<dyn link::ByteStream>, impl Future<Output = ()> + Send + use<>)> {
        let mut roles = self.roles();
        let (Some(peers), NodeRole::Standby { active: Some(active) }) = (&self.peers, self.role()) else {
            return Err(io::Error::new(
                io::ErrorKind::NotConnected,
                "cannot forward the connection: no active node (leader) is known",
            ));
        };
        let stream = peers.links().open_device(active.replica, client).await?;
        let is_active =
            move |role: &NodeRole| matches!(role, NodeRole::Standby { active: Some(now) } if now.node == active.node);
        let changed = async move {
            // Where the node stops, the role no longer changes.
            let _ = roles.wait_for(|role| !is_active(role)).await;
        };
        Ok((stream, changed))
    }
}
