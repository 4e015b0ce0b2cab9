//! Further cells keep three voters: where a node has left the cluster, or has begun anew as another replica, another one takes its place.
//!
//! The leader of the first cell chooses it, as a row of the registry. The leader of the cell then gives it a copy, and the vote in the same change in
//! which the old replica loses it. **Invariant:** a replica that has left never votes again: its number is not used anew.

use twin_core::refusal::Refusal;
use twin_storage::consensus::ReplicaId;

use super::handle::NodeHandle;
use crate::FIRST_CELL;
use crate::node::zones::is_within;
use crate::registry::directory::CellRow;

/// The voters of a cell once one that is gone has lost its place to the member that votes in the fewest cells; `None`: none is gone, or nobody can take its
/// place. `members` are the replicas of all nodes, with their zones.
fn replaced(row: &CellRow, cells: &[CellRow], members: &[(ReplicaId, String)]) -> Option<Vec<ReplicaId>> {
    let gone = row.voters.iter().find(|voter| members.iter().all(|(replica, _)| replica != *voter))?;
    let votes = |replica: &ReplicaId| cells.iter().filter(|cell| cell.voters.contains(replica)).count();
    let free = members.iter().filter(|(replica, zone)| !row.voters.contains(replica) && is_within(zone, &row.within));
    let new = free.map(|(replica, _)| *replica).min_by_key(votes)?;
    Some(row.voters.iter().copied().filter(|voter| voter != gone).chain([new]).collect())
}

impl NodeHandle {
    /// Does this node's part in giving a further cell the voters that it shall have.
    pub(crate) async fn reconcile_voters(&self, row: &CellRow) -> Result<(), Refusal> {
        if self.role_in(FIRST_CELL).is_active() {
            let registry = &self.registry;
            let members: Vec<(ReplicaId, String)> =
                registry.node_table().nodes()?.into_iter().map(|(_, node)| (node.replica, node.zone)).collect();
            if let Some(voters) = replaced(row, &registry.cells()?, &members) {
                tracing::info!(cell = row.name, "replacing a removed voter of the cell (Raft group) with another node");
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
        let members = |replicas: &[ReplicaId]| -> Vec<(ReplicaId, String)> {
            replicas.iter().map(|replica| (*replica, String::new())).collect()
        };
        let cells = [cell(1, &[]), cell(2, &[1, 2, 3]), cell(3, &[2, 3, 4])];
        let replaced = |at: usize, present: &[ReplicaId]| super::replaced(&cells[at], &cells, &members(present));
        assert_eq!(replaced(1, &[1, 2, 3, 4, 5]), None);
        assert_eq!(replaced(1, &[2, 3, 4, 5]), Some(vec![2, 3, 5]));
        assert_eq!(replaced(1, &[1, 2, 4]), Some(vec![1, 2, 4]));
        assert_eq!(replaced(1, &[1, 2]), None, "nobody is left to take it");
        assert_eq!(replaced(0, &[1]), None, "all nodes have copies of the first cell");
    }

    #[test]
    fn a_cell_within_a_zone_waits_for_a_node_there() {
        let row = CellRow { voters: vec![1, 2, 3], within: "eu/de".to_owned(), ..CellRow::first(1) };
        let members = [(1, "eu/de/berlin"), (2, "eu/de/bonn"), (4, "eu/fr/paris"), (5, ""), (6, "eu/de/ulm")];
        let members = members.map(|(replica, zone): (ReplicaId, &str)| (replica, zone.to_owned()));
        assert_eq!(replaced(&row, &[], &members[..4]), None);
        assert_eq!(replaced(&row, &[], &members), Some(vec![1, 2, 6]));
    }
}
