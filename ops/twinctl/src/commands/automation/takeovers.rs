//! Finds the twins that a behaviour's new `where` takes from other behaviours. A twin has the first behaviour by name that selects it.

use serde_json::{Value, json};
use twin_client::{ApiPath, DefinitionKind, Method, Request};

use crate::client::Client;
use crate::failure::CommandError;
use crate::table::printable;

const EXAMPLES_MAX: usize = 5;

/// Returns a line for each behaviour that loses twins. Must be called before the behaviour is stored.
pub(super) fn describe_takeovers(client: &Client, name: &str, selector: &str) -> Vec<String> {
    takeovers(client, name, selector)
        .unwrap_or_else(|error| vec![format!("cannot tell which twins {name} takes from other behaviours: {error}")])
}

fn takeovers(client: &Client, name: &str, selector: &str) -> Result<Vec<String>, CommandError> {
    let page: Value = client.get(DefinitionKind::Behaviour.path())?.read()?;
    let mut lines = Vec::new();
    // The twins that the behaviours before this one in the list have.
    let mut earlier = "NOT IS_DEFINED(deviceId)".to_owned();
    for behaviour in page["items"].as_array().into_iter().flatten() {
        let other = behaviour["name"].as_str().unwrap_or_default();
        let own = behaviour["where"].as_str().unwrap_or("IS_DEFINED(deviceId)");
        let including = format!("{earlier} OR ({own})");
        if other > name {
            // A difference, since `NOT` also skips the twins that lack a tag.
            let count = |others: &str| count_twins(client, &format!("({selector}) AND ({others})"));
            let taken = count(&including)?.saturating_sub(count(&earlier)?);
            if taken > 0 {
                let query = format!(
                    "SELECT TOP {EXAMPLES_MAX} deviceId FROM devices WHERE ({selector}) AND ({own}) AND NOT ({earlier})"
                );
                let found = ask(client, &query)?;
                let ids = found.as_array().into_iter().flatten().filter_map(|twin| twin["deviceId"].as_str());
                let ids: Vec<_> = ids.map(printable).collect();
                let examples = match ids.len() as u64 {
                    0 => String::new(),
                    named => format!(" ({}{})", ids.join(", "), if named < taken { ", ..." } else { "" }),
                };
                let twins = if taken == 1 { "twin" } else { "twins" };
                lines.push(format!(
                    "{name} takes {taken} {twins} from behaviour {other}{examples}, whose state and alarms there are removed"
                ));
            }
        }
        earlier = including;
    }
    Ok(lines)
}

pub(super) fn count_twins(client: &Client, condition: &str) -> Result<u64, CommandError> {
    Ok(ask(client, &format!("SELECT COUNT() AS n FROM devices WHERE {condition}"))?[0]["n"].as_u64().unwrap_or(0))
}

fn ask(client: &Client, query: &str) -> Result<Value, CommandError> {
    let request = Request::new(Method::POST, ApiPath::new("query")).json(json!({ "query": query })).only_reads();
    Ok(client.ask(request)?.read::<Value>()?["items"].take())
}
