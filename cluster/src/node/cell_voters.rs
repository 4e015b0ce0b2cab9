//! Further cells keep three voters: where a node has left the cluster, or has begun anew as another replica, another one takes its place.
//!
//! The leader of the first cell chooses it, as a row of the registry. The leader of the cell then gives it a copy, and the vote in the same change in
//! which the old replica loses it. **Invariant:** a replica that has left never votes again: its number is not used anew.

use twin_core::refusal::Refusal;
use twin_storage::consensus::ReplicaId;

use super::handle::NodeHandle;
use crate::FIRST_CELL;
use crate::directory::CellRow;
use crate::membership::ClusterMember;

/// The voters of a cell once one that is gone has lost its place to the member that votes in the fewest cells; `None`: none is gone, or nobody can take its
/// place.
fn replaced(row: &CellRow, cells: &[CellRow], members: &[ClusterMember]) -> Option<Vec<ReplicaId>> {
    let gone = row.voters.iter().find(|voter| members.iter().all(|member| member.replica != **voter))?;
    let votes = |member: &&ClusterMember| cells.iter().filter(|cell| cell.voters.contains(&member.replica)).count();
    let free = members.iter().filter(|member| !row.voters.contains(&member.replica));
    let new = free.min_by_key(votes)?;
    Some(row.voters.iter().copied().filter(|voter| voter != gone).chain([new.replica]).collect())
}

impl NodeHandle {
    /// Does this node's part in giving a further cell the voters that it shall have.
    pub(crate) async fn reconcile_voters(&self, row: &CellRow) -> Result<(), Refusal> {
        if self.role_in(FIRST_CELL).is_active() {
            let registry = &self.registry;
            if let Some(voters) = replaced(row, &registry.cells()?, &registry.node_table().members()?) {
                tracing::info!(cell = row.name, "replacing a removed voter of the cell with another node");
                return registry.set_voters_of_cell(row.cell, voters).await;
            }
        }
        match self.further_cell(row.cell) {
            Some(part) if part.is_ready() => {
                self.membership.keep_voters_of_cell(row.cell, &part.raft()?, &row.voters).await
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use twin_core::numbers::CellId;

    use super::*;

    #[test]
    fn who_is_gone_loses_its_place_to_a_node_that_votes_in_the_fewest_cells() {
        let cell = |number, voters: &[ReplicaId]| CellRow {
            cell: CellId::new(number),
            voters: voters.to_vec(),
            ..CellRow::first(1)
        };
        let members = |replicas: &[ReplicaId]| -> Vec<ClusterMember> {
            let text = String::new;
            let member = |replica: &ReplicaId| ClusterMember {
                node: *replica,
                name: text(),
                replica: *replica,
                key: [0; 32],
                peer: text(),
                http: text(),
                quic: text(),
            };
            replicas.iter().map(member).collect()
        };
        let cells = [cell(1, &[]), cell(2, &[1, 2, 3]), cell(3, &[2, 3, 4])];
        let replaced = |at: usize, present: &[ReplicaId]| super::replaced(&cells[at], &cells, &members(present));
        assert_eq!(replaced(1, &[1, 2, 3, 4, 5]), None);
        assert_eq!(replaced(1, &[2, 3, 4, 5]), Some(vec![2, 3, 5]));
        assert_eq!(replaced(1, &[1, 2, 4]), Some(vec![1, 2, 4]));
        assert_eq!(replaced(1, &[1, 2]), None, "nobody is left to take it");
        assert_eq!(replaced(0, &[1]), None, "all nodes have copies of the first cell");
    }
}
