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
    /// The nodes, as this one sees them: the active one knows all, others know themselves.
    pub fn overview(&self) -> Result<ClusterView, Refusal> {
        self.overview_as(self.is_ready())
    }

    /// Returns the `overview` for callers that act on it: refused unless this node is proven to be the active one.
    pub async fn proven_overview(&self) -> Result<ClusterView, Refusal> {
        self.committed_before().await?;
        self.overview_as(true)
    }

    /// The nodes by this one's own copy, also while none leads: with those that answer it now.
    pub async fn overview_of_copy(&self) -> Result<ClusterView, Refusal> {
        if self.is_ready() {
            return self.overview();
        }
        self.node.membership.seen_by_standby(&self.raft()?, self.gateways_summary()).await
    }

    fn overview_as(&self, leads: bool) -> Result<ClusterView, Refusal> {
        self.node.membership.overview((self.id, &self.raft()?), leads, self.gateways_summary())
    }

    /// This node's current role in the cluster.
    pub fn role(&self) -> NodeRole {
        self.route.role()
    }

    /// Would a request be answered now, here or by the active node? A standby asks that one, and may wait for as long as its own requests would.
    pub async fn answers(&self) -> bool {
        let Ok(raft) = self.raft() else { return false };
        self.is_ready() || !self.role().is_active() && self.route.reaches_leader(&raft).await
    }

    /// Would a request have been answered lately, here or by the active node?
    pub fn would_answer(&self) -> bool {
        let has_active = || self.with_role(|role| matches!(role, NodeRole::Standby { active: Some(_) }));
        self.is_ready() || has_active() && self.route.hears_leader()
    }

    /// Looks at the role, for those who ask often.
    pub fn with_role<T>(&self, look: impl FnOnce(&NodeRole) -> T) -> T {
        self.route.with_role(look)
    }

    /// Subscribes to this node's role.
    pub fn roles(&self) -> watch::Receiver<NodeRole> {
        self.route.roles()
    }

    /// Opens a connection to the REST of another node, on behalf of a client at this address. `is_download`: for a backup or an export, of
    /// which more is under way at a time.
    pub async fn open_rest(
        &self,
        to: &ClusterMember,
        client: Option<SocketAddr>,
        is_download: bool,
    ) -> io::Result<Box<dyn ByteStream>> {
        self.route.open_rest(to, client, is_download).await
    }

    /// Opens a connection to what serves devices on the active node, on behalf of one that reached this standby. The future resolves when
    /// another node is active, or none.
    pub async fn open_device(
        &self,
        client: DeviceConnectionInfo,
    ) -> io::Result<(Box<dyn link::ByteStream>, impl Future<Output = ()> + Send + use<>)> {
        self.route.open_device(client).await
    }

    /// Index of the last log entry that is gone: a copy that lacks it gets a snapshot.
    pub fn log_begins_at(&self) -> Option<u64> {
        self.raft().ok()?.metrics().borrow_watched().purged.map(|log_id| log_id.index)
    }

    /// Gives the lead to another voter that has caught up, and resolves when it has it. Refused where there is none.
    pub async fn hand_over(&self) -> Result<(), Refusal> {
        self.node.membership.hand_over_to(&self.raft()?, SuccessorRequirement::Voter).await
    }

    /// Can nobody else lead?
    pub async fn is_alone(&self) -> bool {
        match self.raft() {
            Ok(raft) => is_sole_voter(&raft).await,
            Err(_) => false,
        }
    }

    /// Does this node vote?
    pub fn votes(&self) -> bool {
        self.raft().is_ok_and(|raft| raft.voter_ids().any(|voter| voter == self.node.membership.own.replica))
    }

    pub(crate) async fn until_leading(&self) {
        for mut ready in [self.directory.readiness(), self.store.readiness()] {
            // The senders live as long as this handle.
            let _ = ready.wait_for(|ready| *ready).await;
        }
    }

    /// Resolves once a write would commit.
    pub async fn ready(&self) {
        self.until_leading().await;
    }

    /// Resolves once a write would commit, here or on another node: also when this one loses the lead that it waits for.
    pub async fn ready_or_standby(&self) {
        let mut roles = self.roles();
        tokio::select! {
            () = self.until_leading() => {}
            // The sender lives as long as this handle.
            _ = roles.wait_for(|role| !role.is_active()) => {}
        }
    }

    /// Would a write commit now?
    pub fn is_ready(&self) -> bool {
        *self.directory.readiness().borrow() && *self.store.readiness().borrow()
    }

    /// Lets a leader of a higher term, which does not exist, take the cell over for a moment: whatever is in flight is refused or
    /// unknown, the grains are thrown away, and this node must be elected again. For tests of just that.
    #[doc(hidden)]
    pub async fn usurp(&self) {
        let raft = self.group.lock().as_ref().map(RaftGroup::raft);
        if let Some(raft) = raft {
            RaftGroup::usurp(&raft).await;
        }
    }

    /// How old the copy may be at most; `None`: this node has not heard of a leader since it started.
    pub fn staleness(&self) -> Option<Duration> {
        self.route.staleness()
    }

    /// Term in which this node leads; `None`: it does not.
    pub fn led_term(&self) -> Option<u64> {
        self.is_ready().then(|| self.store.term())
    }
}
