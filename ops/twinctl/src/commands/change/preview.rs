//! Previews of a change: `--dry-run`, `--confirm`, and the check before every start.

use std::fmt::Write as _;

use serde::Deserialize;
use twin_api::changes::{ChangeWaveSize, Suggestion};
use twin_client::limits::QUERY_TIMEOUT;
use twin_client::{ApiPath, Method, Request, SectionDiff};

use super::counted;
use crate::cli::ChangeStartArgs;
use crate::client::Client;
use crate::client::SuccessResponse;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::TextTable;
use crate::table::printable;

#[derive(Deserialize)]
pub(super) struct Preview {
    twins: u64,
    sites: u64,
    pub(super) waves: Vec<ChangeWaveSize>,
    unchanged: u64,
    refused: u64,
    refusals: Vec<Example>,
    examples: Vec<Example>,
    largest: Vec<Example>,
    suggestion: Option<Suggestion>,
    pause: Option<String>,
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
pub(super) fn run(
    client: &Client,
    output: ResultPrinter,
    start: &ChangeStartArgs,
    body: &str,
) -> Result<Preview, CommandError> {
    let response = ask(client, ApiPath::new("changes:preview"), body)?;
    let preview: Preview = response.read()?;
    if output.json && start.dry_run {
        output.document(&response.body)?;
    } else {
        show(start, &preview.render())?;
    }
    Ok(preview)
}

/// Counts the twins and waves of the change that `body` describes, without previewing its values.
pub(super) fn count(client: &Client, body: &str) -> Result<Preview, CommandError> {
    ask(client, ApiPath::new("changes:preview").query("values", "false"), body)?.read()
}

fn ask(client: &Client, path: ApiPath, body: &str) -> Result<SuccessResponse, CommandError> {
    let request = Request::new(Method::POST, path).json(body).only_reads().wait_longer(QUERY_TIMEOUT);
    client.ask(request).inspect(SuccessResponse::print_warnings)
}

/// Prints a preview: to standard output for a dry run, and otherwise to standard error, like the confirmation prompt.
pub(super) fn show(start: &ChangeStartArgs, text: &str) -> Result<(), CommandError> {
    if start.dry_run {
        return output::text(text);
    }
    eprintln!("{text}");
    Ok(())
}

pub(super) fn warn_of_empty_waves(waves: &[ChangeWaveSize]) {
    if waves.iter().all(|wave| wave.twins == 0) {
        return;
    }
    // The last wave may be empty, since it only takes the remaining twins.
    for (number, _) in (1..waves.len()).zip(waves).filter(|(_, wave)| wave.twins == 0) {
        eprintln!(
            "warning: wave {number} has no twins{}",
            if number == 1 { ", so the change will pause there" } else { "" }
        );
    }
}

impl Preview {
    /// Warns of empty waves, and returns a message if no twin is selected at all.
    pub(super) fn check(&self) -> Option<String> {
        warn_of_empty_waves(&self.waves);
        let hint = self.suggestion.as_ref().map(|Suggestion { r#where, twins }| {
            format!(
                ". Numbers and strings never match each other: \"{}\" matches {}",
                printable(r#where),
                counted(*twins, "twin")
            )
        });
        (self.twins == 0).then(|| format!("--where matches no twin{}", hint.unwrap_or_default()))
    }

    /// Fails a dry run if the change's prices would pause it.
    pub(super) fn check_prices(&self, start: &ChangeStartArgs) -> Result<(), CommandError> {
        let Some(why) = self.pause.as_ref().filter(|_| start.dry_run) else { return Ok(()) };
        Err(CommandError::ChangeStopped { change: format!("the change would pause: {}", printable(why)) })
    }

    pub(super) fn render(&self) -> String {
        let Self { twins, sites, waves, unchanged, refused, .. } = self;
        let size = |twins, sites| format!("{} in {}", counted(twins, "twin"), counted(sites, "site"));
        let mut text = format!(
            "{}: {unchanged} already have these values, and {refused} would be refused\n",
            size(*twins, *sites)
        );
        for (number, wave) in (1..).zip(waves).filter(|_| waves.len() > 1) {
            // Writing to a string does not fail.
            let _ = writeln!(text, "wave {number}: {}", size(wave.twins, wave.sites));
        }

        let is_all_shown = twins - unchanged - refused <= self.examples.len() as u64;
        let lists = [
            ("EXAMPLE", &self.examples[..]),
            ("LARGEST CHANGE", if is_all_shown { &[] } else { &self.largest }),
            ("REFUSED", &self.refusals),
        ];
        for (heading, examples) in lists.into_iter().filter(|(_, examples)| !examples.is_empty()) {
            let mut table = TextTable::new(&[heading, "EFFECT"]);
            for Example { device_id, reason, tags, desired } in examples {
                let diff = |(section, diff): (&str, &Option<SectionDiff>)| {
                    diff.as_ref().map(|diff| format!("{section} {} -> {}", diff.before, diff.patch))
                };
                for effect in [("tags", tags), ("desired", desired)]
                    .into_iter()
                    .filter_map(diff)
                    .chain(reason.as_deref().map(crate::failure::with_flags))
                {
                    table.row([device_id.clone(), effect]);
                }
            }
            text = format!("{text}\n{}", table.render());
        }
        text
    }
}
