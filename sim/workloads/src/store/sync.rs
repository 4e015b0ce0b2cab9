//! Compares a box's copy of a twin with the cell's.

use anyhow::ensure;
use serde_json::Value;

use crate::agent::Agent;
use crate::json::{items, number};
use crate::ledger::retry;
use crate::office::Office;

/// Fails unless a box's copy of the twin has the same `desired` and version as the cell's. Then waits until the box has
/// saved its copy, and returns the local twin and the cell's properties.
fn ensure_equal(office: &Office, agent: &Agent, id: &str) -> anyhow::Result<(Value, Value)> {
    let local = agent.twin(id)?;
    let properties = office.get(&format!("twins/{id}"))["properties"].take();
    let mut desired = properties["desired"].clone();
    desired.as_object_mut().expect("desired is an object").retain(|name, _| !name.starts_with('$'));
    let is_equal = local["desired"] == desired && local["version"] == properties["desired"]["$version"];
    ensure!(is_equal, "the box has {local}, and the cell {properties}");
    agent.serve(id)?;
    Ok((local, properties))
}

/// Like [`ensure_equal`], after releasing the device, which is held if its box is ahead of a restored cell.
pub(super) fn ensure_equal_once_released(office: &Office, agent: &Agent, id: &str) -> anyhow::Result<()> {
    office.attempt("POST", &format!("twins/{id}/release"), Value::Null)?;
    ensure_equal(office, agent, id).map(drop)
}

/// Waits until [`ensure_equal`] succeeds and no edit of the twin is pending. If a box restarts before saving the cell's
/// verdict on an edit, it requests the verdict again.
pub(super) fn await_equal(office: &Office, agent: &Agent, id: &str) -> (Value, Value) {
    retry("box and cell converge", || {
        let (local, properties) = ensure_equal(office, agent, id)?;
        ensure!(items(&local["edits"]).iter().all(|edit| edit["state"] != "pending"), "the box has {local}");
        Ok((local, properties))
    })
}

/// Returns the entries of a twin's history after `version`, oldest first, and advances `version` to the last one.
pub(super) fn new_history(office: &Office, id: &str, version: &mut u64) -> Vec<Value> {
    let mut entries = items(&office.get(&format!("twins/{id}/history"))["history"]).to_vec();
    entries.retain(|entry| number(&entry["version"]) > *version);
    *version = entries.last().map_or(*version, |entry| number(&entry["version"]));
    entries
}
