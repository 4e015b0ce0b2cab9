//! Runs a command under the checks that every write passes, from any API: rights to tags, filters, and losses.

use twin_core::command::TwinCommand;
use twin_core::fleet_change::FleetChangeAction;
use twin_core::history::Writer;
use twin_core::loss::LossKind;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::twin::{HookedTurn, Twin, WriteCheck};

use super::effects::Environment;
use super::templates;
use crate::agenda::Agenda;
use crate::definitions::{Definitions, LimitChange, TwinUnder};
use crate::fields::TwinFields;

/// The inputs of the checks.
pub(super) struct WriteChecks<'a> {
    pub(super) definitions: &'a Definitions,
    pub(super) agenda: &'a Agenda,
    pub(super) environment: &'a dyn Environment,
}

/// The kinds of write whose losses are judged differently.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TagWrite {
    Single,
    StepOfChange,
    /// A replacement or a move, which has already checked the tags that it copies.
    Swap,
}

impl WriteChecks<'_> {
    /// Runs a command. If the command creates the twin, also applies the values of the twin's templates. An error means
    /// that a device created its twin without those values.
    pub(super) fn run(&self, hooked: &mut HookedTurn<'_>, mut command: TwinCommand) -> Result<(), Refusal> {
        let may_create = !self.definitions.templates.is_empty() && !hooked.twin().exists();
        let is_of_device = may_create && templates::is_of_device(&command);
        let own = may_create.then(|| templates::complete_command(self.definitions, hooked.twin().id(), &mut command));
        self.run_checked(hooked, command, own.flatten().map(Box::new).as_deref());
        if is_of_device { templates::complete_twin(self.definitions, hooked) } else { Ok(()) }
    }

    /// If templates added values to the command, `own` is the new twin with only the tags that the caller gave.
    fn run_checked(&self, hooked: &mut HookedTurn<'_>, command: TwinCommand, own: Option<&Twin>) {
        let definitions = self.definitions;
        let is_site_limited = hooked.is_site_limited();
        // Deletions by a site-limited caller are checked too. Otherwise the caller could delete a twin, and recreate it
        // without the tags that a filter selects by.
        let is_checked = || is_filtered(&command) || is_site_limited && is_deletion(&command);
        let writes_tags = !definitions.templates.is_empty() && may_write_tags(&command);
        let guards_tags = writes_tags && writer_of(&command).is_none_or(|writer| !writer.author.may_operate);
        let may_lose = writes_tags.then(|| self.unconsented(&command)).flatten();
        if definitions.filters.is_empty() && !guards_tags && may_lose.is_none() || !is_checked() {
            return hooked.run(command, None);
        }

        let check: WriteCheck<'_> = &|before, after| {
            if guards_tags {
                definitions.check_operator_tags(before, after)?;
            }
            let of_caller =
                is_site_limited.then(|| definitions.check_tags_of_site_caller(before, own.unwrap_or(after)));
            of_caller
                .unwrap_or(Ok(()))
                .and_then(|()| definitions.check_filters(before, after))
                .inspect_err(|_| self.environment.filter_refused())?;
            may_lose.map_or(Ok(()), |write| definitions.check_limits(write, before, after, self.agenda))
        };
        hooked.run(command, Some(check));
    }

    /// The kind of a write of tags; `None` if the write need not be checked for a loss.
    fn unconsented(&self, command: &TwinCommand) -> Option<TagWrite> {
        let writer = writer_of(command);
        let consent = writer.map_or_default(|writer| writer.consent);
        let is_accepted = consent.allows(LossKind::Coverage) || consent.checked_at == Some(self.definitions.revision);
        if is_accepted || !self.definitions.has_binding_limit() || !self.environment.checks_losses() {
            return None;
        }

        Some(match command.bare() {
            TwinCommand::FleetStep(_) => TagWrite::StepOfChange,
            _ if writer.is_some_and(|writer| writer.predecessor.is_some()) => TagWrite::Swap,
            _ => TagWrite::Single,
        })
    }
}

impl Definitions {
    /// Checks a preview's write as a change without consent would be checked, except for the twin's mark.
    pub fn check_previewed_write(&self, before: &Twin, after: &Twin) -> Result<(), Refusal> {
        self.check_filters(before, after)?;
        if !before.exists() || !self.has_binding_limit() {
            return Ok(());
        }
        self.check_limits(TagWrite::StepOfChange, before, after, &Agenda::default())
    }

    fn check_limits(&self, write: TagWrite, before: &Twin, after: &Twin, agenda: &Agenda) -> Result<(), Refusal> {
        if !after.exists() {
            return Ok(());
        }

        let id = after.id();
        let [before, after] = [before, after].map(|twin| TwinUnder(self, TwinFields::Live(twin)));
        let is_marked = |path: &Path| agenda.is_marked(Some(path));
        let change =
            LimitChange { before, after, names_own_limits: write != TagWrite::StepOfChange, is_marked: &is_marked };

        let stray = (write != TagWrite::Swap).then(|| change.stray_limit()).flatten();
        let loss = stray.or_else(|| Some(change.loss()?.reason));
        loss.map_or(Ok(()), |reason| Err(LossKind::Coverage.refusal(format!("twin {id}: {reason}"))))
    }
}

pub(super) fn writer_of(command: &TwinCommand) -> Option<&Writer> {
    if let TwinCommand::By(authored) = command { Some(&authored.writer) } else { None }
}

pub(super) fn is_deletion(command: &TwinCommand) -> bool {
    matches!(command.bare(), TwinCommand::Delete { .. } | TwinCommand::Deregister { .. })
}

pub(super) fn may_write_tags(command: &TwinCommand) -> bool {
    match command.bare() {
        TwinCommand::Steer { tags, .. } | TwinCommand::SteerBriefly { tags, .. } => tags.is_some(),
        TwinCommand::Once(once) => may_write_tags(&once.change),
        TwinCommand::FleetStep(step) => {
            matches!(step.work, FleetChangeAction::Merge { tags: Some(_), .. } | FleetChangeAction::Undo(_))
        }
        command => command.may_steer(),
    }
}

/// Returns true if filters must check the command, because it may change `tags` or `desired`. A revert is exempt: it
/// must always be able to restore the old values.
fn is_filtered(command: &TwinCommand) -> bool {
    match command.bare() {
        TwinCommand::FleetStep(step) => !matches!(step.work, FleetChangeAction::Undo(_)),
        TwinCommand::Once(once) => is_filtered(&once.change),
        TwinCommand::ChangeBoth { desired, .. } => desired.is_some(),
        TwinCommand::Put { .. }
        | TwinCommand::PutBriefly { .. }
        | TwinCommand::Steer { .. }
        | TwinCommand::SteerBriefly { .. } => true,
        _ => false,
    }
}
