//! Checks that a node may be replaced by a new one.
//!
//! **Invariant:** only an unresponsive node is replaced. A responsive node would lose its vote or its leadership while
//! the others need it.

use openraft::async_runtime::watch::WatchReceiver as _;
use twin_core::refusal::Refusal;
use twin_storage::consensus::{Raft, ReplicaId};

use super::changes::NodeChangeError;
use super::overview::answers;
use super::participant::Membership;
use crate::limits::NODE_OFFLINE_AFTER;

impl Membership {
    /// Fails unless the node with this name and replica id is lost, as far as the leader can tell.
    pub(crate) fn check_lost(&self, raft: &Raft, name: &str, replica: ReplicaId) -> Result<(), NodeChangeError> {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        if replica == metrics.id || answers(&metrics, replica) {
            return Err(NodeChangeError::Needed(format!(
                "{name} is still responding, and only a lost node can be replaced: invite the new node without \
                 --replace, and remove {name} once the new node has joined (`twinctl node delete {name}`)"
            )));
        }
        let time = self.directory.time()?;
        if time.now.saturating_sub(time.begun) < NODE_OFFLINE_AFTER {
            let message = format!("the leader changed recently, and cannot tell yet whether node {name} is offline");
            return Err(Refusal::Unavailable { message, retry_after_ms: 1000 }.into());
        }
        Ok(())
    }
}
