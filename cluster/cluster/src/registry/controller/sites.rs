//! The rules that add cells, and that move sites to balance load. Both apply only after `cluster balance on`.

use std::cmp::Reverse;

use super::model::{Action, CellLoad, CellModel, ClusterModel, MovableSite, NodeModel, Step};
use crate::FIRST_CELL;
use crate::limits::{CELL_GATEWAYS, CELL_TWINS, CELLS_MAX, LEVELLING_BEGINS_PART, LEVELLING_ENDS_PART, VOTERS_MAX};

/// The name prefix of the cells that the controller adds.
pub(super) const AUTO_CELL_PREFIX: &str = "auto-";

type Loaded<'a> = (&'a CellModel, &'a CellLoad);

fn loaded(cell: &CellModel) -> Option<Loaded<'_>> {
    Some((cell, cell.report.as_ref()?.load.as_ref()?))
}

/// Three estimates of the number of further cells needed: by node count, by twin count and by gateway count.
fn needs(cluster: &ClusterModel) -> [(u64, &'static str); 3] {
    let sum = |of: fn(&CellLoad) -> u64| cluster.cells.iter().filter_map(loaded).map(|(_, load)| of(load)).sum::<u64>();
    [
        (cluster.nodes.len() as u64, "nodes"),
        (sum(|load| load.twins).div_ceil(CELL_TWINS), "twins"),
        (sum(|load| load.gateways).div_ceil(CELL_GATEWAYS), "gateways"),
    ]
}

/// The total number of further cells that balancing aims for. `None` while a cell's load is unknown.
pub(super) fn cells_needed(cluster: &ClusterModel) -> Option<u64> {
    let is_known = cluster.cells.iter().all(|cell| loaded(cell).is_some());
    needs(cluster).into_iter().map(|(needed, _)| needed).max().filter(|_| is_known)
}

pub(super) fn add_cell(cluster: &ClusterModel) -> Option<Step> {
    if !cluster.balances || cluster.nodes.len() < VOTERS_MAX || cluster.cells.len() >= CELLS_MAX {
        return None;
    }
    let cells = cluster.further_cells();
    let (_, cause) = needs(cluster).into_iter().find(|(needed, _)| *needed > cells.len() as u64)?;
    // A cell keeps the zone of its initial leader, so choose that leader such that each zone gets cells in proportion
    // to its node count.
    let rank = |node: &&NodeModel| {
        let cells_in_zone = cells.iter().filter(|cell| cell.row.zone == node.zone).count();
        let nodes_in_zone = cluster.nodes.iter().filter(|other| other.zone == node.zone).count();
        // The active node ranks last among otherwise equal nodes. If it led the new cell while another node leads no
        // cell, the controller would move the first cell's leadership to that other node.
        let is_active = cluster.cells.first().and_then(CellModel::leader) == Some(node.replica);
        let led = cluster.led_by(node.replica).count();
        (cells_in_zone / nodes_in_zone, led, is_active, cluster.replica_count(node.replica))
    };
    let near = cluster.nodes.iter().min_by_key(rank)?.name.clone();
    let name = (1..=CELLS_MAX)
        .map(|number| format!("{AUTO_CELL_PREFIX}{number}"))
        .find(|name| cells.iter().all(|cell| cell.name() != name))?;
    let text = format!("adding cell {name} on {near}, for the number of {cause}");
    Some(Step { action: Action::AddCell { name, near }, text })
}

/// Moves sites out of the first cell, and then evens out the twin counts of the further cells. `Err` is the reason to
/// wait.
pub(super) fn move_site(cluster: &ClusterModel) -> Result<Option<Step>, String> {
    if !cluster.balances {
        return Ok(None);
    }
    let cells = cluster
        .cells
        .iter()
        .map(|cell| loaded(cell).ok_or_else(|| format!("counting the twins of cell {}", cell.name())));
    let cells: Vec<Loaded<'_>> = cells.collect::<Result<_, _>>()?;
    let Some((first, further)) = cells.split_first() else { return Ok(None) };
    Ok(empty_first(cluster, *first, further).or_else(|| level(cluster, further)))
}

fn empty_first(cluster: &ClusterModel, (first, load): Loaded<'_>, further: &[Loaded<'_>]) -> Option<Step> {
    load.movable.iter().find_map(|site| {
        let targets = further.iter().filter(|(to, _)| may_move(cluster, site, first, to));
        let (to, _) = targets.min_by_key(|(_, load)| (load.twins, load.movable.len()))?;
        Some(step(site, first, to, "since every node stores cell first"))
    })
}

fn level(cluster: &ClusterModel, cells: &[Loaded<'_>]) -> Option<Step> {
    let mean = cells.iter().map(|(_, load)| load.twins).sum::<u64>().checked_div(cells.len() as u64)?;
    let margin = mean / if cluster.is_levelling { LEVELLING_ENDS_PART } else { LEVELLING_BEGINS_PART };
    let mut pairs = Vec::new();
    for (from, heavy) in cells {
        let lighter = cells.iter().filter(|(_, light)| heavy.twins > mean + margin || light.twins < mean - margin);
        pairs.extend(lighter.map(|(to, light)| (heavy.twins.saturating_sub(light.twins), from, heavy, to)));
    }
    pairs.sort_by_key(|(gap, ..)| Reverse(*gap));
    pairs.into_iter().find_map(|(gap, from, heavy, to)| {
        // Moving a site with nearly as many twins as the difference between the two cells would only reverse the
        // imbalance.
        let sites = heavy
            .movable
            .iter()
            .filter(|site| (1..=gap * 2 / 3).contains(&site.twins) && may_move(cluster, site, from, to));
        Some(step(sites.min_by_key(|site| site.twins.abs_diff(gap / 2))?, from, to, "which has fewer twins"))
    })
}

/// Whether a site may move to balance load. Latency takes priority over load, and no site enters or leaves a zone that
/// a cell is confined to.
fn may_move(cluster: &ClusterModel, site: &MovableSite, from: &CellModel, to: &CellModel) -> bool {
    let is_near = match &site.near {
        Some(cells) => cells.contains(&to.row.cell),
        None => from.row.cell == FIRST_CELL || from.row.zone == to.row.zone,
    };
    is_near && from.row.within == to.row.within && cluster.keeps_abilities(from, Some(&site.id), to.leader())
}

fn step(site: &MovableSite, from: &CellModel, to: &CellModel, reason: &str) -> Step {
    let text = format!("moving site {} from cell {} to {}, {reason}", site.id, from.name(), to.name());
    Step { action: Action::MoveSite { site: site.id.clone(), from: from.row.cell, to: to.row.cell }, text }
}
