//! The cluster overview on a node that does not lead, built from its own replica and by probing the other nodes. This
//! is the only overview available without a majority.

use futures_util::future::join_all;
use tokio::time::timeout;
use twin_core::refusal::Refusal;
use twin_storage::consensus::Raft;

use super::overview::{ClusterView, NodeState, NodeView};
use super::participant::Membership;
use crate::cell::gateways::GatewaysSummary;
use crate::limits::PRESENCE_TIMEOUT;

impl Membership {
    /// Lists the nodes in the local registry, and probes each for its current state.
    pub(crate) async fn seen_by_standby(&self, raft: &Raft, gateways: GatewaysSummary) -> Result<ClusterView, Refusal> {
        let mut view = self.overview((crate::FIRST_CELL, raft), false, gateways)?;
        let me = self.this_node().name;
        let states = join_all(view.nodes.iter().map(|node| self.state_of(node, node.name == me))).await;
        for (node, state) in view.nodes.iter_mut().zip(states) {
            node.state = state;
        }
        let active = view.nodes.iter().find(|node| node.state == NodeState::Active);
        view.active = active.map(|node| node.name.clone());
        Ok(view)
    }

    /// Probes a node's state. A node counts as offline if a node of another lineage responds at its address.
    async fn state_of(&self, node: &NodeView, is_here: bool) -> NodeState {
        let (Some(peers), Some(peer)) = (&self.own.peers, &node.peer) else { return node.state };
        if is_here {
            return node.state;
        }
        let is_ours = |lineage| self.directory.cell().is_ok_and(|cell| cell.lineage == lineage);
        match timeout(PRESENCE_TIMEOUT, peers.ask_presence(peer)).await {
            Ok(Ok(presence)) if is_ours(presence.lineage) => match (presence.leads, node.voter) {
                (true, _) => NodeState::Active,
                (false, true) => NodeState::Standby,
                (false, false) => NodeState::Learner,
            },
            _ => NodeState::Away,
        }
    }
}
