//! `twinctl change start --dry-run`

use std::fmt::Write as _;

use serde::Deserialize;
use twin_client::limits::QUESTION_TIMEOUT;
use twin_client::{ApiPath, Method, Request, SectionDiff};

use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::TextTable;

#[derive(Deserialize)]
struct Preview {
    twins: u64,
    sites: u64,
    waves: Vec<Wave>,
    unchanged: u64,
    refused: u64,
    refusals: Vec<Example>,
    examples: Vec<Example>,
}

#[derive(Deserialize)]
struct Wave {
    sites: u64,
    twins: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Example {
    device_id: String,
    reason: Option<String>,
    tags: Option<SectionDiff>,
    desired: Option<SectionDiff>,
}

/// Shows what the change with this body would do.
pub(super) fn run(client: &Client, output: ResultPrinter, body: String) -> Result<(), CommandError> {
    let request = Request::new(Method::POST, ApiPath::new("changes:preview")).json(body).only_reads();
    let response = client.ask(request.wait_longer(QUESTION_TIMEOUT))?;
    if output.json {
        return output.document(&response.body);
    }
    let Preview { twins, sites, waves, unchanged, refused, refusals, examples } = response.read()?;
    let mut text = format!(
        "{twins} twins in {sites} sites: {unchanged} have the values already, and {refused} would be refused\n"
    );
    for (number, Wave { sites, twins }) in (1..).zip(&waves).filter(|_| waves.len() > 1) {
        // Writing to a string does not fail.
        let _ = writeln!(text, "wave {number}: {twins} twins in {sites} sites");
    }
    if !(examples.is_empty() && refusals.is_empty()) {
        let mut table = TextTable::new(&["EXAMPLE", "EFFECT"]);
        for Example { device_id, reason, tags, desired } in examples.into_iter().chain(refusals) {
            let diff = |(section, diff): (&str, Option<SectionDiff>)| {
                diff.map(|diff| format!("{section} {} -> {}", diff.before, diff.patch))
            };
            for effect in [("tags", tags), ("desired", desired)].into_iter().filter_map(diff).chain(reason) {
                table.row([device_id.clone(), effect]);
            }
        }
        text = format!("{text}\n{}", table.render());
    }
    output::text(&text)
}
