//! Changes that operators make to the cluster's nodes.

use twin_consensus::boxed_future;
use twin_core::refusal::Refusal;
use twin_storage::consensus::Raft;

use super::handover::SuccessorRequirement;
use super::overview::{ClusterView, NodeState};
use super::participant::Membership;

/// Why a change to the cluster's nodes is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeChangeError {
    /// No node has this name.
    #[error("there is no node {name}; `twinctl node list` lists them")]
    NotFound {
        /// The node name that was requested.
        name: String,
    },
    /// The cluster's current state does not allow the change, for example because the node is needed for a majority.
    #[error("{0}")]
    Needed(String),
    /// The registry or the Raft group refused the operation.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl From<NodeChangeError> for Refusal {
    fn from(error: NodeChangeError) -> Self {
        match error {
            NodeChangeError::Refused(refusal) => refusal,
            other => Self::Invalid { message: other.to_string() },
        }
    }
}

impl Membership {
    /// Transfers leadership to a node, which must have caught up. A learner first takes over another node's vote.
    #[boxed_future]
    pub(crate) async fn prefer_node(&self, raft: &Raft, view: &ClusterView, name: &str) -> Result<(), NodeChangeError> {
        let node = view.nodes.iter().find(|node| node.name == name);
        let node = node.ok_or_else(|| NodeChangeError::NotFound { name: name.to_owned() })?;

        if node.state == NodeState::Active {
            return Ok(self.directory.edit_cluster(|cluster| cluster.preferred = Some(self.own.replica)).await?);
        }
        if node.is_leaving || node.draining == Some(true) && node.state != NodeState::Away {
            let state = if node.is_leaving { "leaving" } else { "being drained" };
            let message = format!("{name} is {state}: run `twinctl node resume {name}` first");
            return Err(NodeChangeError::Needed(message));
        }

        let nodes = self.directory.node_table().nodes()?;
        let row = nodes.iter().map(|(_, row)| row).find(|row| row.name == name);
        let row = row.ok_or_else(|| NodeChangeError::NotFound { name: name.to_owned() })?;
        // A replacement node may take over only the vote of the node that it replaces. Otherwise the cluster would be
        // one voter short once the replaced node is removed.
        if !node.voter && row.replaces.is_some() && view.nodes.iter().filter(|node| node.voter).count() > 1 {
            return Err(NodeChangeError::Needed(format!(
                "{name} is replacing another node, and becomes a voter once it has caught up: try again then"
            )));
        }

        self.record_preferred(raft, row.replica).await?;
        self.hand_over_to(raft, SuccessorRequirement::Is(row.replica)).await?;
        Ok(())
    }
}
