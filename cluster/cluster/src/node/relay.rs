//! Relays requests to a cell's leader through a third node, while the direct link to the leader is down.
//!
//! **Invariant:** a request passes through at most one relay, which must be in contact with the leader.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_consensus::refusals::owner_changed;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::consensus::ReplicaId;

use super::handle::NodeHandle;
use super::peer_requests::{MemberRequest, encode_response};
use crate::limits::{PEER_REQUEST_TIMEOUT, SILENT_AFTER};
use crate::node::routing::NodeRole;

/// A request to relay a [`MemberRequest`]. It is encoded like a variant of `MemberRequest`, but is a separate type so
/// that relay requests cannot nest.
#[derive(Serialize, Deserialize)]
pub(super) enum RelayRequest<R> {
    /// Forwards the enclosed request to the leader of the given cell.
    Relay(CellId, R),
}

impl NodeHandle {
    /// Tries each other node as a relay, skipping unresponsive nodes. Returns `None` if no relay got a final response
    /// from the leader.
    pub(super) async fn ask_through_others<A: DeserializeOwned>(
        &self,
        cell: CellId,
        request: &MemberRequest,
    ) -> Option<Result<A, Refusal>> {
        let silent = match self.role_in(cell) {
            NodeRole::Standby { active } => active.map(|leader| leader.replica),
            NodeRole::Active | NodeRole::TakingOver => return None,
        };
        for node in self.other_nodes().into_iter().filter(|node| Some(node.replica) != silent) {
            if self.is_node_silent(node.replica) {
                continue;
            }
            match self.exchange(node.replica, &RelayRequest::Relay(cell, request)).await {
                Err(Refusal::Unavailable { .. }) => {}
                answer => return Some(answer),
            }
        }
        None
    }

    /// Whether a node has stopped sending its periodic reports. A request to that node would only time out.
    pub(super) fn is_node_silent(&self, node: ReplicaId) -> bool {
        let silence = self.peers.as_ref().and_then(|peers| peers.silences().remove(&node));
        silence.is_some_and(|silence| silence >= SILENT_AFTER)
    }

    /// Passes a request to the leader of a cell, and returns its encoded response.
    pub(super) async fn relay(&self, cell: CellId, request: MemberRequest) -> Vec<u8> {
        let response = match (self.role_in(cell), &self.peers) {
            (NodeRole::Active, _) => return self.answer(request).await,
            (NodeRole::Standby { active: Some(leader) }, Some(peers)) if !self.is_cell_down(cell) => {
                timeout(PEER_REQUEST_TIMEOUT, peers.ask_encoded(leader.replica, &request))
                    .await
                    .ok()
                    .and_then(Result::ok)
            }
            _ => None,
        };
        response.unwrap_or_else(|| encode_response::<()>(&Err(owner_changed())))
    }
}
