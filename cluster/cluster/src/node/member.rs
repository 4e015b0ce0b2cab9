//! This node as a member of the cluster: its addresses, its health, and leadership transfers.

use futures_util::future::join_all;
use tokio::sync::watch;
use twin_consensus::peers::ClusterMember;
use twin_consensus::peers::{OnForwarded, OnForwardedDevice, PeerLinks};
use twin_core::refusal::Refusal;
use twin_storage::consensus::Raft;

use super::handle::NodeHandle;
use crate::cell::CellHandle;
use crate::node::membership::changes::NodeChangeError;
use crate::node::membership::{NodeStopReason, SuccessorRequirement};

impl NodeHandle {
    /// Transfers leadership of every further cell that this node leads.
    pub(crate) async fn hand_over_further_cells(&self, successor: SuccessorRequirement) -> Result<(), Refusal> {
        let parts: Vec<CellHandle> = self.further_cells.lock().values().cloned().collect();
        let mut handed_over = Ok(());
        for part in parts.iter().filter(|part| part.role().is_active()) {
            let raft: Raft = part.raft()?;
            let given = self.membership.hand_over_to(&raft, successor).await;
            handed_over = handed_over.and(given);
        }
        handed_over
    }

    /// Drains this node: it hands over the cells that it leads, and avoids leading until it stops, for at most an hour.
    /// Fails without effect if this is the only node, or if it leads the first cell and cannot hand that cell over. If
    /// the handover of a further cell fails, returns that error, but the node stays drained.
    pub async fn drain(&self) -> Result<(), NodeChangeError> {
        self.membership.drain(&self.first_cell().raft()?).await?;

        // A transfer that fails now is retried while the drain lasts.
        let handed_over = self.hand_over_further_cells(SuccessorRequirement::NotDrained).await;
        self.report_drain_to_further_cells().await;
        Ok(handed_over?)
    }

    /// Ends this node's drain, if one is in progress.
    pub async fn resume(&self) -> Result<(), NodeChangeError> {
        self.membership.resume(&self.first_cell().raft()?).await;
        self.report_drain_to_further_cells().await;
        Ok(())
    }

    /// Sends this node's drain state to the leader of each further cell that it replicates, since each leader chooses
    /// its own successor.
    async fn report_drain_to_further_cells(&self) {
        let parts: Vec<CellHandle> = self.further_cells.lock().values().cloned().collect();
        let report = async |part: &CellHandle| {
            if let Ok(raft) = part.raft() {
                self.membership.report_drain_to_leader(&raft, &part.route).await;
            }
        };
        join_all(parts.iter().map(report)).await;
    }

    /// Sets the addresses at which REST clients and gateways reach this node, and starts announcing them to the
    /// cluster.
    pub fn reached_at(&self, http: String, quic: String) {
        if self.membership.own.reached_at.set((http, quic)).is_ok() {
            self.tasks.spawn(self.membership.clone().announce());
        }
    }

    /// How long this node has led the first cell without a commit; `None` unless that time is long enough to count as a
    /// stall. Measured on Raft's threads, so it works even if the committer's threads are blocked.
    pub fn standstill(&self) -> Option<std::time::Duration> {
        *self.membership.standstill.lock()
    }

    /// The stalled further cells that this node leads: each cell's name, and its time without a commit. Works even if
    /// the threads that commit are blocked. Excludes cells that have lost their majority.
    pub fn stalled_cells(&self) -> Vec<(String, std::time::Duration)> {
        let stalled = self.membership.stalled_cells.lock().clone();
        stalled
            .into_iter()
            .filter(|(cell, _)| self.further_cell(*cell).is_some_and(|part| part.is_ready()))
            .filter_map(|(cell, time)| Some((self.registry.cell_row(cell).ok()??.name, time)))
            .collect()
    }

    /// All other nodes, according to the local registry.
    pub fn other_nodes(&self) -> Vec<ClusterMember> {
        self.membership.others()
    }

    /// This node, according to the local registry. Its node number is 0 until the registry has rows.
    pub fn this_node(&self) -> ClusterMember {
        self.membership.this_node()
    }

    /// Sets the handler for REST connections that standbys forward to this node.
    pub fn on_forwarded(&self, serve: OnForwarded) {
        if let Some(peers) = &self.peers {
            peers.on_forwarded(serve);
        }
    }

    /// Sets the handler for MQTT device connections that standbys forward to this node.
    pub fn on_device(&self, serve: OnForwardedDevice) {
        if let Some(peers) = &self.peers {
            peers.on_device(serve);
        }
    }

    /// Whether another node is receiving a snapshot from this node, or catching up after one.
    pub fn is_sending_snapshot(&self) -> bool {
        self.peers.as_ref().is_some_and(PeerLinks::is_sending_snapshot)
    }

    /// Returns a watch channel that receives a stop reason once this node is no longer part of the cluster.
    pub fn given_up(&self) -> watch::Receiver<Option<NodeStopReason>> {
        self.membership.given_up()
    }

    /// Transfers all of this node's leaderships before it stops. The node keeps leading the cells that it cannot hand
    /// over.
    pub async fn hand_over_all(&self) {
        self.announce_stop().await;
        if self.first_cell().role().is_active()
            && !self.first_cell().is_alone().await
            && let Err(refusal) = self.first_cell().hand_over().await
        {
            tracing::info!(%refusal, "failed to transfer leadership of the main Raft group before stopping");
        }
        if let Err(refusal) = self.hand_over_further_cells(SuccessorRequirement::Voter).await {
            tracing::info!(%refusal, "failed to transfer leadership of a cell (Raft group) before stopping");
        }
    }
}
