//! `twinctl audit`: the log of changes and refused requests.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Deserialize;
use serde_json::value::RawValue;
use twin_api::cluster::Nodes;
use twin_client::ApiPath;

use crate::cli::{AuditArgs, AuditKind};
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::PAGE_AUDIT_MAX;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

/// The value of the `node` parameter that selects the logs of all nodes.
const ALL: &str = "all";

/// A page of the audit log, with each entry as raw JSON.
#[derive(Deserialize)]
struct AuditLogPage {
    entries: Vec<Box<RawValue>>,
    /// The `before` value for the next page of a single node's log.
    next: Option<u64>,
    /// The cursor for the next page of the merged log of all nodes.
    cursor: Option<String>,
    /// Nodes that did not answer.
    #[serde(default)]
    unreached: Vec<String>,
}

#[derive(Deserialize)]
struct AuditLogEntry {
    n: u64,
    at: String,
    node: Option<String>,
    what: String,
    who: Option<String>,
    from: Option<String>,
    target: Option<String>,
    detail: Option<String>,
    status: Option<u16>,
    code: Option<String>,
    count: Option<u64>,
    kind: String,
}

/// Where a page starts: before an entry number of one node's log, or at a cursor of the merged log.
#[derive(Clone, PartialEq)]
enum AuditPageStart {
    Before(u64),
    Cursor(String),
}

/// Carries out `twinctl audit`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: &AuditArgs) -> Result<(), CommandError> {
    let node = match (&command.node, command.before) {
        (None, None) if has_several_nodes(client)? => Some(ALL),
        (node, _) => node.as_deref(),
    };
    let of_all = node == Some(ALL);

    let heading = ["NODE", "NO", "AT", "WHO", "FROM", "WHAT", "TARGET", "OUTCOME", "DETAIL"];
    let mut table = TextTable::new(&heading[usize::from(!of_all)..]);
    let mut unreached = BTreeSet::new();
    let mut left = command.limit;
    let mut place = command.before.map(AuditPageStart::Before);

    while left > 0 {
        let answer = client.get(path(command.kind, node, left.min(PAGE_AUDIT_MAX), place.as_ref()))?;
        let page: AuditLogPage = answer.read()?;
        for entry in &page.entries {
            if output.json {
                output::line(entry.get())?;
                continue;
            }
            let entry: AuditLogEntry =
                serde_json::from_str(entry.get()).map_err(|error| answer.not_understood(error.to_string()))?;
            let node = of_all.then(|| entry.node.clone().unwrap_or_default());
            table.row(node.into_iter().chain(row(entry)));
        }

        left = left.saturating_sub(page.entries.len() as u64);
        unreached.extend(page.unreached);
        let next = page.cursor.map(AuditPageStart::Cursor).or(page.next.map(AuditPageStart::Before));
        // Stop if the cursor does not advance, or the same page would be requested forever.
        if next.is_none() || next == place || page.entries.is_empty() {
            break;
        }
        place = next;
    }

    if !output.json {
        output::text(&table.render())?;
    }
    for node in unreached {
        eprintln!("twinctl: node {} is not responding, so its audit entries are missing", printable(&node));
    }
    Ok(())
}

/// Whether the cluster has several nodes, and so several audit logs.
fn has_several_nodes(client: &Client) -> Result<bool, CommandError> {
    match client.retrying_for(Duration::ZERO).get(ApiPath::new("nodes")) {
        Ok(answer) => Ok(answer.read::<Nodes>()?.nodes.len() > 1),
        // A 503 means that there is no leader, which implies several nodes. Each node can still serve its own log.
        Err(CommandError::Refused(problem)) if problem.status == 503 => Ok(true),
        Err(failure) => Err(failure),
    }
}

fn path(kind: Option<AuditKind>, node: Option<&str>, limit: u64, place: Option<&AuditPageStart>) -> ApiPath {
    let mut path = ApiPath::new("audit").query("limit", &limit.to_string());
    if let Some(kind) = kind {
        path = path.query(
            "kind",
            match kind {
                AuditKind::Changes => "changes",
                AuditKind::Steering => "steering",
                AuditKind::Security => "security",
            },
        );
    }
    if let Some(node) = node {
        path = path.query("node", node);
    }
    match place {
        None => path,
        Some(AuditPageStart::Before(number)) => path.query("before", &number.to_string()),
        Some(AuditPageStart::Cursor(cursor)) => path.query("cursor", cursor),
    }
}

fn row(entry: AuditLogEntry) -> [String; 8] {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let outcome = match (entry.status, entry.code, entry.count) {
        (Some(status), Some(code), _) => format!("{status} {code}"),
        (Some(status), None, _) => status.to_string(),
        (None, _, Some(count)) => format!("{count} times"),
        // The change was started, but its outcome was not recorded.
        (None, _, None) if entry.kind == "changes" => "unknown".to_owned(),
        (None, _, None) => "-".to_owned(),
    };
    [
        entry.n.to_string(),
        entry.at,
        or_dash(entry.who),
        or_dash(entry.from),
        entry.what,
        or_dash(entry.target),
        outcome,
        or_dash(entry.detail),
    ]
}
