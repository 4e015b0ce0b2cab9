//! Counts the values that an import would remove, and asks for confirmation before anything is sent.
//!
//! A section in a line replaces the twin's whole section, so a file with one tag per line removes all other tags.
//! Scripts are not prompted, so that they behave the same on every run.

use std::io::{self, BufReader, IsTerminal as _, Write as _};
use std::path::Path;

use serde::Deserialize;
use serde_json::{Value, json};
use twin_client::BatchLine;
use twin_client::limits::BATCH_READS_MAX;

use super::progress::BulkProgressBar;
use super::retry::RetryBudget;
use super::slices::{BulkBatchReader, PendingBulkItem};
use crate::client::Client;
use crate::failure::CommandError;
use crate::input::InputReader;
use crate::output::ResultPrinter;
use crate::table::printable;

/// The values that an import would remove: those in a twin's current section that the file's replacement section omits.
#[derive(Debug, Default, PartialEq)]
struct ImportRemovals {
    values: u64,
    twins: u64,
    /// The first removed value, such as `tags/aisle of label-1`.
    first: Option<String>,
}

/// A result line of `twins:batchGet`.
#[derive(Deserialize)]
struct BatchGetResult {
    /// The twin's document; `None` if the twin does not exist.
    twin: Option<Value>,
}

/// Asks for confirmation if importing this file would remove values. Does nothing unless the session is interactive and
/// the file can be read twice.
pub(super) fn confirm(client: &Client, output: ResultPrinter, file: &Path) -> Result<(), CommandError> {
    let is_attended = io::stdin().is_terminal() && io::stderr().is_terminal() && output.may_ask();
    if !is_attended || !file.is_file() {
        return Ok(());
    }
    // The import itself reports an unreadable file.
    let Ok(removals) = ImportRemovals::of(client, file)? else { return Ok(()) };
    let ImportRemovals { values, twins, first: Some(first) } = removals else { return Ok(()) };
    let name = file.display();
    eprint!(
        "{name}: the import would remove {values} values that are not in the file from {twins} twins, such as {first}.\n\
         `twinctl twin apply {name}` changes only the values in the file.\nImport and remove these values? [y/N] "
    );
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    Err(CommandError::Usage("nothing was imported".to_owned()))
}

impl ImportRemovals {
    /// Computes the removals by comparing each item of the file with the current state of its twin. The inner error is
    /// a failure to start reading the file.
    fn of(client: &Client, file: &Path) -> Result<io::Result<Self>, CommandError> {
        let file = match InputReader::open_text(file) {
            Ok(file) => file,
            Err(error) => return Ok(Err(error)),
        };
        let progress = BulkProgressBar::new(file.length());
        let mut slices = match BulkBatchReader::of(BufReader::with_capacity(256 * 1024, file), None) {
            Ok(slices) => slices,
            Err(error) => return Ok(Err(error)),
        };

        let mut removals = Self::default();
        let mut patience = RetryBudget::new();
        let mut items = 0;
        loop {
            let (mut slice, unread) = slices.next();
            let is_last = slice.is_empty() || unread.is_some();
            items += slice.len() as u64;
            slice.retain(|item| !item.id.is_empty());
            for part in slice.chunks(BATCH_READS_MAX) {
                removals = loop {
                    match removals.with(client, part) {
                        Ok(more) => break more,
                        Err(failure) => patience.wait(failure, |line| progress.say(line))?,
                    }
                };
                patience.refill();
            }

            progress.at(items, slices.items.bytes());
            if is_last {
                return Ok(Ok(removals));
            }
        }
    }

    /// Returns these removals plus the removals that importing `items` would cause.
    fn with(&self, client: &Client, items: &[PendingBulkItem]) -> Result<Self, CommandError> {
        let ids: Vec<String> = items.iter().map(|item| json!({"id": item.id}).to_string()).collect();
        let lines = ids.iter().map(|id| BatchLine { json: id.as_bytes(), key: None });
        let mut removals = Self { first: self.first.clone(), ..*self };
        for (item, result) in items.iter().zip(client.send_batch::<BatchGetResult>("twins:batchGet", lines)?) {
            if let (Some(twin), Ok(line)) = (result?.fields.twin, item.json()) {
                removals.add(&item.id, &twin, &line);
            }
        }
        Ok(removals)
    }

    fn add(&mut self, id: &str, twin: &Value, line: &Value) {
        let before = self.values;
        for name in ["tags", "desired"] {
            if let (Some(present), Some(given)) = (section(twin, name), section(line, name)) {
                self.add_lacking(id, name, present, Some(given));
            }
        }
        self.twins += u64::from(self.values > before);
    }

    /// Counts the values in `present`, at and below the path `place`, that are missing from `given`.
    fn add_lacking(&mut self, id: &str, place: &str, present: &Value, given: Option<&Value>) {
        if let Value::Object(members) = present
            && !(members.is_empty() && given.is_none())
        {
            // `$version` and `$metadata` are maintained by the node.
            for (name, value) in members.iter().filter(|(name, _)| !name.starts_with('$')) {
                self.add_lacking(id, &format!("{place}/{name}"), value, given.and_then(|given| given.get(name)));
            }
        } else if given.is_none() {
            self.values += 1;
            self.first.get_or_insert_with(|| printable(&format!("{place} of {id}")));
        }
    }
}

/// Returns the section `name` of a twin in Twinmesh's, Azure's or AWS's format. Null counts as absent, as it does on
/// the node.
fn section<'a>(twin: &'a Value, name: &str) -> Option<&'a Value> {
    let inner = || ["properties", "state"].into_iter().find_map(|outer| twin.get(outer)?.get(name));
    twin.get(name).or_else(inner).filter(|section| !section.is_null())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn removals(twin: Value, line: Value) -> (u64, Option<String>) {
        let mut removals = ImportRemovals::default();
        removals.add("t", &twin, &line);
        assert_eq!(removals.twins, u64::from(removals.values > 0));
        (removals.values, removals.first)
    }

    #[test]
    fn values_are_removed_only_from_sections_in_the_line() {
        let twin = json!({"tags": {"aisle": 4, "shelf": {"no": 2, "side": "left"}},
            "properties": {"desired": {"price": 1.99, "$version": 3}, "reported": {"battery": 80}}});
        assert_eq!(removals(twin.clone(), json!({"id": "t"})), (0, None));
        assert_eq!(removals(twin.clone(), json!({"tags": null, "desired": {"price": 2}})), (0, None), "replaced");
        assert_eq!(removals(twin.clone(), json!({"desired": {}})), (1, Some("desired/price of t".to_owned())));
        assert_eq!(removals(twin.clone(), json!({"properties": {"desired": {}}})).0, 1);
        assert_eq!(removals(twin.clone(), json!({"tags": {"aisle": 4, "shelf": 1}})).0, 2);
        assert_eq!(removals(twin, json!({"tags": {}, "state": {"desired": {}}})).0, 4);
        assert_eq!(removals(json!({"tags": {"a": {}}}), json!({"tags": {}})).0, 1, "an empty object is a value");
        assert_eq!(removals(json!({"tags": {}}), json!({"tags": {}})).0, 0);
    }
}
