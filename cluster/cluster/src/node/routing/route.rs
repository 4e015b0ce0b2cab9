//! Tracks a cell's leader, and opens connections to other nodes.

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

/// This node's routing state for one cell: its role, the leader, and the links to the other replicas.
pub(crate) struct LeaderRoute {
    role: watch::Sender<NodeRole>,
    elections: Arc<Mutex<RecentElections>>,
    pub(super) peers: Option<GroupPeers>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) replica_staleness: ReplicaStaleness,
    /// The drain state. All cells of the node share it, because a drain applies to the whole node.
    pub(super) drain: Arc<DrainDeadline>,
}

impl LeaderRoute {
    /// Creates a route with no active node known yet. `peers` is `None` on a standalone node.
    pub(crate) fn new(peers: Option<GroupPeers>, clock: Arc<dyn Clock>) -> Arc<Self> {
        Self::with_drain(peers, clock, Arc::default())
    }

    /// Creates the route of another cell on this node, sharing this route's clock and drain state.
    pub(crate) fn for_another_cell(&self, peers: Option<GroupPeers>) -> Arc<Self> {
        Self::with_drain(peers, self.clock.clone(), self.drain.clone())
    }

    fn with_drain(peers: Option<GroupPeers>, clock: Arc<dyn Clock>, drain: Arc<DrainDeadline>) -> Arc<Self> {
        let role = watch::Sender::new(NodeRole::Standby { active: None });
        Arc::new(Self {
            role,
            elections: Arc::default(),
            peers,
            clock,
            replica_staleness: ReplicaStaleness::default(),
            drain,
        })
    }

    /// Keeps the role up to date until stopped. `serves` is true while this node leads and has its quorum.
    pub(crate) fn track_role(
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

    /// Calls `read` with the current role. Unlike `role`, this does not clone the value, so it suits hot paths.
    pub(crate) fn with_role<T>(&self, read: impl FnOnce(&NodeRole) -> T) -> T {
        read(&self.role.borrow())
    }

    /// Subscribes to this node's role.
    pub(crate) fn roles(&self) -> watch::Receiver<NodeRole> {
        self.role.subscribe()
    }

    /// Opens a connection to another node's REST API, on behalf of the client at the address `client`. `is_download` is
    /// true for a backup or an export.
    pub(crate) async fn open_rest(
        &self,
        to: &ClusterMember,
        client: Option<SocketAddr>,
        is_download: bool,
    ) -> io::Result<Box<dyn ByteStream>> {
        let peers = self.peers.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        peers.links().open_rest(to.replica, client, is_download).await
    }

    /// Opens a connection to the active node's device server, on behalf of a device. Also returns a future that
    /// resolves when that node is no longer the active node.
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
            // `wait_for` fails only at shutdown, when the role no longer changes.
            let _ = roles.wait_for(|role| !is_active(role)).await;
        };
        Ok((stream, changed))
    }
}
