//! Marks the steps that overwrite a definition or site that was last edited by hand. Manual edits are found in the
//! audit log, since a marker in the definition would change the storage format.

use std::collections::BTreeMap;

use serde_json::Value;
use twin_client::ApiPath;

use super::steps::{Action, Step};
use super::toml_file::KINDS;
use crate::client::Client;
use crate::limits::{CONFIG_AUDIT_PAGES_MAX, PAGE_AUDIT_MAX};

/// Returns the API path of the definition that a step stores, or of the site that it updates. Returns `None` for all
/// other steps, including the creation of a site, since a new site cannot have been edited.
fn target(step: &Step) -> Option<String> {
    let (noun, name) = step.subject.split_once(' ').unwrap_or((&step.subject, ""));
    let sites = (step.action == Action::Update).then_some(("site", "sites"));
    let (_, collection) = KINDS.into_iter().chain(sites).find(|(known, _)| *known == noun)?;
    (step.action != Action::Delete).then(|| format!("/api/v1/{collection}/{name}").trim_end_matches('/').to_owned())
}

/// Adds a detail line to each step that overwrites a manual edit. Edits older than the searched part of the audit log
/// are missed.
pub(super) fn mark(client: &Client, steps: &mut [Step]) {
    let mut open: BTreeMap<String, &mut Step> =
        steps.iter_mut().filter_map(|step| Some((target(step)?, step))).collect();
    let mut cursor: Option<String> = None;

    for _ in 0..CONFIG_AUDIT_PAGES_MAX {
        let path = ApiPath::new("audit").query("kind", "changes").query("node", "all");
        let path = path.query("limit", &PAGE_AUDIT_MAX.to_string()).query_if("cursor", cursor.as_deref());
        let page = (!open.is_empty()).then(|| client.get(path).and_then(|page| page.read::<Value>()));
        let Some(Ok(page)) = page else { return };

        let is_edit = |entry: &&Value| {
            matches!(entry["status"].as_u64(), Some(200..300))
                && (entry["via"].is_string() || entry["former"].is_object())
        };
        for entry in page["entries"].as_array().into_iter().flatten().filter(is_edit) {
            let text = |member: &str| entry[member].as_str().unwrap_or_default();
            if let Some(step) = open.remove(text("target")).filter(|_| entry["via"].is_null()) {
                let verb = if text("what").starts_with("DELETE") { "deleted" } else { "edited" };
                step.details.push(format!("{verb} by hand, by {} at {}", text("who"), text("at")));
            }
        }

        let Some(next) = page["cursor"].as_str() else { return };
        cursor = Some(next.to_owned());
    }
}
