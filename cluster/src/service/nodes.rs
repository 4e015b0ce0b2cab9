//! The nodes of the cluster, as operators and other parts of the node ask for them.

use std::io;
use std::net::SocketAddr;

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::watch;
use twin_consensus::peers::{
    ByteStream, ClusterMember, DeviceConnectionInfo, OnForwarded, OnForwardedDevice, PeerLinks,
};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_transports::link;

use super::cluster::Cluster;
use crate::limits::VOTERS_MAX;
use crate::membership::changes::NodeChangeError;
use crate::membership::invitations::JoinToken;
use crate::membership::overview::ClusterView;
use crate::membership::{NodeStopReason, SuccessorRequirement};
use crate::routing::NodeRole;

impl Cluster {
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
        self.inner.node.membership.seen_by_standby(&self.raft()?, self.gateways_summary()).await
    }

    fn overview_as(&self, leads: bool) -> Result<ClusterView, Refusal> {
        self.inner.node.membership.overview((self.inner.id, &self.raft()?), leads, self.gateways_summary())
    }

    /// Removes a node: it is a member no longer, and can come back only by a new invitation with an empty directory.
    pub async fn remove_node(&self, name: &str) -> Result<(), NodeChangeError> {
        let view = self.overview_of_all_cells().await?;
        if self.cell_ids()?.len() > 1 && view.nodes.iter().any(|node| node.name == name) {
            if let Some(cell) = self.cells().await?.into_iter().find(|cell| cell.leader.as_deref() == Some(name)) {
                let cell = cell.name;
                let message = format!("{name} leads cell {cell}: `twinctl node drain {name}` moves the lead first");
                return Err(NodeChangeError::Needed(message));
            }
            if view.nodes.len() <= VOTERS_MAX {
                let message = format!(
                    "each cell has {VOTERS_MAX} nodes, and there are no more: add one first, or have it take the place of {name} by `twinctl node \
                     invite --replace {name}`"
                );
                return Err(NodeChangeError::Needed(message));
            }
        }
        self.inner.node.membership.remove_node(&view, name).await
    }

    /// Has this node leave the lead to the others until it stops, or for an hour at most, and gives it away if it is here. Refused, and
    /// nothing changed, where no other node can lead.
    pub async fn drain(&self) -> Result<(), NodeChangeError> {
        self.inner.node.membership.drain(&self.raft()?).await?;
        // What cannot be given away now is tried again while the drain lasts.
        Ok(self.hand_over_further_cells(SuccessorRequirement::NotDrained).await?)
    }

    /// Ends the drain of this node, if it has one.
    pub async fn resume(&self) -> Result<(), NodeChangeError> {
        self.inner.node.membership.resume(&self.raft()?).await;
        Ok(())
    }

    /// Moves the lead to a node, which must have caught up. If it has no vote, it gets that of another one first.
    pub async fn prefer_node(&self, name: &str) -> Result<(), NodeChangeError> {
        self.inner.node.membership.prefer_node(&self.raft()?, &self.proven_overview().await?, name).await
    }

    /// Makes an invitation for one node, which ends after an hour. `replaces`: the name of a member that is lost, which goes once the new
    /// node has caught up.
    pub async fn invite_node(
        &self,
        ca: String,
        replaces: Option<String>,
    ) -> Result<(JoinToken, WallTime), NodeChangeError> {
        self.inner.node.membership.invite_node(&self.raft()?, ca, replaces, &*self.inner.node.options.random).await
    }

    /// Says where REST clients and gateways reach this node, for other nodes and for people.
    pub fn reached_at(&self, http: String, quic: String) {
        if self.inner.node.membership.own.reached_at.set((http, quic)).is_ok() {
            self.inner.node.tasks.spawn(self.inner.node.membership.clone().announce());
        }
    }

    /// This node's current role in the cluster.
    pub fn role(&self) -> NodeRole {
        self.inner.route.role()
    }

    /// Would a request be answered now, here or by the active node? A standby asks that one, and may wait for as long as its own requests would.
    pub async fn answers(&self) -> bool {
        let Ok(raft) = self.raft() else { return false };
        self.is_ready() || !self.role().is_active() && self.inner.route.reaches_leader(&raft).await
    }

    /// Time for which this node has led and committed nothing, once that is too long; no other node could take over meanwhile. Needs none of the threads
    /// that commit.
    pub fn standstill(&self) -> Option<std::time::Duration> {
        *self.inner.node.membership.standstill.lock()
    }

    /// Names of the further cells that this node leads and that have committed nothing for too long, each with that time. Needs none of the
    /// threads that commit. A cell that has lost its majority is not among them.
    pub fn stalled_cells(&self) -> Vec<(String, std::time::Duration)> {
        let stalled = self.inner.node.membership.stalled_cells.lock().clone();
        stalled
            .into_iter()
            .filter(|(cell, _)| self.further_cell(*cell).is_some_and(|part| part.is_ready()))
            .filter_map(|(cell, time)| Some((self.inner.node.registry.cell_row(cell).ok()??.name, time)))
            .collect()
    }

    /// Would a request have been answered lately, here or by the active node?
    pub fn would_answer(&self) -> bool {
        let has_active = || self.with_role(|role| matches!(role, NodeRole::Standby { active: Some(_) }));
        self.is_ready() || has_active() && self.inner.route.hears_leader()
    }

    /// Looks at the role, for those who ask often.
    pub fn with_role<T>(&self, look: impl FnOnce(&NodeRole) -> T) -> T {
        self.inner.route.with_role(look)
    }

    /// Subscribes to this node's role.
    pub fn roles(&self) -> watch::Receiver<NodeRole> {
        self.inner.route.roles()
    }

    /// All nodes but this one, as its copy of the directory has them.
    pub fn other_nodes(&self) -> Vec<ClusterMember> {
        self.inner.node.membership.others()
    }

    /// This node, as its copy of the directory has it. Its number is 0 until there are rows.
    pub fn this_node(&self) -> ClusterMember {
        self.inner.node.membership.this_node()
    }

    /// Opens a connection to the REST of another node, on behalf of a client at this address. `is_download`: for a backup or an export, of
    /// which more is under way at a time.
    pub async fn open_rest(
        &self,
        to: &ClusterMember,
        client: Option<SocketAddr>,
        is_download: bool,
    ) -> io::Result<Box<dyn ByteStream>> {
        self.inner.route.open_rest(to, client, is_download).await
    }

    /// Sets the handler for connections that standbys open to this node's REST.
    pub fn on_forwarded(&self, serve: OnForwarded) {
        if let Some(peers) = &self.inner.node.peers {
            peers.on_forwarded(serve);
        }
    }

    /// Opens a connection to what serves devices on the active node, on behalf of one that reached this standby. The future resolves when
    /// another node is active, or none.
    pub async fn open_device(
        &self,
        client: DeviceConnectionInfo,
    ) -> io::Result<(Box<dyn link::ByteStream>, impl Future<Output = ()> + Send + use<>)> {
        self.inner.route.open_device(client).await
    }

    /// Sets the handler for devices that standbys forward to this node.
    pub fn on_device(&self, serve: OnForwardedDevice) {
        if let Some(peers) = &self.inner.node.peers {
            peers.on_device(serve);
        }
    }

    /// Index of the last log entry that is gone: a copy that lacks it gets a snapshot.
    pub fn log_begins_at(&self) -> Option<u64> {
        self.raft().ok()?.metrics().borrow_watched().purged.map(|log_id| log_id.index)
    }

    /// Is another node being sent a copy of all twins, or catching up behind one?
    pub fn has_copied(&self) -> bool {
        self.inner.node.peers.as_ref().is_some_and(PeerLinks::has_copied)
    }

    /// Turns to `Some`, with the reason, when this node must stop, as its cluster goes on without it.
    pub fn given_up(&self) -> watch::Receiver<Option<NodeStopReason>> {
        self.inner.node.membership.given_up()
    }

    /// Gives the lead to another voter that has caught up, and resolves when it has it. Refused where there is none.
    pub async fn hand_over(&self) -> Result<(), Refusal> {
        self.inner.node.membership.hand_over_to(&self.raft()?, SuccessorRequirement::Voter).await
    }

    /// Hands over all leads that this node has, before it stops. It keeps leading the cells that it cannot hand over.
    pub async fn hand_over_all(&self) {
        if self.role().is_active()
            && !self.is_alone().await
            && let Err(refusal) = self.hand_over().await
        {
            tracing::info!(%refusal, "the lead is not handed over yet");
        }
        if let Err(refusal) = self.hand_over_further_cells(SuccessorRequirement::Voter).await {
            tracing::info!(%refusal, "the lead of a further cell is not handed over yet");
        }
    }
}
