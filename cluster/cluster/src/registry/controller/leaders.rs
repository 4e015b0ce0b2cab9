//! The rules that return leaders to their zones, and spread them evenly over the nodes.
//!
//! Further cells hold the twins, so their leaders are spread first. The first cell's leadership then goes to a node
//! with spare capacity.

use std::collections::{BTreeSet, VecDeque};

use twin_storage::consensus::ReplicaId;

use super::model::{Action, CellModel, ClusterModel, Fitness, Step};

type Transfer<'a> = (&'a CellModel, ReplicaId);

pub(super) fn next_step(cluster: &ClusterModel) -> Option<Step> {
    let ((cell, to), reason) = match return_to_zone(cluster) {
        Some(transfer) => (transfer, "which is in the cell's zone"),
        None => (spread_further_cells(cluster).or_else(|| relieve_first_leader(cluster))?, "to even out the leaders"),
    };
    let text = format!("moving the leader of cell {} to {}, {reason}", cell.name(), cluster.name(to));
    Some(Step { action: Action::MoveLeader { cell: cell.row.cell, to }, text })
}

fn is_in_zone(cluster: &ClusterModel, cell: &CellModel, node: ReplicaId) -> bool {
    cell.row.zone.is_empty() || cell.row.zone == cluster.zone(node)
}

/// The possible leadership transfers of a cell, least busy target first. Leadership that is in the cell's zone never
/// moves out of that zone.
fn transfers<'a>(cluster: &ClusterModel, cell: &'a CellModel) -> Vec<Transfer<'a>> {
    let Some(report) = cell.report.as_ref().filter(|_| cell.is_settled && cell.row.leaving.is_none()) else {
        return Vec::new();
    };
    let is_eligible = |node: &ReplicaId| {
        *node != report.leader
            && cluster.fitness(*node) == Fitness::Ready
            && cluster.keeps_abilities(cell, None, Some(*node))
            && (is_in_zone(cluster, cell, *node) || !is_in_zone(cluster, cell, report.leader))
    };
    let mut transfers: Vec<_> =
        report.voters.intersection(&report.current).copied().filter(is_eligible).map(|to| (cell, to)).collect();
    transfers.sort_by_key(|(_, to)| cluster.cells.iter().filter(|cell| cell.leader() == Some(*to)).count());
    transfers
}

fn return_to_zone(cluster: &ClusterModel) -> Option<Transfer<'_>> {
    let abroad =
        cluster.cells.iter().filter(|cell| cell.leader().is_some_and(|leader| !is_in_zone(cluster, cell, leader)));
    abroad.flat_map(|cell| transfers(cluster, cell)).find(|(cell, to)| is_in_zone(cluster, cell, *to))
}

/// Evens out the number of further cells that each node leads. A busy node may share no cell with an idle node, so this
/// finds the shortest chain of leadership transfers from a busy node to an idle node, and returns the chain's last
/// transfer. Each step leaves a shorter chain, so the process terminates.
fn spread_further_cells(cluster: &ClusterModel) -> Option<Transfer<'_>> {
    let count = |node| cluster.led_by(node).count();
    // A breadth-first search over chains of transfers. Each queue entry is a pair: the number of cells led by the
    // chain's first node, and the chain's last node.
    let mut queue: VecDeque<_> = cluster.nodes.iter().map(|node| (count(node.replica), node.replica)).collect();
    let mut seen: BTreeSet<_> = queue.iter().copied().collect();
    while let Some((busiest, node)) = queue.pop_front() {
        for (cell, to) in cluster.led_by(node).flat_map(|cell| transfers(cluster, cell)) {
            if count(to) + 1 < busiest {
                return Some((cell, to));
            }
            if seen.insert((busiest, to)) {
                queue.push_back((busiest, to));
            }
        }
    }
    None
}

fn relieve_first_leader(cluster: &ClusterModel) -> Option<Transfer<'_>> {
    let first = cluster.cells.first()?;
    let leader = first.leader()?;
    let cells = (cluster.preferred != Some(leader)).then_some(first).into_iter().chain(cluster.led_by(leader));
    cells
        .flat_map(|cell| transfers(cluster, cell))
        .find(|(_, to)| cluster.led_by(*to).count() < cluster.led_by(leader).count())
}
