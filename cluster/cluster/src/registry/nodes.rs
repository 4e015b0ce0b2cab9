//! Inviting nodes, and choosing the active node.

use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;

use super::CellView;
use super::handle::RegistryHandle;
use crate::node::membership::changes::NodeChangeError;
use crate::node::membership::invitations::JoinToken;
use crate::node::membership::overview::NodeState;

impl RegistryHandle {
    /// Names of the nodes that do not respond to this node, which must be the first cell's leader.
    pub(crate) fn offline_nodes(&self) -> Result<Vec<String>, Refusal> {
        let nodes = self.node.first_cell().overview()?.nodes.into_iter();
        Ok(nodes.filter(|node| node.state == NodeState::Away).map(|node| node.name).collect())
    }

    /// Transfers leadership of the first cell to the named node, which must have caught up. If that node is a learner,
    /// it first becomes a voter in place of another node.
    pub async fn prefer_node(&self, name: &str) -> Result<(), NodeChangeError> {
        self.node
            .membership
            .prefer_node(&self.node.first_cell().raft()?, &self.node.first_cell().proven_overview().await?, name)
            .await
    }

    /// Creates an invitation for one node, which expires after an hour. `replaces` names a lost member, which is
    /// removed once the new node has caught up.
    pub async fn invite_node(
        &self,
        ca: String,
        replaces: Option<String>,
    ) -> Result<(JoinToken, WallTime), NodeChangeError> {
        if let Some(name) = replaces.as_deref().filter(|_| self.has_further_cells()) {
            self.cells().await?.iter().try_for_each(|cell| check_needs_no_recovery(cell, name))?;
        }
        self.node
            .membership
            .invite_node(&self.node.first_cell().raft()?, ca, replaces, &*self.node.options.random)
            .await
    }
}

/// Fails if `node` has a replica of a non-empty cell, and that cell has lost its majority or is being recovered from
/// `node`. A node that replaced `node` would get no replica of that cell, and would prevent `node` from rejoining with
/// its own replica.
fn check_needs_no_recovery(cell: &CellView, node: &str) -> Result<(), NodeChangeError> {
    let CellView { name, sites, replicas, has_lost_majority, survivor, recovering_from, .. } = cell;
    let is_needed = recovering_from.as_ref().map_or(*has_lost_majority, |from| from == node);
    if *sites == 0 || !is_needed || replicas.iter().all(|(member, _)| member != node) {
        return Ok(());
    }

    let instead = match survivor {
        Some(survivor) => format!("run `twinctl cell recover {name} --from {survivor}` first"),
        None => "restore a backup".to_owned(),
    };
    Err(NodeChangeError::Needed(format!(
        "cell {name} has lost its majority, and replacing {node} would not restore it: start the cell's nodes with their \
         data, or if that is lost, {instead}"
    )))
}
