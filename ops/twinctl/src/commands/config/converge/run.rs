//! Adds a survey's findings to the plan, and carries out the stages of writes.

use std::collections::BTreeMap;

use serde_json::Value;
use twin_client::{ApiPath, Method, Request};
use twin_core::ids::TwinId;

use super::rollout::{self, Latest};
use super::summary::Effect;
use super::survey::{Findings, Survey};
use super::target::Target;
use super::values::Stage;
use super::writing::write_all;
use super::{Settings, twin};
use crate::cli::{ConfigApplyArgs, Discard};
use crate::client::Client;
use crate::commands::change::counted;
use crate::commands::config::folder::{Folder, Problems};
use crate::commands::config::new_twins::{Bodies, compile, future_bodies, stored_bodies};
use crate::commands::config::sites::Chain;
use crate::commands::config::steps::{Action, Plan, Step, check_problems};
use crate::failure::CommandError;
use crate::limits::{CONVERGE_ROUNDS_MAX, CONVERGE_WRITES_MAX};
use crate::output::ResultPrinter;
use crate::table::printable;

/// The part of a plan that updates twins.
pub(in crate::commands::config) struct Convergence<'a> {
    target: Target<'a>,
    allowed: &'a [Discard],
    /// The findings of the plan's survey, reused for the first stage.
    first: Option<Findings>,
    /// The id of an earlier run's unfinished change, which this run waits for.
    followed: Option<String>,
    /// The notes that the plan has shown.
    shown: Vec<String>,
}

fn definitions(bodies: Bodies, chain: &Chain) -> Result<twin_automation::Definitions, CommandError> {
    compile(bodies, chain).ok_or_else(|| {
        CommandError::NotApplied(
            "the cluster has definitions that this twinctl cannot read: use that of the nodes' release".to_owned(),
        )
    })
}

fn survey(client: &Client, target: &Target<'_>) -> Result<Findings, CommandError> {
    let stored = definitions(stored_bodies(client)?, &Chain::read(client)?)?;
    let mut survey = visit_all(client, Survey::new(target, &stored))?;

    // No row names the former id of a reverted move, so a twin that was recreated under that id needs a second scan.
    let overlooked = survey.overlooked_former_ids();
    if !overlooked.is_empty() {
        survey = Survey::new(target, &stored);
        survey.former_ids.extend(overlooked);
        survey = visit_all(client, survey)?;
    }
    Ok(survey.finish())
}

fn visit_all<'a>(client: &Client, mut survey: Survey<'a>) -> Result<Survey<'a>, CommandError> {
    twin::each(client, &survey.target.settings.desired, |twin| {
        survey.visit(twin);
        if survey.found.writes.values().any(|writes| writes.len() > CONVERGE_WRITES_MAX) {
            return Err(CommandError::NotApplied(format!(
                "the folder changes more than {CONVERGE_WRITES_MAX} twins: apply the edit in parts, by `where`"
            )));
        }
        Ok(())
    })?;
    Ok(survey)
}

/// Reports a changed calibration offset as a loss of coverage if a rule has an open alarm on the twin: the new offset
/// could clear the alarm although the actual temperature is unchanged.
fn note_ending_alarms(client: &Client, found: &mut Findings) -> Result<(), CommandError> {
    if found.recalibrated.is_empty() {
        return Ok(());
    }

    let mut cursor: Option<String> = None;
    loop {
        let page: Value =
            client.get(ApiPath::new("alarms").query("limit", "1000").query_if("cursor", cursor.as_deref()))?.read()?;
        for alarm in page["items"].as_array().into_iter().flatten().filter(|alarm| alarm["source"] == "rule") {
            if let Some(twin) = alarm["deviceId"].as_str().and_then(|id| found.recalibrated.get(id)) {
                let name = alarm["name"].as_str().unwrap_or_default();
                found.summary.name(Effect::LOSS, twin, format!("its offset changes while alarm {name} is open"));
            }
        }

        cursor = page["next"].as_str().map(str::to_owned);
        if cursor.is_none() {
            return Ok(());
        }
    }
}

impl<'a> Convergence<'a> {
    /// Adds the folder's effects on twins to `plan`. Also returns the planned patch of each twin's tags.
    pub(in crate::commands::config) fn plan(
        client: &Client,
        (folder, settings): (&'a Folder, &'a Settings),
        chain: &Chain,
        arguments: &'a ConfigApplyArgs,
        plan: &mut Plan,
        problems: &mut Problems,
    ) -> Result<(Self, BTreeMap<TwinId, String>), CommandError> {
        let future = future_bodies(&stored_bodies(client)?, folder, arguments.prune);
        let definitions = definitions(future.clone(), chain)?;
        let target = Target {
            folder,
            settings,
            definitions,
            archived: chain.archived.clone(),
            prunes: arguments.prune,
            overwrite: &arguments.overwrite,
        };
        target.check(&future, chain, problems);

        let mut found = if problems.is_empty() { survey(client, &target)? } else { Findings::default() };
        problems.append(&mut found.problems);
        note_ending_alarms(client, &mut found)?;
        std::mem::take(&mut found.summary).add_to(plan);

        let mut followed = None;
        if let Some(Latest { change, is_current }) = Latest::read(client, &target)?.filter(Latest::is_open) {
            let subject = format!(
                "change {}: {}",
                change.id,
                if is_current { "wait for its end" } else { "cancel it, since the folder was edited" }
            );
            let cancel = Request::new(Method::POST, ApiPath::new("changes").segment(&change.id)?.segment("cancel")?);
            plan.steps.insert(
                0,
                Step {
                    action: Action::Update,
                    subject,
                    details: Vec::new(),
                    discards: None,
                    request: (!is_current).then_some(cancel),
                },
            );
            followed = is_current.then_some(change.id);
        }

        if let Some(writes) =
            found.writes.get(&Stage::Desired).filter(|writes| writes.iter().any(|write| write.is_connected))
        {
            let waves = counted(rollout::waves(settings, writes).len() as u64, "wave");
            plan.notes.push(format!("desired values go to the connected twins in {waves}, and then to offline ones"));
        }

        let planned = std::mem::take(&mut found.planned_tags);
        Ok((
            Self { target, allowed: &arguments.discard, first: Some(found), followed, shown: plan.kept.clone() },
            planned,
        ))
    }

    /// Carries out all stages up to `through`, until a survey finds no more writes for them.
    pub(in crate::commands::config) fn run(
        &mut self,
        client: &Client,
        output: ResultPrinter,
        through: Stage,
    ) -> Result<(), CommandError> {
        if let Some(id) = self.followed.take_if(|_| through >= Stage::Desired) {
            rollout::follow(client, output, &id)?;
        }

        for _ in 0..CONVERGE_ROUNDS_MAX {
            let mut found = self.first.take().map_or_else(|| survey(client, &self.target), Ok)?;
            check_problems(found.problems, "the run has stopped")?;
            let mut rest = Plan::default();
            found.summary.add_to(&mut rest);
            let Some((stage, writes)) = found.writes.pop_first().filter(|(stage, _)| *stage <= through) else {
                rest.kept
                    .iter()
                    .filter(|note| through == Stage::MoveEnds && !self.shown.contains(note))
                    .for_each(|note| eprintln!("note: {}", printable(note)));
                return Ok(());
            };

            if stage == Stage::Deletions {
                // Check `--discard` again: a deletion that was postponed because of an offline box was not in the plan.
                rest.check_discards(self.allowed, "the run has stopped")?;
            } else if stage == Stage::Desired && writes.iter().any(|write| write.is_connected) {
                rollout::run(client, output, &self.target, &writes)?;
                continue;
            } else if stage == Stage::Desired {
                rollout::check_evidence(client, &self.target, &writes)?;
            }
            write_all(client, stage, &writes)?;
        }
        Err(CommandError::NotApplied(
            "the twins keep changing while they are compared: run the command again to continue".to_owned(),
        ))
    }
}
