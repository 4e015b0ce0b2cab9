//! Asks the node to test the whole folder, and to audit the coverage that the twins would have once the folder is
//! applied.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use twin_core::ids::TwinId;

use super::definitions::problem_of;
use super::folder::Problems;
use super::steps::Plan;
use super::toml_file::FolderDefinition;
use crate::client::Client;
use crate::commands::preview::audit;
use crate::failure::CommandError;
use crate::limits::PREVIEW_TAGS_BYTES_MAX;

/// Adds the effects on existing twins to a plan. `items` holds the definitions in step order; the node has already
/// validated each of them individually.
pub(super) fn preview(
    client: &Client,
    items: &[(&FolderDefinition, Value)],
    mut request: Value,
    planned_tags: &BTreeMap<TwinId, String>,
    plan: &mut Plan,
    problems: &mut Problems,
) -> Result<(), CommandError> {
    request["definitions"] = items.iter().map(|(_, item)| item.clone()).collect();
    let mut planned = planned_tags.iter().peekable();
    let mut after = None;
    loop {
        let mut bytes = 0;
        let mut fits = |(id, patch): &(&TwinId, &String)| {
            bytes += id.as_str().len() + patch.len() + 4;
            bytes <= PREVIEW_TAGS_BYTES_MAX
        };
        let part = std::iter::from_fn(|| planned.next_if(&mut fits));
        let tags: BTreeMap<_, Value> = part.map(|(id, patch)| (id, patch.parse().unwrap_or_default())).collect();
        let through = planned.peek().and(tags.keys().next_back().copied());
        if !tags.is_empty() {
            request["effects"]["twins"] = json!({"tags": tags, "after": after, "through": through});
        }

        match audit(client, request.clone()) {
            Ok(mut tested) => {
                problems.extend(
                    items.iter().zip(&tested.definitions).filter_map(|((one, _), tested)| problem_of(one, tested)),
                );
                tested.warnings.retain(|warning| !plan.warnings.contains(warning));
                plan.warnings.extend(tested.warnings);
                let is_loss =
                    tested.loses_checked_coverage.filter(|_| plan.is_partial).unwrap_or(tested.loses_coverage);
                plan.discards_coverage |= is_loss;
            }
            Err(error) => {
                plan.warnings.push(format!("the twins were not checked for a loss of coverage: {error}"));
                plan.discards_coverage = true;
                return Ok(());
            }
        }

        after = through;
        if after.is_none() || !problems.is_empty() {
            return Ok(());
        }
    }
}
