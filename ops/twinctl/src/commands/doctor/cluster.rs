//! Checks the nodes of a multi-node cluster.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use twin_api::cluster::{Node, Nodes};

use super::address_conflict;
use super::finding::{DoctorFindings, FindingSeverity};
use super::survey::{NodeRestAddress, StaleNodeList, given_by_name, runs};
use crate::client::Client;
use crate::failure::CommandError;
use crate::probes::ProbeOutcome;

/// Diagnoses a cluster without a reachable leader, from the stale node lists of the responding nodes.
///
/// **Invariant:** recovery is advised only if the voters that respond to `twinctl` or to another node are not a
/// majority. Recovery creates a new cluster from one disk, and the nodes of the old cluster must never run again.
pub(super) fn check_copies(findings: &mut DoctorFindings, copies: &[StaleNodeList]) -> Result<(), CommandError> {
    let freshest = copies.iter().min_by_key(|copy| copy.staleness_ms.unwrap_or(u64::MAX));
    let Some(freshest) = freshest else { return Ok(()) };
    let present: BTreeSet<&str> = copies
        .iter()
        .flat_map(|copy| &copy.nodes)
        .filter(|node| node.state.as_deref() != Some("away"))
        .map(|node| &*node.name)
        .collect();
    let voters: BTreeMap<&str, bool> = freshest
        .nodes
        .iter()
        .filter(|node| node.voter != Some(false))
        .map(|node| (&*node.name, present.contains(&*node.name)))
        .collect();

    let age =
        freshest.staleness_ms.map_or_else(|| "of unknown age".to_owned(), |ms| format!("{} s old", ms.div_ceil(1000)));
    let away: Vec<&str> =
        freshest.nodes.iter().map(|node| &*node.name).filter(|name| !present.contains(name)).collect();

    if let Some(active) =
        copies.iter().flat_map(|copy| &copy.nodes).find(|node| node.state.as_deref() == Some("active"))
    {
        let found = format!("node {} claims to be the leader, but no node is serving requests", active.name);
        let remedy =
            "an election may have just ended: retry in a few seconds. If this persists, check that node's log and disk";
        return findings.add(FindingSeverity::Wrong, "cluster", &found, remedy);
    }

    // A voter that does not respond may be the leader, so report that there is no leader only if all voters respond.
    let answering = voters.values().filter(|answers| **answers).count();
    if answering == voters.len() {
        let found = format!(
            "no leader, although {} are responding (the newest replica is {age})",
            present.iter().copied().collect::<Vec<_>>().join(", ")
        );
        let remedy = "an election is in progress: retry in a few seconds. If this persists, the nodes cannot reach each other: check the \
                      network between them, and their disks";
        return findings.add(FindingSeverity::Wrong, "cluster", &found, remedy);
    }

    let found =
        format!("no leader is reachable from here: no response from {} (the newest replica is {age})", away.join(", "));
    let remedy = if answering > voters.len() / 2 {
        "retry in a few seconds, as an election may be under way. If this persists, a node that does not answer may be the leader: check the \
         network between the nodes (UDP, the addresses of --peer), and run doctor with all their addresses in --url"
    } else {
        "if the unreachable nodes are running, they may have a leader: check the network between the nodes (UDP, the addresses of \
         --peer), and run doctor with their addresses in --url. Otherwise start them with their disks. Only if those are permanently \
         lost, create a one-node cluster from a remaining disk with `twind recover`, which also recovers additional cells (Raft \
         groups) and lists those that need another disk"
    };
    findings.add(FindingSeverity::Wrong, "cluster", &found, remedy)
}

/// Checks the response to `GET /nodes`, and returns each node's REST address: its advertised address, or an address
/// from `given` if the node responds only there. A single node yields no findings and no addresses.
pub(super) fn check(
    findings: &mut DoctorFindings,
    client: &Client,
    given: &[String],
    answer: &str,
) -> Result<Vec<NodeRestAddress>, CommandError> {
    let Ok(Nodes { mut nodes, version, losses_survived: Some(losses_survived), .. }) = serde_json::from_str(answer)
    else {
        return Ok(Vec::new());
    };
    if nodes.len() < 2 {
        return Ok(Vec::new());
    }

    let advertised = || nodes.iter().filter_map(|node| node.http.as_ref());
    client.probe(advertised().filter(|http| *http != client.base()));
    let aliases: Vec<String> = given.iter().filter(|base| advertised().all(|http| http != *base)).cloned().collect();
    let aliases = LazyCell::new(|| given_by_name(client, &aliases));

    let mut has_faulty_node = false;
    let mut has_unnoticed_hang = false;
    for Node { name, state, http, disk, address_taken: is_displaced, .. } in &mut nodes {
        let state = state.as_deref().unwrap_or_default();
        let may_run = state == "away" && !*is_displaced;
        let mut is_running = may_run && http.as_ref().is_some_and(|http| runs(client, http));
        if may_run
            && !is_running
            && let Some(base) = aliases.get(name)
        {
            (*http, is_running) = (Some(base.clone()), true);
        }

        let (found, remedy) = match (state, disk.as_deref()) {
            ("away", _) if *is_displaced => address_conflict::displaced(name),
            (_, Some("full")) => (format!("node {name} has a full disk"), super::MAKE_ROOM.to_owned()),
            (_, Some("hangs")) => (
                format!("node {name} has a hung disk write"),
                "check the disk or its backing storage; do not restart any other node until it works again".to_owned(),
            ),
            ("away", _) if is_running => (
                format!("node {name} is running, but not responding to the active node"),
                "check the network between the two nodes (UDP, --peer addresses) and this node's log".to_owned(),
            ),
            ("away", _) => (
                format!("node {name} is not responding"),
                format!(
                    "restart the node; if its disk is lost, first recover any cell that has lost its majority, then run `twinctl node \
                     invite --replace {name} --out FILE` and start a new node with that token (a node with --cluster-urls needs none)"
                ),
            ),
            // Probe the node directly, since the active node takes a few seconds to notice a failure.
            _ => {
                let Some(base) = http.as_ref() else { continue };
                match client.probed(base) {
                    None | Some(ProbeOutcome::Responded) => continue,
                    Some(ProbeOutcome::Hangs) if !aliases.contains_key(name) => {
                        has_unnoticed_hang = true;
                        (
                            format!("node {name} is not responding, although {base} accepts connections"),
                            "the process is paused, hung or overloaded: check it and its log".to_owned(),
                        )
                    }
                    // An explicitly given address is reported by a separate finding.
                    Some(_) if given.contains(base) || aliases.contains_key(name) => continue,
                    Some(outcome) => {
                        not_checked(findings, name, base, &outcome)?;
                        continue;
                    }
                }
            }
        };
        has_faulty_node = true;
        findings.add(FindingSeverity::Wrong, "cluster", &found, &remedy)?;
    }

    for node in late_nodes(&nodes, version) {
        let name = &node.name;
        let remedy = if node.state.as_deref() == Some("away") {
            format!("start the node with the newer release, or run `twinctl node delete {name}` if it will not return")
        } else {
            "upgrade the node".to_owned()
        };
        findings.add(
            FindingSeverity::Warning,
            "cluster",
            &format!("node {name} holds the cluster's version back"),
            &remedy,
        )?;
    }

    for Node { name, .. } in nodes.iter().filter(|node| node.leaving) {
        let remedy =
            format!("finish that with `twinctl node delete {name}`, or cancel it with `twinctl node resume {name}`");
        findings.add(FindingSeverity::Warning, "cluster", &format!("node {name} is leaving"), &remedy)?;
    }

    if losses_survived > 0 && has_unnoticed_hang {
        let found = "fault tolerance is unknown: a node is not responding, but the active node has not marked it as offline yet";
        findings.add(FindingSeverity::Warning, "cluster", found, "run doctor again in a few seconds")?;
    } else if losses_survived > 0 && !has_faulty_node {
        findings.fine("cluster", &format!("{} nodes; tolerates the loss of any one", nodes.len()))?;
    } else if losses_survived == 0 {
        let remedy = if nodes.len() == 2 {
            "add a third node with `twinctl node invite`"
        } else {
            "repair the nodes that are offline, lagging, or unable to write to disk"
        };
        findings.add(FindingSeverity::Warning, "cluster", "writes will stop if one more node fails", remedy)?;
    }

    let address = |Node { name, http, address_taken: is_displaced, .. }| {
        Some(NodeRestAddress { name, http: http?, is_displaced })
    };
    Ok(nodes.into_iter().filter_map(address).collect())
}

/// The nodes that keep the cluster's `version` below the newest one that a node supports. An active node of 0.4.0
/// reports no versions, so it is the only node that is known to be late.
fn late_nodes(nodes: &[Node], version: Option<u32>) -> impl Iterator<Item = &Node> {
    let newest = nodes.iter().filter_map(|node| node.version).max();
    nodes.iter().filter(move |node| match node.state.as_deref() {
        Some("active") if version.is_none() => true,
        Some("away") => version < newest,
        _ => node.version < newest,
    })
}

/// Reports a node that is online according to the active node, but unreachable from here. It may be healthy, behind a
/// firewall or a NAT.
fn not_checked(
    findings: &mut DoctorFindings,
    name: &str,
    base: &str,
    outcome: &ProbeOutcome,
) -> Result<(), CommandError> {
    let why = match outcome {
        ProbeOutcome::Failed(error) => error.clone(),
        _ => format!("can't reach {base}: timed out"),
    };
    let found = format!("node {name} was not checked, although the active node lists it as online: {why}");
    let remedy = "if the node has just failed, run doctor again in a few seconds; otherwise add an address to \
                  --url that this machine can reach";
    findings.add(FindingSeverity::Warning, "reachable", &found, remedy)
}
