//! Asks the node to test the whole folder, and to audit the coverage that the twins would have once the folder is
//! applied.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use twin_core::ids::TwinId;

use super::definitions::problem_of;
use super::folder::Problems;
use super::steps::{Plan, test};
use super::toml_file::FolderDefinition;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::PREVIEW_TAGS_BYTES_MAX;

const SPINNER_TICK: Duration = Duration::from_millis(200);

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

    // The audit takes seconds for a million twins.
    let style = ProgressStyle::with_template("{spinner} checking the effects on twins ({elapsed})");
    let progress = ProgressBar::new_spinner().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
    progress.enable_steady_tick(SPINNER_TICK);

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

        match test(client, request.clone()) {
            Ok(mut tested) => {
                problems.extend(
                    items.iter().zip(&tested.definitions).filter_map(|((one, _), tested)| problem_of(one, tested)),
                );
                tested.warnings.retain(|warning| !plan.warnings.contains(warning));
                plan.warnings.extend(tested.warnings);
                let is_loss =
                    tested.loses_checked_coverage.filter(|_| plan.is_partial).unwrap_or(tested.loses_coverage);
                plan.discards_coverage |= is_loss;
                plan.checked_at = plan.checked_at.or(tested.revision);
            }
            Err(error) => {
                plan.warnings.push(format!("the twins were not checked for a loss of coverage: {error}"));
                (plan.discards_coverage, plan.checked_at) = (true, None);
                return Ok(());
            }
        }

        after = through;
        if after.is_none() || !problems.is_empty() {
            return Ok(());
        }
    }
}
