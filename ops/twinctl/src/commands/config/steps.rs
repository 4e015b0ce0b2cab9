//! Plans the steps of `twinctl config apply`, shows them, and carries them out.

use std::collections::BTreeMap;

use indicatif::ProgressBar;
use serde_json::{Value, json};
use twin_api::automation::ConfigTest;
use twin_client::limits::QUERY_TIMEOUT;
use twin_client::{ApiPath, Method, Request};

use super::converge::{Convergence, Stage};
use super::folder::{Folder, Problems};
use super::sites::Chain;
use super::{definitions, effects, hand_edits, new_twins};
use crate::cli::{ConfigApplyArgs, Discard};
use crate::client::Client;
use crate::commands::change::counted;
use crate::commands::partial;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::prompt::confirm;
use crate::table::printable;

const UNCHANGED: &str = "nothing was changed";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Create,
    Update,
    Delete,
}

/// One request that brings the cluster closer to the folder.
pub(super) struct Step {
    pub(super) action: Action,
    /// The object that the step changes, such as `rule warm`.
    pub(super) subject: String,
    /// The lines of its diff, without secrets.
    pub(super) details: Vec<String>,
    pub(super) discards: Option<Discard>,
    /// The request to send, or `None` if the step only summarises the convergence's writes.
    pub(super) request: Option<Request>,
}

/// The steps, with the warnings and notes to show before the user confirms them.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) warnings: Vec<String>,
    /// Warnings about probable typos in the folder.
    pub(super) typos: Problems,
    /// The revision of the definitions at which the node has checked the whole plan.
    pub(super) checked_at: Option<u64>,
    /// Informational notes, such as on definitions, boxes and sites that the cluster keeps although the folder lacks
    /// them.
    pub(super) notes: Vec<String>,
    /// Notes on the secrets and devices that stay in use although the folder lacks them.
    pub(super) kept: Vec<String>,
    /// Notes on twin values and site calendar dates that are kept because they were set by hand.
    pub(super) exceptions: Vec<String>,
    /// The steps need `--discard coverage`.
    pub(super) discards_coverage: bool,
    /// A cell is down, so the plan leaves out its sites, all twins, and pruning.
    pub(super) is_partial: bool,
    /// The series that the folder's watches use.
    pub(super) watch_series: Vec<String>,
}

/// Asks the node to test a part of the folder.
pub(in crate::commands) fn test(client: &Client, body: Value) -> Result<ConfigTest, CommandError> {
    client
        .ask(
            Request::new(Method::POST, ApiPath::new("config:test")).json(body).only_reads().wait_longer(QUERY_TIMEOUT),
        )?
        .read()
}

/// Fails unless the active node checks writes for losses, as `twinctl` relies on it. Returns the test of an empty
/// folder.
pub(in crate::commands) fn require_checks(client: &Client) -> Result<ConfigTest, CommandError> {
    Some(test(client, json!({}))?).filter(|tested| tested.revision.is_some()).ok_or_else(|| {
        CommandError::NotApplied(format!(
            "{UNCHANGED}, because the active node runs an earlier release, which does not check this command for losses: \
             upgrade the nodes first, or use their twinctl"
        ))
    })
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
    let mut problems = Problems::new();
    let folder = Folder::read(client, &arguments.folder, &mut problems)?;
    if folder.converge.is_none() && !arguments.overwrite.is_empty() {
        return Err(CommandError::Usage(
            "--overwrite needs a table of devices, or [converge], in the folder".to_owned(),
        ));
    }
    let (mut shown, mut convergence) = plan(client, arguments, &folder, problems)?;
    shown.show(output)?;
    let size = counted(shown.steps.len() as u64, "change");
    let tell = |text: &str| if output.json { Ok(()) } else { output::line(text) };
    let skips_work = shown.is_partial && (shown.steps.is_empty() || arguments.prune || folder.converge.is_some());
    let end = |text: &str| {
        if !skips_work {
            return tell(text);
        }
        Err(CommandError::NotApplied(format!(
            "{text}, but no twins were compared, and nothing was pruned: repeat the command when all cells are back"
        )))
    };

    if shown.steps.is_empty() {
        let is_equal =
            !shown.is_partial && shown.kept.is_empty() && shown.exceptions.is_empty() && shown.typos.is_empty();
        return end(if is_equal { "the cluster matches the folder" } else { "no changes to apply" });
    }
    shown.check_discards(&arguments.discard, UNCHANGED)?;
    if arguments.dry_run {
        return end(&format!("{size} to apply"));
    } else if !output.yes {
        confirm(&format!("Apply {size}?"))?;
        if convergence.is_some() {
            let (again, fresh) = plan(client, arguments, &folder, Problems::new())?;
            if !again.steps.iter().map(Step::lines).eq(shown.steps.iter().map(Step::lines)) {
                return Err(CommandError::NotApplied(format!(
                    "{UNCHANGED}, because the plan has changed meanwhile: run the command again"
                )));
            }
            (shown.checked_at, convergence) = (again.checked_at, fresh);
        }
    }
    carry_out(client, output, shown, convergence)?;
    end(&format!("{size} applied"))
}

fn carry_out(
    client: &Client,
    output: ResultPrinter,
    plan: Plan,
    mut convergence: Option<Convergence<'_>>,
) -> Result<(), CommandError> {
    let size = counted(plan.steps.len() as u64, "change");
    // Before twins get new tags, run the steps that end an outdated change and that update filters to allow those tags.
    // Sites and templates change only after the twins' last-applied hashes are stored.
    let is_early =
        |step: &Step| convergence.is_some() && ["change ", "filter "].iter().any(|noun| step.subject.starts_with(noun));
    let (early, late): (Vec<_>, Vec<_>) = plan.steps.into_iter().partition(is_early);

    let mut done = 0;
    let mut checked_at = plan.checked_at;
    for (steps, through) in [(early, Stage::Replacements), (late, Stage::MoveEnds)] {
        let progress = ProgressBar::new(steps.len() as u64);
        for (subject, request) in steps.into_iter().filter_map(|step| Some((step.subject, step.request?))) {
            let request = request.header("twinmesh-via", "config-apply").repeatable().wait_longer(QUERY_TIMEOUT);
            let response = client.for_plan(checked_at).ask(request).inspect_err(|_| {
                progress.finish_and_clear();
                eprintln!(
                    "stopped at {}, after {done} of {size}; run the command again to continue",
                    printable(&subject)
                );
            })?;
            progress
                .suspend(|| tell_of_response(output, &subject, &response.read().unwrap_or_default(), &plan.warnings))?;
            checked_at = response.checked.or(checked_at);
            progress.inc(1);
            done += 1;
        }
        progress.finish_and_clear();

        // Early writes of twins may rely on definitions that are not stored yet. The node checks each later write.
        let client = client.for_plan(checked_at.filter(|_| through == Stage::Replacements));
        convergence.iter_mut().try_for_each(|convergence| convergence.run(&client, output, through))?;
    }
    Ok(())
}

/// Builds the plan. Templates are stored before boxes are accepted, so that a new box's twin gets its maps.
fn plan<'a>(
    client: &Client,
    arguments: &'a ConfigApplyArgs,
    folder: &'a Folder,
    mut problems: Problems,
) -> Result<(Plan, Option<Convergence<'a>>), CommandError> {
    let owners = require_checks(client)?.folders;
    super::maps::check(&folder.definitions, &mut problems);
    let mut chain = Chain::read(client)?;
    if !chain.missing.is_empty() {
        return Ok((plan_recipients(client, folder, &mut chain, problems)?, None));
    }

    let mut plan = chain.site_steps(client, &folder.rows, &mut problems)?;
    let items = definitions::puts(client, folder, arguments.prune, &mut plan, &mut problems)?;
    let mut deletions = definitions::deletions(client, &folder.definitions, &plan.watch_series)?;
    if !arguments.prune {
        problems.extend(definitions::leftovers(folder, &owners, &plan.watch_series));
    }
    deletions.extend(chain.box_deletions(folder)?);
    if arguments.prune {
        plan.steps.append(&mut deletions);
    }
    plan.steps.extend(chain.archive_steps()?);
    plan.steps.extend(chain.box_steps(&folder.rows, &mut problems));
    plan.typos.clone_from(&folder.warnings);
    if problems.is_empty() {
        hand_edits::mark(client, &mut plan.steps);
        new_twins::check(client, folder, &chain, arguments.prune, &mut plan, &mut problems)?;
    }
    let settings = folder.converge.as_ref().filter(|_| problems.is_empty());
    let planned = settings
        .map(|settings| Convergence::plan(client, (folder, settings), &chain, arguments, &mut plan, &mut problems));
    let (convergence, tags) = planned.transpose()?.unzip();
    if problems.is_empty() && !plan.steps.is_empty() {
        let request = chain.effects(folder, arguments.prune);
        effects::preview(client, &items, request, &tags.unwrap_or_default(), &mut plan, &mut problems)?;
    }
    check_problems(problems, UNCHANGED)?;
    plan.notes
        .extend(deletions.iter().map(|step| format!("{} is not in the folder; --prune deletes it", step.subject)));
    plan.notes.extend(folder.totals.iter().map(|place| format!("{place} is skipped as a row of totals")));
    Ok((plan, convergence))
}

/// Builds a partial plan for use while a cell is down, since that cell's sites and twins cannot be compared with the
/// folder. Only policies, roles and sinks may change.
fn plan_recipients(
    client: &Client,
    folder: &Folder,
    chain: &mut Chain,
    mut problems: Problems,
) -> Result<Plan, CommandError> {
    let outages = chain.missing.iter().map(partial::describe).collect::<Vec<_>>().join("; ");
    let rows: Vec<_> = folder.rows.iter().filter(|row| !chain.is_missing(&row.site)).cloned().collect();
    let mut plan = Plan { is_partial: true, ..chain.site_steps(client, &rows, &mut problems)? };
    plan.steps.extend(chain.box_steps(&rows, &mut problems));
    plan.warnings.push(format!("some sites were not compared, because {outages}"));
    let items = definitions::puts(client, folder, false, &mut plan, &mut problems)?;

    let may_change = |step: &&Step| ["policy ", "role ", "sink "].iter().any(|noun| step.subject.starts_with(noun));
    if let Some(Step { subject, .. }) = plan.steps.iter().find(|step| !may_change(step)) {
        return Err(CommandError::NotApplied(format!(
            "{UNCHANGED}, because {outages}. Until it is back, a folder can change policies, roles and sinks, but not {}",
            printable(subject)
        )));
    }

    if problems.is_empty() && !plan.steps.is_empty() {
        hand_edits::mark(client, &mut plan.steps);
        effects::preview(client, &items, json!({"effects": {}}), &BTreeMap::new(), &mut plan, &mut problems)?;
    }
    check_problems(problems, UNCHANGED).map(|()| plan)
}

/// Prints the problems, and fails if there are any.
pub(super) fn check_problems(mut problems: Problems, outcome: &str) -> Result<(), CommandError> {
    problems.sort();
    for (place, why) in &problems {
        eprintln!("{}", printable(&format!("{place}: {why}")));
    }
    let count = counted(problems.len() as u64, "problem");
    if problems.is_empty() {
        Ok(())
    } else {
        Err(CommandError::NotApplied(format!("{outcome}, because the folder has {count}")))
    }
}

impl Plan {
    fn show(&self, output: ResultPrinter) -> Result<(), CommandError> {
        self.steps.iter().try_for_each(|step| step.show(output))?;
        for subject in &self.exceptions {
            let item = json!({"action": "keep", "subject": subject, "details": [], "discards": null});
            output::line(&if output.json { item.to_string() } else { printable(&format!("= {subject}")) })?;
        }
        for note in self.notes.iter().chain(&self.kept) {
            eprintln!("note: {}", printable(note));
        }
        let typos = self.typos.iter().map(|(place, why)| format!("{place}: {why}"));
        crate::prompt::warn(&typos.chain(self.warnings.clone()).collect::<Vec<_>>(), false)
    }

    /// Fails if a step would discard a kind of data that is not in `allowed`.
    pub(super) fn check_discards(&self, allowed: &[Discard], outcome: &str) -> Result<(), CommandError> {
        let needed = self
            .steps
            .iter()
            .filter_map(|step| step.discards)
            .chain(self.discards_coverage.then_some(Discard::Coverage));
        let mut lacking: Vec<&str> = needed.filter(|what| !allowed.contains(what)).map(Discard::word).collect();
        lacking.sort_unstable();
        lacking.dedup();
        if lacking.is_empty() {
            return Ok(());
        }
        let why =
            if lacking == [Discard::Coverage.word()] { "twins could go unwatched" } else { "data would be discarded" };
        Err(CommandError::NotApplied(format!(
            "{outcome}, because {why}: to allow that, add --discard {}",
            lacking.join(",")
        )))
    }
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
    fn lines(&self) -> (&str, &[String]) {
        (&self.subject, &self.details)
    }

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
        let discards = discards.map_or_default(|what| format!(" (discards {what})"));
        output::line(&printable(&format!("{sign} {}{discards}", self.subject)))?;
        self.details.iter().try_for_each(|line| output::line(&format!("    {}", printable(line))))
    }
}
