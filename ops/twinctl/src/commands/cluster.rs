//! `twinctl cluster`: turns automatic balancing on or off, and prepares a rolling update.

use std::collections::BTreeMap;

use twin_api::cluster::{Balance, BalanceSwitch, Cell, Cells, Node, Nodes};
use twin_client::{ApiPath, Method, Request};

use crate::cli::ClusterCommand;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::{PREPARE_INTERVAL, PREPARE_REMOVAL_CHECKS, PREPARE_RESTART_CHECKS};
use crate::output::{self, ResultPrinter};
use crate::table::printable;

/// Carries out `twinctl cluster ...`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: ClusterCommand) -> Result<(), CommandError> {
    match command {
        ClusterCommand::Balance { switch } => {
            let path = ApiPath::new("cells:balance");
            let response = match switch {
                Some(switch) => {
                    client.ask(Request::new(Method::PUT, path).json_of(&BalanceSwitch { enabled: switch == "on" }))?
                }
                None => client.get(path)?,
            };
            if output.json {
                return output::line(&response.body);
            }
            let listed = client.get(ApiPath::new("cells")).and_then(|listed| listed.read::<Cells>());
            let cells = listed.inspect_err(|error| eprintln!("twinctl: the zones were not checked: {error}"));
            let cells = cells.map_or_default(|listed| listed.cells);
            output::line(&describe(&response.read()?, &cells))
        }
        ClusterCommand::Prepare { restart, remove } => {
            retry(PREPARE_RESTART_CHECKS, || check_restarts(&nodes(client)?.nodes, &restart, &remove))?;
            remove_nodes(client, &remove)?;
            if output.json { Ok(()) } else { output::line("the cluster is ready for the update") }
        }
    }
}

/// Fetches the balancing status. Returns `None` on any failure.
pub(super) fn balance(client: &Client) -> Option<Balance> {
    serde_json::from_str(&client.inspect(ApiPath::new("cells:balance")).ok()?.body).ok()
}

pub(super) fn describe(balance: &Balance, cells: &[Cell]) -> String {
    let scope = match balance {
        Balance { enabled: true, .. } => "on: leaders, replicas, cells and sites are placed automatically",
        Balance { moves_replicas: true, .. } => "off: only leaders and replicas are placed automatically",
        _ => "off: only leaders are placed automatically",
    };

    let activity = printable(balance.activity.as_deref().unwrap_or("nothing to do"));
    let warnings =
        zone_risks(cells).into_iter().chain(lacks(balance)).map(|text| format!("\nwarning: {}", printable(&text)));
    format!("balancing is {scope}\ncontroller: {activity}{}", warnings.collect::<String>())
}

/// Returns a warning for each zone whose loss would stop a cell.
pub(super) fn zone_risks(cells: &[Cell]) -> Vec<String> {
    let mut by_zone: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (zone, cell) in cells.iter().filter_map(|cell| Some((cell.critical_zone.as_ref()?, cell))) {
        by_zone.entry(zone).or_default().push(&cell.name);
    }
    by_zone
        .iter()
        .map(|(zone, cells)| format!("the loss of zone {zone} would stop these cells: {}", cells.join(", ")))
        .collect()
}

/// Returns a warning for each node that runs without a command-line flag that other nodes have.
pub(super) fn lacks(balance: &Balance) -> Vec<String> {
    let describe = |(node, flags): (&String, &Vec<String>)| {
        format!("node {node} runs without {}, unlike other nodes", flags.join(" and "))
    };
    balance.lacking.iter().map(describe).collect()
}

fn nodes(client: &Client) -> Result<Nodes, CommandError> {
    client.get(ApiPath::new("nodes"))?.read()
}

fn is_offline(node: &Node) -> bool {
    node.state.as_deref() == Some("away")
}

/// Checks the restart order. A node that is needed for a majority may restart only after every offline node has been
/// restarted or removed. Restarting an offline node counts because the update may bring it back online.
fn check_restarts(nodes: &[Node], restart: &[String], remove: &[String]) -> Result<(), CommandError> {
    let is_needed =
        |name: &String| nodes.iter().any(|node| node.name == *name && node.needed == Some(true) && !is_offline(node));
    let Some(at) = restart.iter().position(is_needed) else { return Ok(()) };
    let offline: Vec<&String> = nodes.iter().filter(|node| is_offline(node)).map(|node| &node.name).collect();
    let cause = match offline.iter().find(|name| !restart[..at].contains(name) && !remove.contains(name)) {
        Some(name) => format!("{} is offline", printable(name)),
        None if offline.is_empty() => "no other voter is ready to stand in".to_owned(),
        None => return Ok(()),
    };
    Err(CommandError::Usage(format!(
        "restarting {} would stop writes, because {cause}; nothing was changed",
        restart[at]
    )))
}

fn remove_nodes(client: &Client, names: &[String]) -> Result<(), CommandError> {
    let (mut leaving, staying): (Vec<_>, Vec<_>) =
        nodes(client)?.nodes.into_iter().partition(|node| names.contains(&node.name));
    if leaving.is_empty() {
        return Ok(());
    }
    if staying.len() < 3 || staying.iter().any(is_offline) {
        return Err(CommandError::Usage(
            "at least three nodes must stay, and all of them must be online; nothing was changed".to_owned(),
        ));
    }

    leaving.sort_by_key(|node| !is_offline(node));
    for node in &leaving {
        retry(PREPARE_REMOVAL_CHECKS, || match super::node_removal::leave(client, &node.name, false) {
            Err(CommandError::Refused(problem)) if problem.is("node-not-found") => Ok(()),
            result => result,
        })?;
        eprintln!("node {}: removed", node.name);
    }

    retry(PREPARE_REMOVAL_CHECKS, || match nodes(client)?.losses_survived {
        Some(1..) => Ok(()),
        _ => Err(CommandError::Usage("the remaining nodes are still catching up".to_owned())),
    })
}

fn retry(attempts: u32, attempt: impl Fn() -> Result<(), CommandError>) -> Result<(), CommandError> {
    let mut shown = String::new();
    for _ in 1..attempts {
        let reason = match attempt() {
            Err(CommandError::Usage(reason)) => reason,
            Err(CommandError::Refused(problem)) if problem.status >= 409 => CommandError::Refused(problem).to_string(),
            result => return result,
        };
        if reason != shown {
            eprintln!("waiting: {reason}");
            shown = reason;
        }
        std::thread::sleep(PREPARE_INTERVAL);
    }
    attempt()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_update_may_restart_a_needed_node_only_after_the_offline_one() {
        let is_allowed = |offline: &str, is_degraded: bool| {
            let order = ["c", "b", "a"].map(str::to_owned);
            let nodes = order.clone().map(|name| {
                let state = if name == offline { "away" } else { "standby" };
                let node = json!({"name": name, "role": "core", "groups": [], "state": state, "needed": is_degraded && name != offline});
                serde_json::from_value(node).unwrap()
            });
            check_restarts(&nodes, &order, &[]).is_ok()
        };
        assert!(is_allowed("", false) && is_allowed("a", false) && is_allowed("c", true));
        assert!(!is_allowed("", true) && !is_allowed("a", true) && !is_allowed("b", true));
    }
}
