//! Checks the cells for a missing or stalled leader, for zones whose loss would stop a cell, and for surplus cells.
//! Only additional cells (those besides the first) are checked for a missing leader: if the first cell had no leader,
//! listing the cells would have failed.

use std::collections::BTreeMap;

use twin_api::cluster::{Balance, Cell, Cells};
use twin_api::monitoring::Health;
use twin_client::ApiPath;
use twin_client::http::StatusCode;

use super::finding::{DoctorFindings, FindingSeverity};
use super::survey::{NodeRestAddress, runs};
use crate::client::Client;
use crate::commands::cluster;
use crate::failure::CommandError;
use crate::limits::LEADERLESS_SECONDS_MAX;

/// Looks for stalled cells in `ready`, the `/readyz` response of the node at `base`. Only a cell's leader can detect
/// that the cell commits nothing.
pub(super) fn check_stalls(findings: &mut DoctorFindings, base: &str, ready: &str) -> Result<(), CommandError> {
    let Ok(Health { stalled_cells: Some(stalls), .. }) = serde_json::from_str(ready) else { return Ok(()) };
    let remedy =
        "check this node's log for why no other node can take over; start or resume another node, or restart this one";
    findings.add(FindingSeverity::Wrong, "cells", &format!("{base}: {stalls}"), remedy)
}

/// Warns of automatically created cells that are no longer needed, as after the cluster has shrunk.
fn check_surplus(findings: &mut DoctorFindings, further: &[Cell], needed: u64) -> Result<(), CommandError> {
    let automatic = further.iter().rev().map(|cell| cell.name.as_str()).filter(|name| name.starts_with("auto-"));
    let surplus: Vec<&str> = automatic.take(further.len().saturating_sub(needed as usize)).collect();
    if surplus.is_empty() {
        return Ok(());
    }

    let found = format!("the nodes need {needed} cells besides the first, but have {}", further.len());
    let remedy = format!(
        "run `twinctl cluster balance off`; for each of {}, run `twinctl site move --all-from CELL`, which unpins its sites, and `twinctl cell delete CELL`; then \
         turn balancing on again",
        surplus.join(", ")
    );
    findings.add(FindingSeverity::Warning, "cells", &found, &remedy)
}

/// Warns of zones whose loss would stop a cell, and of nodes that lack flags which other nodes have.
fn check_risks(findings: &mut DoctorFindings, cells: &[Cell], balance: Option<&Balance>) -> Result<(), CommandError> {
    for found in cluster::zone_risks(cells) {
        let remedy =
            "to survive that, run nodes in three zones that are less than 5 ms apart, and turn balancing on once";
        findings.add(FindingSeverity::Warning, "cells", &found, remedy)?;
    }
    for found in balance.map_or_default(cluster::lacks) {
        let remedy =
            "give all nodes the same flags: balancing gives this node no site that needs them, but a failover may";
        findings.add(FindingSeverity::Warning, "nodes", &found, remedy)?;
    }
    Ok(())
}

/// Checks the list of cells, and returns the number of sites whose cell has no leader. Returns 0 if the list is
/// unavailable.
///
/// **Invariant:** recovery is advised only if the responding nodes of a cell are not a majority. A node counts as
/// responding if the active node reaches it, or if `twinctl` reaches it at its entry in `addresses`.
pub(super) fn check(
    findings: &mut DoctorFindings,
    client: &Client,
    addresses: &[NodeRestAddress],
) -> Result<usize, CommandError> {
    let seen = client.inspect(ApiPath::new("cells")).ok().filter(|seen| seen.status == StatusCode::OK);
    let Some(Cells { cells }) = seen.and_then(|seen| serde_json::from_str(&seen.body).ok()) else {
        return Ok(0);
    };
    let unserved = cells.iter().filter(|cell| cell.leader.is_none()).map(|cell| cell.sites).sum();
    let balance = if cells.len() > 1 || addresses.len() > 1 { cluster::balance(client) } else { None };
    check_risks(findings, &cells, balance.as_ref())?;
    let balance = balance.filter(|_| cells.len() > 1);
    if let Some(needed) = balance.as_ref().and_then(|balance| balance.cells_needed) {
        check_surplus(findings, &cells[1..], needed)?;
    }

    // Probe each node only once, since an unreachable node costs a timeout.
    let mut asked = BTreeMap::new();
    let mut is_running = |name: &str| {
        let address = addresses.iter().find(|address| address.name == name && !address.is_displaced);
        address.is_some_and(|address| *asked.entry(name.to_owned()).or_insert_with(|| runs(client, &address.http)))
    };
    for cell in cells.iter().skip(1) {
        check_cell(findings, cell, &mut is_running)?;
    }
    Ok(unserved)
}

/// Explains why a majority of a cell's nodes is not available.
fn describe_loss(cell: &Cell, voting: usize) -> String {
    let Cell { name, nodes, away, replicas, .. } = cell;
    let mut causes = Vec::from_iter((!away.is_empty()).then(|| format!("no response from {}", away.join(", "))));
    causes.extend(nodes.iter().filter_map(|node| match replicas.get(node)?.as_str() {
        "no-copy" => Some(format!("{node} has no replica")),
        "learner" => Some(format!("{node} has no vote")),
        _ => None,
    }));
    if voting > nodes.len() / 2 {
        causes.push("too few of its former voters remain to finish a change".to_owned());
    }
    format!("cell {name} (Raft group) has lost its majority: {}", causes.join("; "))
}

/// Checks one additional cell. `is_running` returns whether a node responds to `twinctl` directly.
fn check_cell(
    findings: &mut DoctorFindings,
    cell: &Cell,
    is_running: &mut impl FnMut(&str) -> bool,
) -> Result<(), CommandError> {
    let Cell { name, leader, nodes, away, recovering_from, sites, replicas, leaderless_seconds, .. } = cell;
    // A new cell briefly has no majority too, so a cell counts as down only after some time without a leader.
    let is_down = leaderless_seconds.is_some_and(|seconds| seconds >= LEADERLESS_SECONDS_MAX);
    let severity = if is_down { FindingSeverity::Wrong } else { FindingSeverity::Warning };

    let online: Vec<&String> = nodes.iter().filter(|node| !away.contains(node)).collect();
    let seems_lost = online.len() <= nodes.len() / 2 || is_down && cell.majority_lost;
    let survivor = if leader.is_some() { online.first().copied() } else { cell.survivor.as_ref() };

    let has_no_vote = |node: &str| replicas.get(node).is_some_and(|word| word == "no-copy" || word == "learner");
    let voting = online.iter().filter(|node| !(is_down && has_no_vote(node))).count();
    let cut_off: Vec<&str> = away.iter().map(String::as_str).filter(|node| seems_lost && is_running(node)).collect();
    let lost = describe_loss(cell, voting);

    let (level, found, remedy) = match (recovering_from, survivor) {
        (Some(from), _) => (
            FindingSeverity::Warning,
            format!("cell {name} (Raft group) is being recovered from {from}"),
            format!("the cell's sites are unavailable until recovery finishes; the log of {from} shows what it is waiting for"),
        ),
        (None, _) if !seems_lost && leader.is_some() => return Ok(()),
        (None, _) if !seems_lost && is_down => (
            severity,
            format!("cell {name} has had no leader for {} s", leaderless_seconds.unwrap_or_default()),
            format!("check the network between {} (UDP, --peer addresses), and their disks and logs", nodes.join(", ")),
        ),
        (None, _) if !seems_lost => (
            severity,
            format!("cell {name} has no leader"),
            "an election is in progress: retry in a few seconds. If this persists, check the network between the nodes of \
             the cell (Raft group), and their disks"
                .to_owned(),
        ),
        (None, _) if !cut_off.is_empty() && voting + cut_off.len() > nodes.len() / 2 => (
            if leader.is_some() { FindingSeverity::Warning } else { severity },
            format!("a majority of cell {name} is running, but the active node cannot reach {}", cut_off.join(", ")),
            "check the network between these nodes (UDP, --peer addresses) and their logs".to_owned(),
        ),
        (None, _) if *sites == 0 => {
            (FindingSeverity::Wrong, lost, format!("restart these nodes with their data, or remove the cell, which has no sites, with \
                `twinctl cell delete {name}`"))
        }
        (None, Some(left)) if away.is_empty() => {
            (FindingSeverity::Wrong, lost, format!("run `twinctl cell recover {name} --from {left}`"))
        }
        (None, Some(left)) => (
            FindingSeverity::Wrong,
            lost,
            format!("restart these nodes with their data; if their disks are permanently lost, run `twinctl cell recover {name} --from {left}`"),
        ),
        (None, None) => (FindingSeverity::Wrong, lost, "restart one of these nodes with its data; if all disks are permanently lost, \
            restore a backup".to_owned()),
    };
    findings.add(level, "cells", &found, &remedy)
}
