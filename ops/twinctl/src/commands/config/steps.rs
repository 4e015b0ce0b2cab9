//! Plans the steps of `twinctl config apply`, shows them, and carries them out.

use indicatif::ProgressBar;
use serde_json::{Value, json};
use twin_api::automation::ConfigTest;
use twin_client::limits::QUESTION_TIMEOUT;
use twin_client::{ApiPath, Method, Request};

use super::folder::{Folder, Problems};
use super::sites::Chain;
use super::{definitions, effects, new_twins};
use crate::cli::{ConfigApplyArgs, Discard};
use crate::client::Client;
use crate::commands::change::{confirm, counted};
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::printable;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Update,
    Delete,
}

/// One request that brings the cluster closer to the folder.
pub(super) struct Step {
    pub(super) action: Action,
    /// Such as `rule warm`.
    pub(super) subject: String,
    /// The lines of its diff, without secrets.
    pub(super) details: Vec<String>,
    pub(super) discards: Option<Discard>,
    pub(super) request: Request,
}

/// The steps, and what people should know before they agree to them.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) warnings: Vec<String>,
    /// The definitions, boxes and sites that stay although the folder lacks them.
    pub(super) notes: Vec<String>,
    /// The secrets that stay in use although the folder's definitions lack them.
    pub(super) kept: Vec<String>,
    /// The steps need `--discard coverage`.
    pub(super) discards_coverage: bool,
}

/// Has the node test a part of the folder.
pub(in crate::commands) fn test(client: &Client, body: Value) -> Result<ConfigTest, CommandError> {
    client
        .ask(
            Request::new(Method::POST, ApiPath::new("config:test"))
                .json(body)
                .only_reads()
                .wait_longer(QUESTION_TIMEOUT),
        )?
        .read()
}

/// A line for each member that differs, such as `alarm.severity: "major" -> "critical"`.
pub(super) fn differences(before: &Value, after: &Value) -> Vec<String> {
    fn walk(at: &str, before: &Value, after: &Value, lines: &mut Vec<String>) {
        if let (Some(old), Some(new)) = (before.as_object(), after.as_object()) {
            for name in old.keys().chain(new.keys().filter(|name| !old.contains_key(*name))) {
                walk(&format!("{at}.{name}"), &before[name], &after[name], lines);
            }
        } else if before != after {
            let shown = |value: &Value| if value.is_null() { "none".to_owned() } else { value.to_string() };
            lines.push(format!("{}: {} -> {}", at.trim_start_matches('.'), shown(before), shown(after)));
        }
    }
    let mut lines = Vec::new();
    walk("", before, after, &mut lines);
    lines
}

/// Carries out `twinctl config apply`.
pub(in crate::commands) fn apply(
    client: &Client,
    output: ResultPrinter,
    arguments: &ConfigApplyArgs,
) -> Result<(), CommandError> {
    let Plan { steps, warnings, notes, kept, discards_coverage } = plan(client, arguments)?;
    steps.iter().try_for_each(|step| step.show(output))?;
    for note in notes.iter().chain(&kept) {
        eprintln!("note: {}", printable(note));
    }
    for warning in &warnings {
        eprintln!("warning: {}", printable(warning));
    }
    let size = counted(steps.len() as u64, "change");
    let tell = |text: &str| if output.json { Ok(()) } else { output::line(text) };
    if steps.is_empty() {
        return tell(if kept.is_empty() { "the cluster matches the folder" } else { "no changes to apply" });
    }
    let mut lacking: Vec<&str> = steps
        .iter()
        .filter_map(|step| step.discards)
        .chain(discards_coverage.then_some(Discard::Coverage))
        .filter(|what| !arguments.discard.contains(what))
        .map(Discard::word)
        .collect();
    lacking.sort_unstable();
    lacking.dedup();
    if !lacking.is_empty() {
        let why =
            if lacking == [Discard::Coverage.word()] { "twins could go unwatched" } else { "data would be discarded" };
        return Err(CommandError::NotApplied(format!(
            "nothing was changed, because {why}: to allow that, add --discard {}",
            lacking.join(",")
        )));
    }
    if arguments.dry_run {
        return tell(&format!("{size} to apply"));
    } else if !arguments.yes {
        confirm(&format!("Apply {size}?"))?;
    }
    let progress = ProgressBar::new(steps.len() as u64);
    for (done, Step { subject, request, .. }) in steps.into_iter().enumerate() {
        let response = client.ask(request.repeatable()).inspect_err(|_| {
            progress.finish_and_clear();
            eprintln!("stopped at {}, after {done} of {size}; run the command again to continue", printable(&subject));
        })?;
        progress.suspend(|| tell_of_response(output, &subject, &response.read().unwrap_or_default(), &warnings))?;
        progress.inc(1);
    }
    progress.finish_and_clear();
    tell(&format!("{size} applied"))
}

/// Templates come before boxes, so that a new box's twin gets its maps.
fn plan(client: &Client, arguments: &ConfigApplyArgs) -> Result<Plan, CommandError> {
    let mut problems = Problems::new();
    let folder = Folder::read(&arguments.folder, &mut problems)?;
    super::maps::check(&folder.definitions, &mut problems);
    let mut chain = Chain::read(client)?;
    let mut plan = chain.site_steps(client, &folder.rows, &mut problems)?;
    let items = definitions::puts(client, &folder.definitions, arguments.prune, &mut plan, &mut problems)?;
    let mut deletions = definitions::deletions(client, &folder.definitions)?;
    deletions.extend(chain.box_deletions(&folder)?);
    if arguments.prune {
        plan.steps.append(&mut deletions);
    }
    plan.steps.extend(chain.box_steps(&folder.rows, &mut problems));
    if problems.is_empty() && !plan.steps.is_empty() {
        plan.warnings.extend(new_twins::check(client, &folder, &chain, arguments.prune)?);
        let request = chain.effects(&folder, arguments.prune);
        effects::preview(client, &items, request, &mut plan, &mut problems)?;
    }
    if !problems.is_empty() {
        problems.sort();
        for (place, why) in &problems {
            eprintln!("{}", printable(&format!("{place}: {why}")));
        }
        return Err(CommandError::NotApplied(format!(
            "nothing was changed, because the folder has {}",
            counted(problems.len() as u64, "problem")
        )));
    }
    plan.notes
        .extend(deletions.iter().map(|step| format!("{} is not in the folder; --prune deletes it", step.subject)));
    Ok(plan)
}

fn tell_of_response(
    output: ResultPrinter,
    subject: &str,
    response: &Value,
    shown: &[String],
) -> Result<(), CommandError> {
    let warnings = response["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned);
    for warning in warnings.chain(response["paused"].as_str().map(|why| format!("paused, because {why}"))) {
        let warning = format!("{subject}: {warning}");
        if !shown.contains(&warning) {
            eprintln!("warning: {}", printable(&warning));
        }
    }
    match response["secret"].as_str() {
        Some(secret) if output.json => output::line(&json!({"subject": subject, "secret": secret}).to_string()),
        Some(secret) => output::line(&printable(&format!("{subject}: signing secret (shown only once): {secret}"))),
        None => Ok(()),
    }
}

impl Step {
    fn show(&self, output: ResultPrinter) -> Result<(), CommandError> {
        let (sign, action) = match self.action {
            Action::Create => ('+', "create"),
            Action::Update => ('~', "update"),
            Action::Delete => ('-', "delete"),
        };
        let discards = self.discards.map(Discard::word);
        if output.json {
            return output::line(
                &json!({"action": action, "subject": self.subject, "details": self.details, "discards": discards})
                    .to_string(),
            );
        }
        let discards = discards.map(|what| format!(" (discards {what})")).unwrap_or_default();
        output::line(&printable(&format!("{sign} {}{discards}", self.subject)))?;
        self.details.iter().try_for_each(|line| output::line(&format!("    {}", printable(line))))
    }
}
