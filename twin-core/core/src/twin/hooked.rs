//! A turn as a [`TurnHook`] sees it: the command's own step, and the changes that the hook adds to it.

use std::sync::Arc;

use bytes::Bytes;

use super::{CommandEffect, StepContext, StepResult, Twin, refused};
use crate::alarm::Alarm;
use crate::availability::DeviceAvailability;
use crate::command::{ChangeKind, CommandAnswer, SectionChange, TwinCommand};
use crate::event::TwinEventKind;
use crate::fleet_change::FleetChangedProperty;
use crate::grain::{HookEffects, HookState, TurnHook};
use crate::history::{Author, NewHistoryEntry};
use crate::ids::{GatewayId, GatewayName};
use crate::later_writes::OpenChanges;
use crate::numbers::{AlarmNo, WallTime};
use crate::once::OwnerTime;
use crate::path::Path;
use crate::refusal::Refusal;
use crate::report::PackedReport;
use crate::rows::{ChangedRows, RowKind};
use crate::used_keys::KeyedChange;
use crate::value::Value;

/// Accepts or refuses a change of `tags` or `desired`, given the twin before and after it.
pub type WriteCheck<'a> = &'a dyn Fn(&Twin, &Twin) -> Result<(), Refusal>;

/// A turn in progress. All of its changes are committed in one log entry.
pub struct HookedTurn<'a> {
    twin: &'a mut Twin,
    context: StepContext,
    time: &'a dyn Fn() -> OwnerTime,
    open_changes: &'a dyn Fn() -> OpenChanges,
    is_site_limited: bool,
    step: StepResult,
    /// History entries of the hook's own changes, which follow the history entry of `step`.
    history: Vec<NewHistoryEntry>,
    /// The remaining hooks in the chain, through which the command passes before it reaches the twin.
    later_hooks: &'a [Arc<dyn TurnHook>],
    /// The state of each hook in `later_hooks`.
    later_states: &'a mut [HookState],
    /// The effects of the later hooks, each with its hook's name.
    later_effects: Vec<(&'static str, HookEffects)>,
    /// The write checks that earlier hooks in the chain added to the command.
    earlier_checks: Option<WriteCheck<'a>>,
}

impl<'a> HookedTurn<'a> {
    /// Begins a turn. `is_site_limited` is true if the caller's access is limited to specific sites.
    pub fn new(
        twin: &'a mut Twin,
        context: StepContext,
        time: &'a dyn Fn() -> OwnerTime,
        is_site_limited: bool,
    ) -> Self {
        let step = StepResult { answer: Ok(CommandAnswer::Done), ..refused(Refusal::Superseded) };
        Self {
            twin,
            context,
            time,
            open_changes: &|| OpenChanges::NONE,
            is_site_limited,
            step,
            history: Vec::new(),
            later_hooks: &[],
            later_states: &mut [],
            later_effects: Vec::new(),
            earlier_checks: None,
        }
    }

    /// Sets the hooks that [`Self::run`] passes its command to, and each hook's state.
    pub(crate) fn with_hooks(self, later_hooks: &'a [Arc<dyn TurnHook>], later_states: &'a mut [HookState]) -> Self {
        Self { later_hooks, later_states, ..self }
    }

    /// Takes the effects of the later hooks that handled the command.
    pub(crate) fn take_effects(&mut self) -> Vec<(&'static str, HookEffects)> {
        std::mem::take(&mut self.later_effects)
    }

    /// Sets the function that returns the open multi-twin changes. It is called only if the hook writes `tags` or
    /// `desired`.
    pub fn with_open_changes(self, open_changes: &'a dyn Fn() -> OpenChanges) -> Self {
        Self { open_changes, ..self }
    }

    /// The twin, with the turn's changes so far.
    pub fn twin(&self) -> &Twin {
        self.twin
    }

    /// The current time, by the node's wall clock.
    pub fn now(&self) -> WallTime {
        self.context.now
    }

    /// Returns whether the caller's access is limited to specific sites.
    pub fn is_site_limited(&self) -> bool {
        self.is_site_limited
    }

    /// The turn's answer, changed rows and events so far.
    pub fn step(&self) -> &StepResult {
        &self.step
    }

    /// The properties that this step of a multi-twin change has recorded for a revert. Empty for other commands.
    pub fn changed_properties_mut(&mut self) -> &mut [FleetChangedProperty] {
        self.step.fleet_step.as_mut().map_or(&mut [], |done| &mut done.touched)
    }

    /// Takes the automation's row, which is loaded with the twin. Later calls return `None`, so no other hook may call
    /// this.
    pub fn take_automation_row(&mut self) -> Option<Bytes> {
        self.twin.hook_row.take().map(|row| *row)
    }

    /// Runs the turn's command through the later hooks. If the command creates or deletes the twin, or changes `tags`
    /// or `desired`, then `check` and the earlier hooks' checks run. If any check refuses the change, the twin is left
    /// unchanged.
    pub fn run(&mut self, command: TwinCommand, check: Option<WriteCheck<'_>>) {
        let checks = [self.earlier_checks, check];
        let all = |before: &Twin, after: &Twin| checks.iter().flatten().try_for_each(|check| check(before, after));
        let check = checks.iter().any(Option::is_some).then_some::<WriteCheck<'_>>(&all);
        let Some(next) = self.later_hooks.iter().position(|hook| hook.takes(&command)) else {
            self.step = self.checked_step(command, check);
            return;
        };
        let hook = &self.later_hooks[next];
        let (states, later_states) = self.later_states.split_at_mut(next + 1);
        let mut turn = HookedTurn::new(self.twin, self.context, self.time, self.is_site_limited)
            .with_open_changes(self.open_changes)
            .with_hooks(&self.later_hooks[next + 1..], later_states);
        turn.earlier_checks = check;
        let effects = hook.turn(&mut turn, command, &mut states[next]);
        self.later_effects.extend(effects.map(|effects| (hook.name(), effects)));
        self.later_effects.append(&mut turn.later_effects);
        self.history.append(&mut turn.history);
        self.step = turn.step;
    }

    /// Sets the turn's answer. The answer may be a refusal only if the turn has not changed anything yet.
    pub fn answer(&mut self, answer: Result<CommandAnswer, Refusal>) {
        self.step.answer = answer;
    }

    /// Has the twin recorded this request's idempotency key?
    ///
    /// # Errors
    /// The key was used for another request, or the twin does not exist.
    pub fn has_key(&self, once: &KeyedChange) -> Result<bool, Refusal> {
        self.twin.has_key(once)
    }

    /// Records a new idempotency key in the turn's log entry. It counts against the twin's limit of keys for changes.
    ///
    /// # Errors
    /// The limit of keys is reached, or the twin does not exist. Nothing is changed in either case.
    pub fn record_key(&mut self, once: KeyedChange) -> Result<(), Refusal> {
        self.twin.record_key(once, (self.time)())?;
        self.step.changed.insert(RowKind::Head);
        Ok(())
    }

    /// Merges a patch into `desired`, and records it in a separate history entry.
    ///
    /// # Errors
    /// The patch breaks a document rule or writes the AWS job, `check` refuses it, or the twin does not exist. On
    /// error, nothing is changed.
    pub fn patch_desired(
        &mut self,
        patch: Value,
        author: Author,
        check: Option<WriteCheck<'_>>,
    ) -> Result<(), Refusal> {
        // A hook must not set an AWS job, since a caller who is limited to one site can trigger rules, behaviours and
        // edits.
        if crate::aws::is_job_written(self.twin.desired(), &Path::root(), &patch) {
            return Err(crate::aws::refuse_job());
        }
        let desired = Some(SectionChange { at: Path::root(), kind: ChangeKind::Merge(patch) });
        let command = TwinCommand::SteerBriefly { tags: None, desired, precondition: <_>::default() };
        self.context.open_changes = (self.open_changes)();
        let step = self.checked_step(command, check).by(&author);
        self.add(step)
    }

    /// Merges a patch like [`Self::patch_desired`], but does not protect the written properties from open multi-twin
    /// changes. The remaining waves of those changes can still overwrite the properties.
    pub fn patch_desired_before_changes(
        &mut self,
        patch: Value,
        author: Author,
        check: Option<WriteCheck<'_>>,
    ) -> Result<(), Refusal> {
        let open_changes = self.open_changes;
        self.open_changes = &|| OpenChanges::NONE;
        let patched = self.patch_desired(patch, author, check);
        self.open_changes = open_changes;
        patched
    }

    /// Merges patches into `tags` and `desired` of a twin that a device has just created, and records them in a
    /// separate history entry.
    ///
    /// # Errors
    /// A patch breaks a document rule, `check` refuses the change, or the twin does not exist. On error, nothing is
    /// changed.
    pub fn patch_new_twin(
        &mut self,
        tags: Value,
        desired: Value,
        author: Author,
        check: WriteCheck<'_>,
    ) -> Result<(), Refusal> {
        let merge = |patch| Some(SectionChange { at: Path::root(), kind: ChangeKind::Merge(patch) });
        let command =
            TwinCommand::SteerBriefly { tags: merge(tags), desired: merge(desired), precondition: <_>::default() };

        self.context.open_changes = (self.open_changes)();
        let step = self.checked_step(command, Some(check)).by(&author);
        self.add(step)?;

        // A template's defaults must not overwrite the values of a device that is held after a restore. So clear the
        // hold's list of written properties, which would be sent to the device.
        if let Some(existing) = self.twin.existing.as_deref_mut().filter(|existing| existing.desired.is_held()) {
            existing.desired.hold_all(true);
        }

        if let (Ok(CommandAnswer::Attached { desired_version, .. }), Some(desired)) =
            (&mut self.step.answer, self.twin.desired())
        {
            *desired_version = desired.version();
        }

        Ok(())
    }

    /// Applies a report that the hook has derived from a device's message.
    ///
    /// # Errors
    /// The report breaks a document rule, or the twin does not exist. On error, nothing is changed.
    pub fn report(&mut self, report: &PackedReport) -> Result<(), Refusal> {
        let effect = self.twin.existing_mut()?.report(report, self.context);
        self.add(self.twin.step_of(effect, self.context))
    }

    /// Returns a copy of the twin with the report applied.
    ///
    /// # Errors
    /// As for [`Self::report`].
    pub fn twin_with(&self, report: &PackedReport) -> Result<Twin, Refusal> {
        self.twin.clone().with_report(report, self.context)
    }

    /// Replaces the device's availability with the cluster's own declaration. Returns whether the availability changed.
    pub fn declare(&mut self, declared: DeviceAvailability) -> bool {
        let effect = self.twin.existing_mut().map(|existing| existing.declare_own(declared, self.context.now));
        let step = self.twin.step_of(effect, self.context);
        !step.changed.is_empty() && self.add(step).is_ok()
    }

    /// Records an alarm under the gateway name `source`, and publishes it. Returns its number, or `None` if the twin
    /// does not exist.
    pub fn record_alarm(&mut self, source: GatewayName, alarm: Alarm) -> Option<AlarmNo> {
        let existing = self.twin.existing.as_deref_mut()?;
        let gateway = GatewayId { site: existing.site().clone(), name: source };
        let recorded = existing.alarms.take(existing.base(), gateway, self.context.now, alarm).clone();
        let number = recorded.number;
        self.add_event(RowKind::Alarms.into(), TwinEventKind::Alarm { alarm: Box::new(recorded) });
        Some(number)
    }

    /// Publishes an event of the twin.
    pub fn publish_event(&mut self, name: String, payload: Value) {
        self.add_event(ChangedRows::NONE, TwinEventKind::Event { name, payload: payload.into() });
    }

    /// Ends the turn. Returns its result, and the history entries of the hooks' own changes, which follow the history
    /// entry in the result.
    pub fn finish(self) -> (StepResult, Vec<NewHistoryEntry>) {
        (self.step, self.history)
    }

    fn checked_step(&mut self, command: TwinCommand, check: Option<WriteCheck<'_>>) -> StepResult {
        let before = check.map(|check| (check, self.twin.clone()));
        let step = self.twin.run(command, self.time, self.context);
        if let Some((check, before)) = before
            && (step.history.is_some() || before.exists() != self.twin.exists())
            && let Err(refusal) = check(&before, self.twin)
        {
            *self.twin = before;
            return refused(refusal);
        }
        step
    }

    fn add_event(&mut self, changed: ChangedRows, event: TwinEventKind) {
        let step = self.twin.step_of(Ok(CommandEffect::done(changed).event(event)), self.context);
        // Cannot fail: a step that is built from a `CommandEffect` holds no refusal.
        drop(self.add(step));
    }

    fn add(&mut self, step: StepResult) -> Result<(), Refusal> {
        step.answer?;
        for kind in step.changed.iter() {
            self.step.changed.insert(kind);
        }
        self.step.events.extend(step.events);
        self.history.extend(step.history.map(|entry| *entry));
        Ok(())
    }
}
