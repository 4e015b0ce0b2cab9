//! The cluster's nodes, for features that keep data on each of them.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::timeout;
use twin_consensus::peers::{ClusterMember, PeerLinks};
use twin_consensus::refusals::owner_changed;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_storage::consensus::ReplicaId;

use crate::FIRST_CELL;
use crate::feature::Feature;
use crate::feature::FeatureContext;
use crate::feature::requests::{answer_to_completion, envelope};
use crate::limits::PEER_REQUEST_TIMEOUT;
use crate::node::membership::is_majority;

/// The cluster's nodes.
#[derive(Clone, Copy)]
pub struct Nodes<'a>(pub &'a FeatureContext);

impl Nodes<'_> {
    /// This node.
    pub fn this_node(self) -> ClusterMember {
        self.0.cell.node().this_node()
    }

    /// The other nodes, starting with the node that this node heard from most recently.
    pub fn other_nodes(self) -> Vec<ClusterMember> {
        let silences = self.0.cell.node.peers.as_ref().map_or_default(PeerLinks::silences);
        let mut nodes = self.0.cell.node().other_nodes();
        nodes.sort_by_key(|node| silences.get(&node.replica).copied().unwrap_or(Duration::MAX));
        nodes
    }

    /// The current wall-clock times of the other nodes. Omits nodes that do not respond in time.
    pub async fn other_wall_clocks(self) -> Result<Vec<WallTime>, Refusal> {
        self.0.cell.node().other_wall_clocks().await
    }

    /// Whether these nodes include a majority of the cell's voters. During a membership change, they need a majority of
    /// both the old and the new voters.
    pub fn is_majority(self, nodes: &BTreeSet<ReplicaId>) -> Result<bool, Refusal> {
        Ok(is_majority(&self.0.cell.raft()?, nodes))
    }

    /// Like [`FeatureContext::confirm_registry`], but a standby starts its own ReadIndex round instead of waiting for
    /// the next periodic round.
    pub async fn catch_up_registry(self) -> Result<(), Refusal> {
        let first = self.0.cell.node().first_cell();
        if first.role().is_active() {
            return first.committed_before().await;
        }
        let raft = first.raft()?;
        let caught_up = timeout(PEER_REQUEST_TIMEOUT, first.route.catch_up(&raft)).await;
        caught_up.ok().and_then(Result::ok).ok_or_else(owner_changed)
    }

    /// Sends a request to the feature's instance in the first cell on `node`, which may be this node. Uses the separate
    /// download connection, so large responses do not delay Raft messages.
    pub async fn ask_node<F: Feature>(self, node: ReplicaId, request: F::Request) -> Result<F::Response, Refusal> {
        let Some(peers) = self.0.cell.node.peers.as_ref().filter(|peers| peers.replica() != node) else {
            return answer_to_completion::<F>(self.0.first_cell(), request).await;
        };
        let request = envelope(F::REQUEST_NAME, FIRST_CELL, request);
        let response = timeout(F::REQUEST_TIMEOUT, peers.ask_for_download(node, &request)).await;
        response.ok().and_then(Result::ok).unwrap_or_else(|| {
            Err(Refusal::Unavailable {
                message: "the request needs another node of the cluster, which did not respond (`twinctl node list` \
                shows which nodes are offline)"
                    .to_owned(),
                retry_after_ms: 1000,
            })
        })
    }
}
