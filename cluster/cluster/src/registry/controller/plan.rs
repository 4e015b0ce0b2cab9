//! Applies the controller's rules in priority order.

use super::model::{Action, ClusterModel, Fitness, NodeModel, Step};
use super::{leaders, replicas, sites};
use crate::limits::VOTERS_MAX;

/// Chooses the next step. Returns `Ok(None)` if the cluster is balanced, or `Err` with a human-readable reason to wait.
pub(super) fn next_step(cluster: &ClusterModel) -> Result<Option<Step>, String> {
    let mut blocked = None;
    for cell in cluster.further_cells().iter().filter(|cell| cell.row.recovery.is_none()) {
        match replicas::repair(cluster, cell) {
            Ok(None) => {}
            Ok(step) => return Ok(step),
            Err(reason) => blocked = blocked.or(Some(reason)),
        }
    }
    match balance(cluster) {
        Ok(Some(step)) => Ok(Some(step)),
        other => blocked.map_or(other, Err),
    }
}

fn balance(cluster: &ClusterModel) -> Result<Option<Step>, String> {
    if let Some(reason) = &cluster.pause {
        return Err(reason.clone());
    }

    if let Some(cell) = cluster.cells.iter().find(|cell| cell.is_abandoned) {
        let text = format!("deleting cell {}, which has neither a leader nor sites", cell.name());
        return Ok(Some(Step { action: Action::RemoveCell { name: cell.name().to_owned() }, text }));
    }

    // Wait for elections to finish, because the per-node leader counts are wrong until then. A cell that has had no
    // leader for the settling time no longer blocks leadership transfers in other cells.
    if cluster.cells.iter().all(|cell| cell.report.is_some() || cell.is_settled)
        && let Some(step) = leaders::next_step(cluster)
    {
        return Ok(Some(step));
    }

    if let Some(cell) = cluster.further_cells().iter().find(|cell| !cell.is_steady()) {
        return Err(format!("waiting for cell {} to report a leader and its voters", cell.name()));
    }

    let unready = cluster.nodes.iter().find_map(|node| reason_to_wait(cluster, node));
    // Prefer adding a cell to moving replicas, because that gives a new node work without copying anything.
    let added = if unready.is_none() { sites::add_cell(cluster) } else { None };
    if let Some(step) = added.or_else(|| replicas::even_out(cluster)) {
        return Ok(Some(step));
    }
    if let Some(reason) = unready {
        return Err(reason);
    }

    match (sites::move_site(cluster)?, cluster.cells.iter().find(|cell| !cell.is_settled)) {
        (None, Some(cell)) => Err(format!("waiting for the new leader of cell {} to settle", cell.name())),
        (step, _) => Ok(step),
    }
}

fn reason_to_wait(cluster: &ClusterModel, node: &NodeModel) -> Option<String> {
    let name = &node.name;
    let has_replicas = cluster.replica_count(node.replica) > 0;
    let has_spare = cluster.nodes.len() > VOTERS_MAX;
    let why = match node.fitness {
        Fitness::Ready => return None,
        Fitness::Settling => node.settling.as_deref().unwrap_or("has a slow disk"),
        Fitness::Unfit => "is drained, catching up or unable to write",
        Fitness::Leaving => &format!("is leaving; `twinctl node delete {name}` finishes that"),
        Fitness::Offline if has_spare && has_replicas => "is offline; its cells are repaired if it stays away",
        Fitness::Lost if has_spare && !has_replicas => {
            &format!("is offline; if it will not return, run `twinctl node delete {name}`")
        }
        Fitness::Offline | Fitness::Lost => "is offline",
    };
    Some(format!("waiting for {name}, which {why}"))
}
