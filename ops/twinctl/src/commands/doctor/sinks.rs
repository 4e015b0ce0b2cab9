//! Checks for sinks that fail to deliver, or would fail after a failover.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use twin_api::automation::SinkHosts;
use twin_automation::{PAUSED_BY_BACKUP, PAUSED_BY_RESTORE};
use twin_client::{ApiPath, Definition, DefinitionKind};

use super::finding::{DoctorFindings, FindingSeverity};
use super::survey::NodeRestAddress;
use crate::client::Client;
use crate::commands::automation::sink_drops;
use crate::failure::CommandError;

#[derive(Deserialize)]
pub(super) struct DefinitionList {
    pub(super) items: Vec<Definition>,
}

/// Checks each sink, and that all nodes allow the same sink hosts. Reports nothing if there are no sinks, or if the
/// token lacks permission to read them.
pub(super) fn check(
    findings: &mut DoctorFindings,
    client: &Client,
    nodes: &[NodeRestAddress],
) -> Result<(), CommandError> {
    let Some(DefinitionList { items: sinks }) = read(client, DefinitionKind::Sink.path()) else { return Ok(()) };

    for sink in &sinks {
        let name = &sink.name;
        let failure = sink.cells.values().find_map(|cell| {
            let queue = cell.as_ref()?.queue.as_ref()?;
            Some(format!("{name} has been failing since {}: {}", queue.failing_since.as_ref()?, queue.error.as_ref()?))
        });
        let drops = sink_drops(sink);
        if let Some(drops) = &drops {
            let remedy = "correct the receiver, or the device whose items it rejects; this warning ends 24 hours after the last drop";
            findings.add(FindingSeverity::Warning, "sinks", &format!("{name} {drops}"), remedy)?;
        }

        if let Some(why) = &sink.paused {
            let remedy =
                format!("the sink's queue is filling up: run `twinctl sink resume {name}`, or delete the sink");
            let is_by_restore = [PAUSED_BY_RESTORE, PAUSED_BY_BACKUP].contains(&why.as_str());
            let severity = if is_by_restore { FindingSeverity::Wrong } else { FindingSeverity::Warning };
            findings.add(severity, "sinks", &format!("{name} is paused: {why}"), &remedy)?;
        } else if let Some(found) = failure {
            let remedy = match sink.body.get("format").and_then(serde_json::Value::as_str) {
                Some("heartbeat") => "remove the cause; the heartbeat then resumes by itself".to_owned(),
                Some("email") => {
                    format!("correct the sink, the server or the address; `twinctl sink resume {name}` retries at once")
                }
                _ => format!(
                    "check the receiver, then try `twinctl sink test {name}`; a full queue drops its oldest items"
                ),
            };
            findings.add(FindingSeverity::Wrong, "sinks", &found, &remedy)?;
        } else if drops.is_none() {
            findings.fine("sinks", &format!("{name} has no failed deliveries"))?;
        }
    }

    if sinks.is_empty() {
        return Ok(());
    }
    let hosts_of = |node: &NodeRestAddress| read::<SinkHosts>(&client.at(&node.http).ok()?, ApiPath::new("sink-hosts"));
    let lists: Vec<_> = nodes.iter().filter_map(|node| Some((&node.name, hosts_of(node)?.hosts))).collect();
    if let Some([(a, of_a), (b, of_b)]) = lists.windows(2).find(|pair| pair[0].1 != pair[1].1) {
        let found = format!("--sink-hosts is {:?} on {a}, but {:?} on {b}", of_a.join(","), of_b.join(","));
        findings.add(
            FindingSeverity::Warning,
            "sinks",
            &found,
            "give every node the same --sink-hosts list, because any node that leads a cell (Raft group) delivers to sinks",
        )?;
    }
    Ok(())
}

pub(super) fn read<T: DeserializeOwned>(client: &Client, path: ApiPath) -> Option<T> {
    serde_json::from_str(&client.inspect(path).ok().filter(|response| response.status.is_success())?.body).ok()
}
