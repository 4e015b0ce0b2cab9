//! A new node takes the place of another one.
//!
//! **Invariant:** only a node that does not answer is replaced. One that does would lose its vote while the others need it, or the lead.

use openraft::async_runtime::watch::WatchReceiver as _;
use twin_core::refusal::Refusal;
use twin_storage::consensus::{Raft, ReplicaId};

use super::changes::NodeChangeError;
use super::overview::answers;
use super::participant::Membership;
use crate::limits::AWAY_AFTER;

impl Membership {
    /// Refused unless the node of this name and replica is lost, as far as the leader can know.
    pub(super) fn check_lost(&self, raft: &Raft, name: &str, replica: ReplicaId) -> Result<(), NodeChangeError> {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        if replica == metrics.id || answers(&metrics, replica) {
            return Err(NodeChangeError::Needed(format!(
                "{name} is still responding, and only a lost node can be replaced: invite the new node without \
                 --replace, and remove {name} once the new node has joined (`twinctl node delete {name}`)"
            )));
        }
        let time = self.directory.time()?;
        if time.now.saturating_sub(time.begun) < AWAY_AFTER {
            let message = format!("the leader changed recently, and cannot tell yet whether node {name} is offline");
            return Err(Refusal::Unavailable { message, retry_after_ms: 1000 }.into());
        }
        Ok(())
    }
}
