//! `twinctl twin history`: shows who changed a twin, with one line per changed property.

use serde_json::Value;
use twin_client::{ApiPath, Author, HistoryEntry};

use super::raw_items;
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::TextTable;

/// Shows a twin's history, oldest first.
pub(super) fn run(client: &Client, output: ResultPrinter, id: &str) -> Result<(), CommandError> {
    let answer = client.get(ApiPath::new("twins").segment(id)?.segment("history")?)?;
    if output.json {
        return raw_items::print(&answer, "history");
    }

    let mut table = TextTable::new(&["VERSION", "TIME", "BY", "PROPERTY", "BEFORE", "AFTER"]);
    for entry in raw_items::read(&answer, "history")? {
        let entry: HistoryEntry =
            serde_json::from_str(entry.get()).map_err(|error| answer.not_understood(error.to_string()))?;

        let mut lines = Vec::new();
        for (section, diff) in [("tags", &entry.tags), ("desired", &entry.desired)] {
            let Some(diff) = diff else { continue };
            properties(section, &diff.patch, &diff.before, &mut lines);
            if diff.shortened {
                let names =
                    if diff.omitted.is_empty() { String::new() } else { format!(": {}", diff.omitted.join(", ")) };
                lines.push([section.to_owned(), String::new(), format!("(too large to keep{names})")]);
            }
        }

        for line in lines {
            table.row([entry.version.to_string(), entry.at.clone(), author(&entry.by)].into_iter().chain(line));
        }
    }

    output::text(&table.render())
}

/// Appends the path, old value and new value of each property that a patch changes.
fn properties(at: &str, patch: &Value, before: &Value, lines: &mut Vec<[String; 3]>) {
    let shown = |value: &Value| if value.is_null() { "-".to_owned() } else { value.to_string() };
    for (key, new) in patch.as_object().into_iter().flatten() {
        let place = format!("{at}/{}", key.replace('~', "~0").replace('/', "~1"));
        match (&before[key], new) {
            (old @ Value::Object(_), Value::Object(_)) => properties(&place, new, old, lines),
            (old, new) => lines.push([place, shown(old), shown(new)]),
        }
    }
}

/// Formats the author of a write in a few words, such as `change prices, token ci`.
fn author(by: &Author) -> String {
    let parts = [
        ("rule", by.rule.as_deref()),
        ("behaviour", by.behaviour.as_deref()),
        ("template", by.template.as_deref()),
        ("change", by.change.as_deref()),
        ("person", by.person.as_deref()),
        ("token", by.token.as_deref()),
        ("gateway", by.gateway.as_deref()),
        ("parent", by.parent.as_deref()),
        ("policy", by.policy.as_deref()),
        ("client", by.client.as_deref()),
        ("certificate", by.certificate.as_deref().and_then(|sha256| sha256.get(..12))),
    ];
    let parts: Vec<String> = parts.into_iter().filter_map(|(name, text)| Some(format!("{name} {}", text?))).collect();
    if parts.is_empty() { "-".to_owned() } else { parts.join(", ") }
}
