//! The rules that repair and move replicas.
//!
//! A replica move adds its target node to the cell's row, and marks the replica that is leaving. The row keeps both
//! replicas until the cell's leader reports the outcome.

use std::cmp::Reverse;

use twin_storage::consensus::ReplicaId;

use super::model::{Action, CellModel, ClusterModel, Fitness, NodeModel, Step};
use crate::limits::VOTERS_MAX;
use crate::node::voter_rule::{Replacement, VoterRule};
use crate::node::zones::is_within;
use crate::registry::directory::CellRow;

/// Finishes or withdraws a cell's replica move, or replaces a removed, lost or leaving voter. `Err` is the reason to
/// wait.
pub(super) fn repair(cluster: &ClusterModel, cell: &CellModel) -> Result<Option<Step>, String> {
    let CellRow { name, voters, .. } = &cell.row;

    if let Some(removed) = voters.iter().find(|voter| cluster.node(**voter).is_none()) {
        return replace_removed(cluster, &cell.row, *removed).map(Some);
    }
    if let Some((leaving, target)) = cell.row.leaving.zip(cell.row.target()) {
        return end_move(cluster, cell, leaving, target).map(Some);
    }
    let Some(lost) = voters.iter().copied().find(|voter| cluster.fitness(*voter) == Fitness::Lost) else {
        return replace_leaving(cluster, cell);
    };

    let blocked = |why: &str| format!("cannot replace offline node {} in cell {name}: {why}", cluster.name(lost));
    if 3 * cluster.nodes.iter().filter(|node| node.fitness >= Fitness::Offline).count() > cluster.nodes.len() {
        return Err(blocked("more than a third of the nodes are offline"));
    }
    if cell.report.is_none() || voters.len() != VOTERS_MAX {
        return Err(blocked("the cell has no leader, or is being recovered"));
    }

    let target = successor(cluster, cell, lost)
        .filter(|node| !replacement(cluster, &cell.row, lost, node).crowds)
        .ok_or_else(|| blocked("add a node, in that node's zone if it has one"))?;
    let text = format!("repairing cell {name}: {} replaces {}, which is offline", target.name, cluster.name(lost));
    begin_move_when_free(cluster, &cell.row, lost, target, text)
}

/// Moves a replica off a leaving node, provided that the cell's other voters are healthy.
fn replace_leaving(cluster: &ClusterModel, cell: &CellModel) -> Result<Option<Step>, String> {
    let row = &cell.row;
    let is_current = |voter: &ReplicaId| cell.report.as_ref().is_some_and(|report| report.current.contains(voter));
    let leaving = row.voters.iter().copied().filter(|voter| cluster.fitness(*voter) == Fitness::Leaving);
    // Replace an offline or lagging voter first, since that voter blocks the replacement of the others.
    let Some(from) = leaving.min_by_key(is_current) else {
        return Ok(None);
    };
    let blocked = |why: &str| format!("cell {} cannot leave {} yet: {why}", row.name, cluster.name(from));

    // An offline node that has no vote yet will never get one, so its cell cannot become steady first.
    let awaits_voters = is_current(&from) && !cell.is_steady();
    if awaits_voters || !without(row, from).iter().all(is_current) {
        return Err(blocked("its other replicas are offline or catching up"));
    }

    let target = successor(cluster, cell, from).ok_or_else(|| blocked("no other node is ready to take it"))?;
    let text = format!(
        "moving a replica of cell {} from {}, which is leaving, to {}",
        row.name,
        cluster.name(from),
        target.name
    );
    begin_move_when_free(cluster, row, from, target, text)
}

/// Chooses the best node to take over the replica on `from`. Prefers nodes that keep the voters spread over zones.
fn successor<'a>(cluster: &'a ClusterModel, cell: &'a CellModel, from: ReplicaId) -> Option<&'a NodeModel> {
    spares(cluster, &cell.row).filter(|node| node.fitness <= Fitness::Settling).min_by_key(|node| {
        let Replacement { crowds, slows, rank, .. } = replacement(cluster, &cell.row, from, node);
        (crowds, cell.failed_target == Some(node.replica), slows, rank, cluster.replica_count(node.replica))
    })
}

/// Begins a replica move, unless the target node is already receiving a replica of another cell. A node copies one cell
/// at a time.
fn begin_move_when_free(
    cluster: &ClusterModel,
    row: &CellRow,
    from: ReplicaId,
    to: &NodeModel,
    text: String,
) -> Result<Option<Step>, String> {
    if cluster.cells.iter().any(|cell| cell.report.is_some() && cell.row.target() == Some(to.replica)) {
        return Err(format!("cell {} waits for {} to finish copying another cell", row.name, to.name));
    }
    Ok(Some(begin_move(row, from, to, text)))
}

/// Replaces a removed node in a cell's row. Its replica id is never reused, so this needs no move.
fn replace_removed(cluster: &ClusterModel, row: &CellRow, removed: ReplicaId) -> Result<Step, String> {
    let mut voters = without(row, removed);
    if row.leaving.is_none() {
        let rank = |node: &&NodeModel| {
            let is_unsuitable = node.fitness.max(Fitness::Settling);
            (is_unsuitable, replacement(cluster, row, removed, node).rank, cluster.replica_count(node.replica))
        };
        let target = spares(cluster, row).min_by_key(rank);
        voters.push(target.ok_or_else(|| format!("cell {} lacks a node: add one", row.name))?.replica);
    }
    Ok(set_voters(row, voters, None, format!("replacing a removed node in cell {}", row.name)))
}

fn end_move(cluster: &ClusterModel, cell: &CellModel, leaving: ReplicaId, target: ReplicaId) -> Result<Step, String> {
    let row = &cell.row;
    let subject = format!("cell {} to {}", row.name, cluster.name(target));
    let waiting = || format!("copying {subject}, in place of {}", cluster.name(leaving));
    let report = cell.report.as_ref().filter(|report| !report.voters.is_empty()).ok_or_else(waiting)?;
    let voters: Vec<_> = row.voters.iter().copied().filter(|voter| report.voters.contains(voter)).collect();
    // Check for success first: the target may have become a voter just before the move was withdrawn.
    if voters.len() == VOTERS_MAX && voters.contains(&target) {
        Ok(set_voters(row, voters, None, format!("finishing the move of {subject}")))
    } else if leaving == target {
        let text = format!("withdrawing the move of {subject}");
        if report.wanted.contains(&target) { Err(text) } else { Ok(set_voters(row, without(row, target), None, text)) }
    } else if cell.is_overdue {
        Ok(set_voters(
            row,
            row.voters.clone(),
            Some(target),
            format!("withdrawing the move of {subject}, which cannot catch up"),
        ))
    } else {
        Err(waiting())
    }
}

/// Moves a replica if that improves its cell's `VoterRank`. Otherwise moves a replica to a node that has at least two
/// fewer replicas than the source node, choosing the largest difference. Each move improves the rank, or keeps the rank
/// and evens out the replica counts, so the process terminates.
pub(super) fn even_out(cluster: &ClusterModel) -> Option<Step> {
    let mut moves = Vec::new();
    for cell in cluster.further_cells().iter().filter(|cell| cell.row.voters.len() == VOTERS_MAX) {
        let row = &cell.row;
        let report = cell.report.as_ref()?;
        if row.voters.iter().any(|voter| !report.current.contains(voter) || cluster.fitness(*voter) != Fitness::Ready) {
            continue;
        }
        for to in spares(cluster, row)
            .filter(|node| node.fitness == Fitness::Ready && cell.failed_target != Some(node.replica))
        {
            // If the leader's replica moves, any of the new voters may become leader, so all of them must have the
            // capabilities that the cell's sites use.
            let keeps_abilities =
                row.voters.iter().chain([&to.replica]).all(|voter| cluster.keeps_abilities(cell, None, Some(*voter)));
            for from in row.voters.iter().copied().filter(|from| *from != report.leader || keeps_abilities) {
                let gap = cluster.replica_count(from).saturating_sub(cluster.replica_count(to.replica));
                let Replacement { crowds, slows, change, .. } = replacement(cluster, row, from, to);
                if !crowds && !slows && (change.is_lt() || change.is_eq() && gap > 1) {
                    moves.push(((change, Reverse(gap), from == report.leader), row, from, to));
                }
            }
        }
    }

    let ((change, ..), row, from, to) = moves.into_iter().min_by_key(|(rank, ..)| *rank)?;
    let reason = if change.is_lt() { "is in a better zone for it" } else { "stores fewer cells" };
    let text =
        format!("moving a replica of cell {} from {} to {}, which {reason}", row.name, cluster.name(from), to.name);
    Some(begin_move(row, from, to, text))
}

fn spares<'a>(cluster: &'a ClusterModel, row: &'a CellRow) -> impl Iterator<Item = &'a NodeModel> {
    cluster.nodes.iter().filter(|node| !row.voters.contains(&node.replica) && is_within(&node.zone, &row.within))
}

/// Evaluates the replacement of one voter with the `VoterRule`.
fn replacement(cluster: &ClusterModel, row: &CellRow, from: ReplicaId, to: &NodeModel) -> Replacement {
    let nodes =
        cluster.nodes.iter().filter(|node| node.fitness <= Fitness::Unfit && is_within(&node.zone, &row.within));
    let rule = VoterRule::new(&row.zone, nodes.map(|node| (node.zone.as_str(), &node.profile.distances)));
    let others: Vec<&str> = without(row, from).into_iter().map(|voter| cluster.zone(voter)).collect();
    rule.replacement(&others, cluster.zone(from), &to.zone)
}

fn without(row: &CellRow, replica: ReplicaId) -> Vec<ReplicaId> {
    row.voters.iter().copied().filter(|voter| *voter != replica).collect()
}

fn begin_move(row: &CellRow, from: ReplicaId, to: &NodeModel, text: String) -> Step {
    set_voters(row, [&row.voters[..], &[to.replica]].concat(), Some(from), text)
}

fn set_voters(row: &CellRow, voters: Vec<ReplicaId>, leaving: Option<ReplicaId>, text: String) -> Step {
    Step { action: Action::SetVoters { seen: row.clone(), voters, leaving }, text }
}
