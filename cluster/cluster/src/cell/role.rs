//! This node's role in a cell, and its connections to the cell's leader.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::watch;
use twin_consensus::peers::{ByteStream, ClusterMember, DeviceConnectionInfo};
use twin_consensus::{RaftGroup, is_sole_voter};
use twin_core::refusal::Refusal;
use twin_transports::link;

use super::handle::CellHandle;
use crate::node::membership::SuccessorRequirement;
use crate::node::membership::overview::ClusterView;
use crate::node::routing::NodeRole;

impl CellHandle {
    /// This node's view of the cluster's nodes. The leader knows the state of all nodes; any other node knows only its
    /// own.
    pub fn overview(&self) -> Result<ClusterView, Refusal> {
        self.overview_as(self.is_ready())
    }

    /// Like `overview`, for callers that act on the result. Refused unless this node's leadership is confirmed.
    pub async fn proven_overview(&self) -> Result<ClusterView, Refusal> {
        self.committed_before().await?;
        self.overview_as(true)
    }

    /// The cluster's nodes according to the local replica, and which of them respond right now. Works without a leader.
    pub async fn overview_stale(&self) -> Result<ClusterView, Refusal> {
        if self.is_ready() {
            return self.overview();
        }
        self.node.membership.seen_by_standby(&self.raft()?, self.gateways_summary()).await
    }

    fn overview_as(&self, leads: bool) -> Result<ClusterView, Refusal> {
        self.node.membership.overview((self.id, &self.raft()?), leads, self.gateways_summary())
    }

    /// This node's current role in the cell.
    pub fn role(&self) -> NodeRole {
        self.route.role()
    }

    /// Whether this node or the leader could answer a request now. On a standby, this probes the leader, and may block
    /// for as long as a forwarded request would.
    pub async fn answers(&self) -> bool {
        let Ok(raft) = self.raft() else { return false };
        self.is_ready() || !self.role().is_active() && self.route.reaches_leader(&raft).await
    }

    /// Whether this node is ready as the leader, or has recently heard from the leader. Sends no request.
    pub fn would_answer(&self) -> bool {
        let has_active = || self.with_role(|role| matches!(role, NodeRole::Standby { active: Some(_) }));
        self.is_ready() || has_active() && self.route.hears_leader()
    }

    /// Calls `read` with the current role. Avoids cloning the role on hot paths.
    pub fn with_role<T>(&self, read: impl FnOnce(&NodeRole) -> T) -> T {
        self.route.with_role(read)
    }

    /// Subscribes to this node's role.
    pub fn roles(&self) -> watch::Receiver<NodeRole> {
        self.route.roles()
    }

    /// Opens a connection to another node's REST API on behalf of `client`. Set `is_download` for a backup or an
    /// export, which uses a separate link that allows more data in flight.
    pub async fn open_rest(
        &self,
        to: &ClusterMember,
        client: Option<SocketAddr>,
        is_download: bool,
    ) -> io::Result<Box<dyn ByteStream>> {
        self.route.open_rest(to, client, is_download).await
    }

    /// Opens a connection to the leader's MQTT server on behalf of a device that connected to this standby. Returns the
    /// stream, and a future that resolves when the connected node no longer leads.
    pub async fn open_device(
        &self,
        client: DeviceConnectionInfo,
    ) -> io::Result<(Box<dyn link::ByteStream>, impl Future<Output = ()> + Send + use<>)> {
        self.route.open_device(client).await
    }

    /// Index of the last purged log entry. A replica that lacks this entry is sent a snapshot.
    pub fn log_begins_at(&self) -> Option<u64> {
        self.raft().ok()?.metrics().borrow_watched().purged.map(|log_id| log_id.index)
    }

    /// Transfers the leadership to another voter that has caught up, and resolves once that voter leads. Refused if
    /// there is no such voter.
    pub async fn hand_over(&self) -> Result<(), Refusal> {
        self.node.membership.hand_over_to(&self.raft()?, SuccessorRequirement::Voter).await
    }

    /// Whether this node is the only voter.
    pub async fn is_alone(&self) -> bool {
        match self.raft() {
            Ok(raft) => is_sole_voter(&raft).await,
            Err(_) => false,
        }
    }

    /// Whether this node is a voter.
    pub fn votes(&self) -> bool {
        self.raft().is_ok_and(|raft| raft.voter_ids().any(|voter| voter == self.node.membership.own.replica))
    }

    pub(crate) async fn until_leading(&self) {
        for mut ready in [self.directory.readiness(), self.store.readiness()] {
            // The senders live as long as this handle.
            let _ = ready.wait_for(|ready| *ready).await;
        }
    }

    /// Resolves once this node leads the cell and accepts writes.
    pub async fn ready(&self) {
        self.until_leading().await;
    }

    /// Resolves once this node either accepts writes as the cell's leader, or is no longer the active node.
    pub async fn ready_or_standby(&self) {
        let mut roles = self.roles();
        tokio::select! {
            () = self.until_leading() => {}
            // The sender lives as long as this handle.
            _ = roles.wait_for(|role| !role.is_active()) => {}
        }
    }

    /// Whether this node leads the cell and accepts writes.
    pub fn is_ready(&self) -> bool {
        *self.directory.readiness().borrow() && *self.store.readiness().borrow()
    }

    /// For tests: simulates a leader with a higher term that briefly takes over the cell. Commands in flight are
    /// refused or get an unknown outcome, the grains are discarded, and this node must be elected again.
    #[doc(hidden)]
    pub async fn usurp(&self) {
        let raft = self.group.lock().as_ref().map(RaftGroup::raft);
        if let Some(raft) = raft {
            RaftGroup::usurp(&raft).await;
        }
    }

    /// An upper bound on the local replica's staleness; `None` if this node has not heard from a leader since it
    /// started.
    pub fn staleness(&self) -> Option<Duration> {
        self.route.staleness()
    }

    /// The Raft term in which this node leads; `None` if it is not the leader.
    pub fn led_term(&self) -> Option<u64> {
        self.is_ready().then(|| self.store.term())
    }
}
