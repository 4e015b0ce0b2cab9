//! Inviting, preferring and removing nodes.

use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;

use super::handle::RegistryHandle;
use crate::limits::VOTERS_MAX;
use crate::node::membership::changes::NodeChangeError;
use crate::node::membership::invitations::JoinToken;
use crate::node::membership::overview::NodeState;

impl RegistryHandle {
    /// Names of the nodes that do not respond to this node, which must be the first cell's leader.
    pub(crate) fn offline_nodes(&self) -> Result<Vec<String>, Refusal> {
        let nodes = self.node.first_cell().overview()?.nodes.into_iter();
        Ok(nodes.filter(|node| node.state == NodeState::Away).map(|node| node.name).collect())
    }

    /// Removes a node from the cluster. It can rejoin only with a new invitation and an empty data directory.
    pub async fn remove_node(&self, name: &str) -> Result<(), NodeChangeError> {
        let view = self.overview_of_all_cells().await?;
        if self.cell_ids()?.len() > 1 && view.nodes.iter().any(|node| node.name == name) {
            if let Some(cell) = self.cells().await?.into_iter().find(|cell| cell.leader.as_deref() == Some(name)) {
                let cell = cell.name;
                let message =
                    format!("{name} leads cell {cell}: transfer leadership first with `twinctl node drain {name}`");
                return Err(NodeChangeError::Needed(message));
            }
            if view.nodes.len() <= VOTERS_MAX {
                let message = format!(
                    "each cell needs {VOTERS_MAX} nodes, and the cluster has no spare: add a node first, or replace \
                     {name} with `twinctl node invite --replace {name}`"
                );
                return Err(NodeChangeError::Needed(message));
            }
            self.check_zones_can_spare(name)?;
        }
        self.node.membership.remove_node(&view, name).await
    }

    /// Fails if the named node is in the zone that a cell must stay within, and that zone has no spare node.
    fn check_zones_can_spare(&self, name: &str) -> Result<(), NodeChangeError> {
        for cell in self.node.registry.cells()?.into_iter().filter(|cell| !cell.within.is_empty()) {
            let in_zone = self.candidates(&cell.within)?;
            if in_zone.len() <= VOTERS_MAX && in_zone.iter().any(|(node, _)| node == name) {
                return Err(NodeChangeError::Needed(format!(
                    "cell {} needs {VOTERS_MAX} nodes within {}: add one there first, or replace {name} with `twinctl node invite --replace {name}`",
                    cell.name, cell.within
                )));
            }
        }
        Ok(())
    }

    /// Transfers leadership of the first cell to a node, which must have caught up. A learner first takes over another
    /// node's vote.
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
        self.node
            .membership
            .invite_node(&self.node.first_cell().raft()?, ca, replaces, &*self.node.options.random)
            .await
    }
}
