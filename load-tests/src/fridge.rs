//! A simulated fridge served by a store's box, and the store rule that turns the fridge's fan on while it is too warm.

use std::time::Duration;

use anyhow::ensure;
use http::Method;
use serde_json::json;
use twin_client::{ApiPath, Request};
use twin_workloads::Agent;

use crate::agent_process::wait_for;
use crate::rest::NodeRestClient;

/// The name of the rule, and of its alarm.
const RULE: &str = "warm";

/// Allows the site to edit `/fan`, and defines the rule with `holds_for` as its `for` duration.
pub(crate) fn define_rule(rest: &NodeRestClient, site: &str, holds_for: Duration) -> anyhow::Result<()> {
    // Send plain JSON, since this route refuses the merge patch media type.
    let policy = Request::new(Method::PATCH, ApiPath::new(&format!("sites/{site}/edit-policy")))
        .json(json!({"editable": ["/fan"]}));
    wait_for("the site's edit policy to be set", || Ok(rest.client().send(&policy)?))?;
    let rule = json!({
        "run": "store", "where": "tags.kind = 'fridge'", "when": "properties.reported.temperature > 8",
        "for": format!("PT{}S", holds_for.as_secs()), "desired": {"fan": true}, "otherwise": {"fan": false}, "alarm": {},
    });
    rest.put(&format!("rules/{RULE}"), &rule)
}

/// Creates a fridge's twin, and has the box serve it.
pub(crate) fn add(rest: &NodeRestClient, site: &str, api: &Agent, id: &str) -> anyhow::Result<()> {
    rest.put(&format!("twins/{id}"), &json!({"site": site, "tags": {"kind": "fridge"}, "desired": {"fan": false}}))?;
    api.serve(id)
}

/// Waits until the box has the fridge's twin and rule on disk.
pub(crate) fn wait_until_ready(api: &Agent, id: &str) -> anyhow::Result<()> {
    wait_for(&format!("the box to get the twin and the rule of {id}"), || {
        let twin = api.twin(id)?;
        ensure!(twin["rules"][0]["name"] == RULE && twin["desired"]["fan"] == false, "{twin}");
        api.serve(id)
    })
}

/// Fails unless `desired.fan` in the box's copy of the twin equals `is_on`.
pub(crate) fn ensure_fan(api: &Agent, id: &str, is_on: bool) -> anyhow::Result<()> {
    let twin = api.twin(id)?;
    ensure!(twin["desired"]["fan"] == is_on, "{twin}");
    Ok(())
}
