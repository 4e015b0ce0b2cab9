//! Warns of a limit outside its template's `limitRange`, and asks for confirmation on a terminal. The node itself
//! accepts any limit from an operator's token.
//!
//! If the check cannot be made, it is skipped: coverage detects such a limit anyway.

use serde::Deserialize as _;
use serde_json::{Value, json};
use twin_api::twins::QueryInput;
use twin_automation::{DefinitionKind, DefinitionSet, Definitions, LimitTag};
use twin_client::{ApiPath, Method, Request};
use twin_core::id_pattern::IdPattern;
use twin_core::value::Members;

use super::config::stored_bodies_of;
use super::preview::warn;
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::ResultPrinter;

fn warning(twin: &str, limit: &LimitTag, value: &Value) -> Option<String> {
    let range = limit
        .range
        .as_ref()
        .filter(|range| !value.is_null() && !value.as_f64().is_some_and(|own| range.contains(&own)))?;
    let (low, high) = range.clone().into_inner();
    let fault = if value.is_number() { "is outside" } else { "is not a number in" };
    Some(format!(
        "tags.{} = {value} {fault} the limitRange of {low} to {high} for {} of {twin}",
        limit.tag, limit.property
    ))
}

fn templates(client: &Client) -> Option<Definitions> {
    let mut set = DefinitionSet::first();
    for ((kind, name), body) in stored_bodies_of(client, (DefinitionKind::Template, "templates")).ok()? {
        set.put(kind, name.parse().ok()?, twin_core::value::Value::deserialize(body).ok()?, None).ok()?;
    }
    Definitions::compile(&set).ok().filter(|_| !set.all.is_empty())
}

/// Returns the limit warnings for twin `id`, using the tags of twin `source`. With a `patch` of tags, only the tags
/// that it sets are checked.
fn twin_warnings(client: &Client, id: &str, source: &str, patch: Option<&Value>) -> Option<Vec<String>> {
    let definitions = templates(client)?;
    let twin: Value = client.get(ApiPath::new("twins").segment(source).ok()?).ok()?.read().ok()?;
    let mut tags = twin["tags"].as_object()?.clone();
    tags.extend(patch.and_then(Value::as_object).cloned().unwrap_or_default());
    tags.retain(|name, value| !name.starts_with('$') && !value.is_null());

    let members = Members::deserialize(json!(tags)).ok()?;
    let limits = definitions.limits_of(&id.parse().ok()?, &twin["site"].as_str()?.parse().ok()?, &members);
    let written = limits.into_iter().filter(|limit| patch.is_none_or(|patch| !patch[&limit.tag].is_null()));
    Some(written.filter_map(|limit| warning(id, limit, tags.get(&limit.tag)?)).collect())
}

/// Checks the limits in the body of `twin patch`. `at` is the path within the twin to which the body applies.
pub(super) fn check_patch(
    client: &Client,
    output: ResultPrinter,
    id: &str,
    at: Option<&str>,
    body: &str,
) -> Result<(), CommandError> {
    let keys = at.into_iter().flat_map(|at| at.rsplit('/')).filter(|key| !key.is_empty());
    let patch = keys.fold(serde_json::from_str(body).unwrap_or_default(), |inner: Value, key| json!({ key: inner }));

    let tags = patch.get("tags").filter(|tags| tags.as_object().is_some_and(|tags| !tags.is_empty()));
    ask(output, tags.and_then(|tags| twin_warnings(client, id, id, Some(tags))))
}

/// Checks the limits in the tags that `device replace` copies.
pub(super) fn check_replacement(
    client: &Client,
    output: ResultPrinter,
    old: &str,
    new: &str,
) -> Result<(), CommandError> {
    ask(output, twin_warnings(client, new, old, None))
}

/// Returns the limit warnings for a change that sets `tags` on the twins matching `condition`. Each warning names an
/// example twin.
pub(super) fn of_change(client: &Client, condition: &str, tags: &str) -> Vec<String> {
    let tags: Value = serde_json::from_str(tags).unwrap_or_default();
    let templates = stored_bodies_of(client, (DefinitionKind::Template, "templates")).unwrap_or_default();

    let first_twin = |template: &Value| {
        let by_id =
            template["id"].as_str().and_then(|id| IdPattern::parse(id).ok()).map(|pattern| pattern.wide_condition());
        let parts = [Some(condition), by_id.as_deref(), template["where"].as_str()];
        let parts: Vec<String> = parts.into_iter().flatten().map(|part| format!("({part})")).collect();
        let query = QueryInput {
            query: format!("SELECT deviceId FROM devices WHERE {}", parts.join(" AND ")),
            limit: Some(1),
            cursor: None,
        };
        let page: Value = client
            .ask(Request::new(Method::POST, ApiPath::new("query")).json_of(&query).only_reads())
            .ok()?
            .read()
            .ok()?;
        page["items"][0]["deviceId"].as_str().map(str::to_owned)
    };
    let has_range = |template: &&Value| {
        let mut descriptions = template["properties"].as_object().into_iter().flat_map(|all| all.values());
        descriptions.any(|own| {
            ["minTag", "maxTag"].iter().any(|side| own[side].as_str().is_some_and(|tag| !tags[tag].is_null()))
        })
    };

    let twins = templates.values().filter(has_range).filter_map(first_twin);
    twins.flat_map(|twin| twin_warnings(client, &twin, &twin, Some(&tags)).unwrap_or_default()).collect()
}

fn ask(output: ResultPrinter, warnings: Option<Vec<String>>) -> Result<(), CommandError> {
    let warnings = warnings.unwrap_or_default();
    warn(&warnings, !warnings.is_empty() && output.may_ask())
}
