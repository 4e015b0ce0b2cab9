//! Further cells that nobody leads, or whose leader commits nothing. The first one has a leader, or nobody would list them.

use std::collections::BTreeMap;

use twin_api::cluster::{Cell, Cells};
use twin_api::monitoring::Health;
use twin_client::ApiPath;
use twin_client::http::StatusCode;

use super::finding::{DoctorFindings, FindingSeverity};
use super::survey::{NodeRestAddress, runs};
use crate::client::Client;
use crate::failure::CommandError;

/// Looks for stalled cells in `ready`, the `/readyz` answer of the node at `base`. Only a cell's leader knows that it commits nothing.
pub(super) fn look_for_stalls(findings: &mut DoctorFindings, base: &str, ready: &str) -> Result<(), CommandError> {
    let Ok(Health { stalled_cells: Some(stalls), .. }) = serde_json::from_str(ready) else { return Ok(()) };
    let remedy =
        "check this node's log for why no other node can take over; start or resume another node, or restart this one";
    findings.add(FindingSeverity::Wrong, "cells", &format!("{base}: {stalls}"), remedy)
}

/// Looks at the list of cells. An earlier release has none.
///
/// **Invariant:** recovery is advised only where no majority of a cell's nodes answers, be it the active node or, at their `addresses`, this
/// program.
pub(super) fn look(
    findings: &mut DoctorFindings,
    client: &Client,
    addresses: &[NodeRestAddress],
) -> Result<(), CommandError> {
    let seen = client.look(ApiPath::new("cells")).ok().filter(|seen| seen.status == StatusCode::OK);
    let Some(Cells { cells }) = seen.and_then(|seen| serde_json::from_str(&seen.body).ok()) else {
        return Ok(());
    };
    if cells.len() > 1 && crate::commands::cluster::balance(client).is_some_and(|balance| !balance.moves_replicas) {
        let remedy = "once all nodes are upgraded, run `twinctl cluster balance on` or add a cell; earlier releases then cannot open the data";
        findings.add(
            FindingSeverity::Warning,
            "cells",
            "the replicas of a dead node are not replaced automatically",
            remedy,
        )?;
    }
    // Each is asked once: one that is gone takes its time.
    let mut asked = BTreeMap::new();
    let mut is_running = |name: &str| {
        let address = addresses.iter().find(|address| address.name == name && !address.is_displaced);
        address.is_some_and(|address| *asked.entry(name.to_owned()).or_insert_with(|| runs(client, &address.http)))
    };
    for Cell { name, leader, nodes, away, recovering_from, sites, .. } in cells.into_iter().skip(1) {
        let present: Vec<&String> = nodes.iter().filter(|node| !away.contains(node)).collect();
        let seems_lost = present.len() <= nodes.len() / 2;
        let cut_off: Vec<&str> =
            away.iter().map(String::as_str).filter(|node| seems_lost && is_running(node)).collect();
        let lost = format!("cell {name} (Raft group) has lost its majority: no response from {}", away.join(", "));
        let (level, found, remedy) = match (recovering_from, present.first()) {
            (Some(from), _) => (
                FindingSeverity::Warning,
                format!("cell {name} (Raft group) is being recovered from {from}"),
                format!("the cell's sites are unavailable until recovery finishes; the log of {from} shows what it is waiting for"),
            ),
            (None, _) if present.len() > nodes.len() / 2 && leader.is_some() => continue,
            (None, _) if present.len() > nodes.len() / 2 => (
                FindingSeverity::Warning,
                format!("cell {name} has no leader"),
                "an election is in progress: retry in a few seconds. If this persists, check the network between the nodes of \
                 the cell (Raft group), and their disks"
                    .to_owned(),
            ),
            (None, _) if present.len() + cut_off.len() > nodes.len() / 2 => (
                FindingSeverity::Warning,
                format!("a majority of cell {name} is running, but the active node cannot reach {}", cut_off.join(", ")),
                "check the network between these nodes (UDP, --peer addresses) and their logs".to_owned(),
            ),
            (None, _) if sites == 0 => {
                (FindingSeverity::Wrong, lost, format!("restart these nodes with their data, or remove the cell, which has no sites, with \
                    `twinctl cell delete {name}`"))
            }
            (None, Some(left)) => (
                FindingSeverity::Wrong,
                lost,
                format!("restart these nodes with their data; if their disks are permanently lost, run `twinctl cell recover {name} --from {left}`"),
            ),
            (None, None) => (FindingSeverity::Wrong, lost, "restart one of these nodes with its data; if all disks are permanently lost, \
                restore a backup".to_owned()),
        };
        findings.add(level, "cells", &found, &remedy)?;
    }
    Ok(())
}
