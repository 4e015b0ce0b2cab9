//! `twinctl node`: lists, invites, drains, resumes and removes the cluster's nodes, checks whether a node is safe to
//! restart, and chooses the active node.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use twin_api::cluster::{Cells, JoinToken, Node, NodeInvitation, Nodes};
use twin_client::{ApiPath, Method, NO_ACTIVE_NODE, Request};
use twin_small_file::read_small_text;

use super::credentials_file::CredentialsFile;
use super::{list_item, node_removal, raw_items};
use crate::cli::NodeCommand;
use crate::client::{Client, SuccessResponse};
use crate::failure::CommandError;
use crate::limits::JOIN_TOKEN_BYTES_MAX;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

/// The prefix of join tokens.
const JOIN_TOKEN_PREFIX: &str = "twj.";

/// Carries out `twinctl node ...`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: NodeCommand) -> Result<(), CommandError> {
    match command {
        NodeCommand::List => list(client, output),
        NodeCommand::Get { name } => {
            let listed = ClusterListing::of_any_node(client)?;
            if listed.is_copy {
                eprintln!("twinctl: {}", listed.outlook(client.base()));
            }
            list_item::print(output, &listed.answer, "node", &name)
        }
        NodeCommand::Invite { out, replace, newcomer } => invite(client, output, &out, replace, newcomer),
        NodeCommand::Drain { name } => {
            client.ask(Request::new(Method::POST, ApiPath::new("nodes").segment(&name)?.segment("drain")?))?;
            if output.json {
                Ok(())
            } else {
                output::line(&format!(
                    "node {name}: drained; run `twinctl node check {name}` to see when it is safe to restart"
                ))
            }
        }
        NodeCommand::Resume { name } => {
            node_removal::cancel(client, &name)?;
            client.ask(Request::new(Method::POST, ApiPath::new("nodes").segment(&name)?.segment("resume")?))?;
            if output.json {
                Ok(())
            } else {
                output::line(&format!("node {name}: resumed, and can become leader again"))
            }
        }
        NodeCommand::Check { name } => {
            let ClusterListing { is_copy, nodes, .. } = ClusterListing::of_any_node(client)?;
            let broken = broken_by_restart(&nodes, &name)?;
            let broken = if is_copy { Some(NO_NODE_LEADS) } else { broken };
            if output.json {
                output::line(&json!({ "node": name, "breaks": broken }).to_string())?;
            } else if broken.is_none() {
                output::line(&format!("node {name}: safe to restart"))?;
            }
            broken.map_or(Ok(()), |breaks| Err(CommandError::Needed { name, breaks }))
        }
        NodeCommand::Prefer { name } => prefer(client, output, &name),
        NodeCommand::Delete { name, leave_two } => {
            node_removal::leave(client, &name, leave_two).map_err(refused_as_usage)?;
            if output.json { Ok(()) } else { output::line(&format!("node {name}: removed")) }
        }
    }
}

/// Converts the node's refusal for a missing `--leave-two` into a usage error.
fn refused_as_usage(error: CommandError) -> CommandError {
    match error {
        CommandError::Refused(_) if error.to_string().contains("add --leave-two") => {
            CommandError::Usage(error.to_string())
        }
        other => other,
    }
}

/// Makes node `name` the active node. If it was not a voter, also prints which voter it replaced.
fn prefer(client: &Client, output: ResultPrinter, name: &str) -> Result<(), CommandError> {
    let request = Request::new(Method::POST, ApiPath::new("nodes").segment(name)?.segment("prefer")?);
    if output.json {
        return client.ask(request).map(drop);
    }
    // The node lists only improve the message, so failing to fetch them does not fail the command.
    let voters = || {
        let nodes = ClusterListing::of_any_node(client).ok()?.nodes;
        Some(nodes.into_iter().filter(|node| node.voter == Some(true)).map(|node| node.name).collect::<Vec<_>>())
    };
    let before = voters();
    client.ask(request)?;
    output::line(&format!("node {name}: is now the active node"))?;
    let Some(before) = before.filter(|before| before.iter().all(|voter| voter != name)) else { return Ok(()) };
    let former = voters().and_then(|after| before.into_iter().find(|voter| !after.contains(voter)));
    let former = former.map_or_else(|| "another node".to_owned(), |former| printable(&former));
    output::line(&format!(
        "node {name}: became a voter in place of {former}, which keeps its replica but no longer votes"
    ))
}

/// Creates a join token, and writes it to `out`. Does nothing if `newcomer` is already a member.
fn invite(
    client: &Client,
    output: ResultPrinter,
    out: &Path,
    replace: Option<String>,
    newcomer: Option<String>,
) -> Result<(), CommandError> {
    let nodes = if replace.is_none() { ClusterListing::of_active_node(client)?.nodes } else { Vec::new() };
    let has_peers = !matches!(nodes.as_slice(), [Node { peer: None, .. }]);

    if let Some(name) = newcomer {
        if nodes.iter().any(|node| node.name == name) {
            let is_member = json!({ "node": name, "member": true }).to_string();
            return output::line(&if output.json { is_member } else { format!("node {name}: is already a member") });
        }
        remove_join_token(out);
    }

    if replace.is_none() && !has_peers {
        return Err(CommandError::Usage(
            "the node has no peer address, so other nodes cannot join: restart it with --peer HOST:PORT, then invite again".to_owned(),
        ));
    }

    let file = CredentialsFile::create(out)?;
    let body = NodeInvitation { replace };
    let answer = client.ask(Request::new(Method::POST, ApiPath::new("nodes:invite")).json_of(&body))?;
    // The response contains a secret, so it must not appear in any message.
    let Some(made) = serde_json::from_str::<JoinToken>(&answer.body).ok().filter(|made| !made.token.is_empty()) else {
        return Err(answer.not_understood("the node's response has no join token".to_owned()));
    };

    file.keep(&format!("{}\n", made.token))
        .map_err(|error| CommandError::Usage(format!("can't write {}: {error}; invite again", out.display())))?;

    if output.json {
        output::line(&json!({ "file": out.display().to_string() }).to_string())
    } else {
        output::line(&format!(
            "join token created, valid for one node and one hour: use --join-token-file {}",
            out.display()
        ))
    }
}

/// Explains why no node should be restarted while the cluster has no leader.
const NO_NODE_LEADS: &str = "the cluster has no leader that the queried node can reach: start the offline nodes or repair the network first (see `twinctl node list`)";

/// The cluster's node list, and the number of node losses that it survives.
struct ClusterListing {
    answer: SuccessResponse,
    /// Whether the list was read from one node's replica, because the cluster has no leader.
    is_copy: bool,

    losses_survived: Option<usize>,
    nodes: Vec<Node>,
}

impl ClusterListing {
    fn of_active_node(client: &Client) -> Result<Self, CommandError> {
        Self::read(client.get(ApiPath::new("nodes"))?)
    }

    /// Lists the nodes. If the cluster has no leader, reads the responding node's replica.
    fn of_any_node(client: &Client) -> Result<Self, CommandError> {
        match client.retrying_for(Duration::ZERO).get(ApiPath::new("nodes")) {
            Err(CommandError::Refused(problem)) if problem.code.as_deref() == Some(NO_ACTIVE_NODE) => {
                let copy = client.get(ApiPath::new("nodes").query("consistency", "stale"));
                // If the replica cannot be read either, the original refusal says more.
                Ok(Self { is_copy: true, ..Self::read(copy.map_err(|_| CommandError::Refused(problem))?)? })
            }
            answer => Self::read(answer?),
        }
    }

    fn read(answer: SuccessResponse) -> Result<Self, CommandError> {
        let Nodes { nodes, losses_survived, .. } = answer.read()?;
        Ok(Self { answer, is_copy: false, losses_survived, nodes })
    }

    /// Describes which node losses the cluster can survive, or why that is unknown.
    fn outlook(&self, base: &str) -> String {
        if self.is_copy {
            let age = self.answer.staleness_ms.map(|ms| format!("{} s old", ms.div_ceil(1000)));
            let is_unheard = |node: &&Node| node.voter != Some(false) && node.state.as_deref() == Some("away");
            let unheard: Vec<String> = self.nodes.iter().filter(is_unheard).map(|node| printable(&node.name)).collect();
            let lead = match self.nodes.iter().find(|node| node.state.as_deref() == Some("active")) {
                Some(active) => format!(
                    "{} claims to be the leader, but the queried node does not recognize it as leader",
                    printable(&active.name)
                ),
                None if unheard.is_empty() => "NO LEADER, so writes are blocked".to_owned(),
                None => format!(
                    "NO LEADER IS REACHABLE from the queried node, which gets no response from {}: the cluster may have a leader there",
                    unheard.join(", ")
                ),
            };
            return format!(
                "{lead}. Showing the replica at {base} ({}) and the nodes that it can reach",
                age.as_deref().unwrap_or("of unknown age")
            );
        }

        let outlook = match self.losses_survived {
            None => "the cluster has no leader",
            Some(0) => "writes will stop if one voting node fails",
            Some(1) => "writes continue after the loss of any one node",
            Some(_) => "writes continue after the loss of any two nodes",
        };
        outlook.to_owned()
    }
}

/// Shows the nodes.
fn list(client: &Client, output: ResultPrinter) -> Result<(), CommandError> {
    let listed = ClusterListing::of_any_node(client)?;
    let outlook = listed.outlook(client.base());
    if output.json {
        if listed.is_copy {
            eprintln!("twinctl: {outlook}");
        }
        return raw_items::print(&listed.answer, "nodes");
    }

    let cells = cells_of_nodes(client, &listed).unwrap_or_default();
    let mut nodes = TextTable::new(&["NODE", "ROLE", "HTTP", "QUIC", "STARTED"]);
    let mut groups = TextTable::new(&["GROUP", "NODE", "LEADS", "TERM", "LAST LOG", "APPLIED"]);
    let mut members = TextTable::new(&["NODE", "STATE", "VOTES", "LACKS", "FOR", "PEER"]);
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let has_zones = listed.nodes.iter().any(|node| node.zone.is_some());
    let mut zones = TextTable::new(&["NODE", "ZONE"]);

    for node in listed.nodes {
        zones.row([node.name.clone(), or_dash(node.zone)]);
        for group in node.groups {
            groups.row([
                group.name,
                node.name.clone(),
                if group.leader { "yes" } else { "no" }.to_owned(),
                group.term.to_string(),
                group.last_log.to_string(),
                group.applied.to_string(),
            ]);
        }

        if let Some(mut state) = node.state {
            let leads_drained = node.draining == Some(true) && state != "draining";
            if leads_drained {
                state.push_str(", draining");
            }
            if node.leaving {
                state.push_str(", leaving");
            }
            if let Some(disk) = node.disk.filter(|disk| disk != "ok") {
                state = format!("{state}, disk {disk}");
            }
            members.row([
                node.name.clone(),
                state,
                if node.voter == Some(true) { "yes" } else { "no" }.to_owned(),
                or_dash(node.lag_entries.map(|entries| format!("{entries} entries"))),
                or_dash(node.lag_ms.map(|ms| format!("{ms} ms"))),
                or_dash(node.peer),
            ]);
        }

        nodes.row([node.name, node.role, or_dash(node.http), or_dash(node.quic), or_dash(node.started_at)]);
    }

    let zones = if has_zones { format!("\n{}", zones.render()) } else { String::new() };
    let nodes = nodes.render() + &zones + &cells;
    let groups = groups.render();
    output::text(&format!("{nodes}\n{groups}\n{}\n{outlook}\n", members.render()))
}

/// Renders a table of each node's cells. Returns `None` if the cluster has only one cell or fewer than three nodes, or
/// if the cells cannot be listed.
fn cells_of_nodes(client: &Client, listed: &ClusterListing) -> Option<String> {
    if listed.is_copy || listed.nodes.len() < 3 {
        return None;
    }
    let Cells { cells } = serde_json::from_str(&client.inspect(ApiPath::new("cells")).ok()?.body).ok()?;

    let mut table = TextTable::new(&["NODE", "CELLS"]);
    for Node { name, .. } in &listed.nodes {
        let own = cells.iter().filter(|cell| cell.nodes.contains(name));
        let own = own.map(|cell| cell.name.clone() + if cell.leader.as_ref() == Some(name) { " (leader)" } else { "" });
        table.row([name.clone(), own.collect::<Vec<_>>().join(", ")]);
    }
    (cells.len() > 1).then(|| format!("\n{}", table.render()))
}

/// Removes an old join token file at this path. Any other kind of file is kept, and creating the new token file then
/// fails.
fn remove_join_token(path: &Path) {
    if read_small_text(path, JOIN_TOKEN_BYTES_MAX).is_ok_and(|text| text.starts_with(JOIN_TOKEN_PREFIX)) {
        // If the removal fails, creating the token file fails later, as for any other existing file.
        let _ = std::fs::remove_file(path);
    }
}

/// Describes the outage that restarting the node would cause, if any.
fn broken_by_restart(nodes: &[Node], name: &str) -> Result<Option<&'static str>, CommandError> {
    let Some(node) = nodes.iter().find(|node| node.name == name) else {
        return Err(CommandError::Usage(format!("node {name} not found; list nodes with `twinctl node list`")));
    };
    Ok(match node.state.as_deref() {
        _ if nodes.len() == 1 => Some("this is the only node, so the service is unavailable while it restarts"),
        Some("away") if node.needed == Some(true) => Some(
            "the active node cannot reach this node, but a cell (Raft group) may need it for a majority: start it if it is down, otherwise \
             leave it running",
        ),
        Some("away") => None,
        _ if node.needed != Some(false) => {
            Some("the voters have no majority without this node, so writes stop while it restarts")
        }
        Some("active") => Some("this is the active node: transfer leadership first with `twinctl node drain`"),
        _ => None,
    })
}
