//! `twinctl cell`: lists, adds, recovers and deletes cells, the groups of nodes that store the twins of sites.

use twin_api::cluster::{Cell, CellRecovery, Cells, NewCell};
use twin_client::{ApiPath, Method, Request};

use super::{cluster, list_item, raw_items};
use crate::cli::CellCommand;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::RECOVERY_POLL_INTERVAL;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

/// Carries out `twinctl cell ...`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: CellCommand) -> Result<(), CommandError> {
    match command {
        CellCommand::List => list(client, output),
        CellCommand::Get { name } => list_item::print(output, &client.get(ApiPath::new("cells"))?, "cell", &name),
        CellCommand::Recover { name, from } => recover(client, output, &name, &from),
        CellCommand::Delete { name } => {
            client.ask(Request::new(Method::DELETE, ApiPath::new("cells").segment(&name)?))?;
            if output.json { Ok(()) } else { output::line(&format!("cell {name}: removed")) }
        }
        CellCommand::Add { name, near, within } => {
            let body = NewCell { name: name.clone(), near, within };
            let answer = client.ask(Request::new(Method::POST, ApiPath::new("cells")).json_of(&body))?;
            let added: Cell = answer.read()?;
            if output.json {
                return output::line(&answer.body);
            }
            let leader = added.leader.as_deref().map_or_else(|| "no node yet".to_owned(), printable);
            output::line(&format!(
                "cell {name}: led by {leader}; create a site in it with `twinctl site put SITE --cell {name}`"
            ))
        }
    }
}

/// Starts the recovery of a cell, and waits until it finishes.
fn recover(client: &Client, output: ResultPrinter, name: &str, from: &str) -> Result<(), CommandError> {
    super::config::require_checks(client)?;
    let path = ApiPath::new("cells").segment(name)?.segment("recover")?;
    client.ask(Request::new(Method::POST, path).json_of(&CellRecovery { from: from.to_owned() }))?;
    eprintln!("cell {name} is being recovered from {from}; recovery continues if you interrupt this command");
    loop {
        let answer = client.get(ApiPath::new("cells"))?;
        let Cells { cells } = answer.read()?;
        let Some((sent, cell)) =
            raw_items::read(&answer, "cells")?.into_iter().zip(cells).find(|(_, cell)| cell.name == name)
        else {
            return Err(CommandError::Usage(format!("cell {name} was removed during recovery")));
        };
        if let (Some(leader), None) = (&cell.leader, &cell.recovering_from) {
            let line = format!("cell {name}: recovered, and led by {}; take a backup now", printable(leader));
            return output::line(if output.json { sent.get() } else { &line });
        }
        if cell.away.iter().any(|node| node == from) {
            return Err(CommandError::Usage(format!(
                "node {from} stopped responding; recovery continues when it is back online"
            )));
        }
        std::thread::sleep(RECOVERY_POLL_INTERVAL);
    }
}

fn list(client: &Client, output: ResultPrinter) -> Result<(), CommandError> {
    let answer = client.get(ApiPath::new("cells"))?;
    if output.json {
        return raw_items::print(&answer, "cells");
    }
    let mut table = TextTable::new(&["CELL", "LED BY", "NODES", "SITES", "ZONE", "WITHIN"]);
    let Cells { cells } = answer.read()?;
    let balance = cluster::balance(client).map(|balance| cluster::describe(&balance, &cells));
    for cell in cells {
        let recovering = cell.recovering_from.map(|from| format!("(being recovered from {from})"));
        let leader = recovering.or(cell.leader).unwrap_or_else(|| "-".to_owned());
        let [zone, within] = [cell.zone, cell.within].map(|zone| zone.unwrap_or_else(|| "-".to_owned()));
        let with_standing = |node: &String| match cell.replicas.get(node).map(String::as_str) {
            None | Some("leader" | "voter") => node.clone(),
            Some(standing) => format!("{node} ({standing})"),
        };
        let nodes: Vec<String> = cell.nodes.iter().map(with_standing).collect();
        table.row([cell.name, leader, nodes.join(", "), cell.sites.to_string(), zone, within]);
    }
    output::text(&table.render())?;
    balance.map_or(Ok(()), |balance| output::line(&format!("\n{balance}")))
}
