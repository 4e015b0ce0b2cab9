//! Has the node test the folder as a whole, and audit the twins' coverage under it.

use serde_json::Value;
use twin_api::automation::Coverage;
use twin_client::ApiPath;

use super::definitions::problem_of;
use super::folder::Problems;
use super::steps::Plan;
use super::toml_file::FolderDefinition;
use crate::client::Client;
use crate::commands::preview::audit;
use crate::failure::CommandError;

/// Adds the effects on existing twins to a plan. `items` are the definitions as the node has accepted each by itself, in the order of the steps.
pub(super) fn preview(
    client: &Client,
    items: &[(&FolderDefinition, Value)],
    mut request: Value,
    plan: &mut Plan,
    problems: &mut Problems,
) -> Result<(), CommandError> {
    let coverage: Coverage = match client.get(ApiPath::new("coverage")) {
        // A node of an earlier release has no preview.
        Err(CommandError::Refused(problem)) if problem.status == 404 => return Ok(()),
        response => response?.read()?,
    };
    request["definitions"] = items.iter().map(|(_, item)| item.clone()).collect();
    match audit(client, request) {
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
