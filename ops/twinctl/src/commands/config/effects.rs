//! Has the node test the folder as a whole, and audit the twins' coverage under it.

use std::time::Duration;

use indicatif::ProgressBar;
use serde_json::{Value, json};
use twin_api::automation::Coverage;
use twin_client::ApiPath;

use super::definitions::problem_of;
use super::folder::Problems;
use super::steps::{Plan, test};
use super::toml_file::FolderDefinition;
use crate::client::Client;
use crate::failure::CommandError;

const SPINNER_TICK: Duration = Duration::from_millis(200);

/// Adds the effects on existing twins to a plan. `items` are the definitions as the node has accepted each by itself, in the order of the steps.
pub(super) fn preview(
    client: &Client,
    items: &[(&FolderDefinition, Value)],
    (effects, prunes): (Value, bool),
    plan: &mut Plan,
    problems: &mut Problems,
) -> Result<(), CommandError> {
    let coverage: Coverage = match client.get(ApiPath::new("coverage")) {
        // A node of an earlier release has no preview.
        Err(CommandError::Refused(problem)) if problem.status == 404 => return Ok(()),
        response => response?.read()?,
    };
    let progress = ProgressBar::new_spinner().with_message("checking the effects on twins");
    progress.enable_steady_tick(SPINNER_TICK);
    let definitions: Vec<&Value> = items.iter().map(|(_, item)| item).collect();
    let tested = test(client, json!({"definitions": definitions, "prune": prunes, "effects": effects}));
    progress.finish_and_clear();
    match tested {
        Ok(tested) => {
            problems
                .extend(items.iter().zip(&tested.definitions).filter_map(|((one, _), tested)| problem_of(one, tested)));
            plan.warnings.extend(tested.warnings);
            plan.discards_coverage = tested.loses_coverage && coverage.explicit;
        }
        Err(error) => {
            plan.warnings.push(format!("the twins were not checked for a loss of coverage: {error}"));
            plan.discards_coverage = coverage.explicit;
        }
    }
    Ok(())
}
