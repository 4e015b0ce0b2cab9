//! Finds the twins that a behaviour's new `where` takes over from other behaviours. A twin runs the first behaviour, in
//! name order, whose `where` selects it.

use std::collections::BTreeSet;

use serde_json::Value;
use twin_api::twins::QueryInput;
use twin_client::{ApiPath, DefinitionKind, Method, Request};

use crate::client::Client;
use crate::failure::CommandError;
use crate::table::printable;

const EXAMPLES_MAX: u64 = 5;
/// The maximum value of `TOP` in the query language.
const TOP_MAX: u64 = 10_000;

/// Returns a message for each behaviour that loses twins to behaviour `name`. Must be called before `name` is stored.
pub(super) fn describe_takeovers(client: &Client, name: &str, selector: &str) -> Vec<String> {
    takeovers(client, name, selector)
        .unwrap_or_else(|error| vec![format!("cannot tell which twins {name} takes from other behaviours: {error}")])
}

fn takeovers(client: &Client, name: &str, selector: &str) -> Result<Vec<String>, CommandError> {
    let page: Value = client.get(DefinitionKind::Behaviour.path())?.read()?;
    let mut lines = Vec::new();
    // A condition that selects the twins of the behaviours earlier in the list. Initially it matches no twin.
    let mut earlier = "NOT IS_DEFINED(deviceId)".to_owned();
    for behaviour in page["items"].as_array().into_iter().flatten() {
        let other = behaviour["name"].as_str().unwrap_or_default();
        let own = behaviour["where"].as_str().unwrap_or("IS_DEFINED(deviceId)");
        if other > name {
            lines.extend(describe_loss(client, &format!("({selector}) AND ({own})"), &earlier)?.map(|twins| {
                format!("{name} takes from behaviour {other}, and removes its state and alarms there: {twins}")
            }));
        }
        earlier = format!("{earlier} OR ({own})");
    }
    Ok(lines)
}

/// Describes the twins that match the condition `both` but not `earlier`: their count and a few ids, or `None` if there
/// are none. Subtracts two counts instead of using `NOT`, which would also exclude twins that lack a tag used in the
/// condition.
fn describe_loss(client: &Client, both: &str, earlier: &str) -> Result<Option<String>, CommandError> {
    let spared = format!("{both} AND ({earlier})");
    let spared_count = count_twins(client, &spared)?;
    let count = count_twins(client, both)?.saturating_sub(spared_count);
    let text = format!("{count} {}", if count == 1 { "twin" } else { "twins" });
    let top = spared_count + EXAMPLES_MAX;
    if count == 0 || top > TOP_MAX {
        return Ok((count > 0).then_some(text));
    }
    let ids = |condition: &str| {
        let found = ask(client, &format!("SELECT TOP {top} deviceId FROM devices WHERE {condition}"))?;
        let ids = found.as_array().into_iter().flatten().filter_map(|twin| twin["deviceId"].as_str());
        Ok::<BTreeSet<_>, CommandError>(ids.map(printable).collect())
    };
    let examples: Vec<_> = ids(both)?.difference(&ids(&spared)?).take(EXAMPLES_MAX as usize).cloned().collect();
    Ok(Some(format!("{text} ({}{})", examples.join(", "), if count > EXAMPLES_MAX { ", ..." } else { "" })))
}

pub(super) fn count_twins(client: &Client, condition: &str) -> Result<u64, CommandError> {
    Ok(ask(client, &format!("SELECT COUNT() AS n FROM devices WHERE {condition}"))?[0]["n"].as_u64().unwrap_or(0))
}

fn ask(client: &Client, query: &str) -> Result<Value, CommandError> {
    let request = Request::new(Method::POST, ApiPath::new("query"))
        .json_of(&QueryInput { query: query.to_owned(), ..QueryInput::default() })
        .only_reads();
    Ok(client.ask(request)?.read::<Value>()?["items"].take())
}
