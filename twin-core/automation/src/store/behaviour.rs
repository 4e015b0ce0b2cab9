//! A twin's behaviour on the box: its state, and the edits that its turns queue. The agent runs the code.
//!
//! **Invariant:** all of a turn's effects that reach beyond the box form one [`Edit`], which is saved in the same row
//! as the behaviour's state. So a turn takes effect once or not at all.
//!
//! The trade-off is that a twin can queue only a small number of turns while the box is offline.

use serde::{Deserialize, Serialize};
use twin_core::alarm::Severity;
use twin_core::behaviour_call::CallResponse;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::json::{self, to_compact};
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use super::calls::KeptCalls;
use super::twin::changes_of;
use super::{Assignment, BehaviourTurn, Edit, EditAuthor, PropertyEdit, StoreSite, StoreTwin, lookup};
use crate::behaviour::{BehaviourCause, BehaviourOutput, Call, CauseKind, Invocation, TwinSnapshot};
use crate::definitions::Behaviour;
use crate::limits::{
    BEHAVIOUR_ALARMS_MAX, DESIRED_WRITES_MAX, DESIRED_WRITES_WINDOW_MS, ERROR_BYTES_MAX, PEOPLES_EDITS_MAX,
    QUEUED_EDITS_MAX, QUEUED_EFFECTS_MAX,
};
use crate::time::SiteTime;

const QUEUE_FULL: &str = "too many results of behaviours (user scripts) are waiting to be sent to the cluster";

/// The state of a behaviour for one twin.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BehaviourRun {
    /// The behaviour's name.
    pub name: DefinitionName,
    /// The code's own state, as JSON text.
    pub state: Option<String>,
    revision: u64,
    /// The revision whose failure was reported to the cell; cleared when a success is reported. Zero means that the
    /// cell and the box disagree on whether the behaviour is failing, so the next failure or success must be reported.
    failed_in: Option<u64>,
    /// The latest state sent to the cell for each recent alarm: its severity if it was opened, or `None` if it was
    /// cleared.
    alarms: Vec<(DefinitionName, Option<Severity>)>,
    /// The details of the open alarms in `alarms`.
    #[serde(default)]
    details: Vec<(DefinitionName, Value)>,
    #[serde(default, skip_serializing_if = "KeptCalls::is_empty")]
    calls: KeptCalls,
    /// The names of the entries in `alarms` whose state differed from the cell's at the latest sync.
    #[serde(skip)]
    disputed: Vec<DefinitionName>,
    /// The number of turns that have succeeded since the box started.
    #[serde(skip)]
    pub turns: u64,
    /// The latest error since the box started.
    #[serde(skip)]
    pub last_error: Option<String>,
    /// The number of changes to `desired` that reports have caused in the current window, and the end of that window.
    #[serde(skip)]
    writes: (u16, SiteTime),
}

/// A turn whose code is about to run.
#[derive(Debug)]
pub struct StartedTurn {
    /// The behaviour.
    pub behaviour: Behaviour,
    /// The twin as the code sees it: with its pending edits, and without tags.
    pub snapshot: TwinSnapshot,
}

/// A turn that has ended.
#[derive(Debug)]
#[non_exhaustive]
pub struct EndedTurn {
    /// The changes that the turn made.
    pub end: TurnEnd,
    /// The response to a call, which must wait until the twin is saved.
    pub response: Option<CallResponse>,
    /// A device method to invoke after the twin is saved.
    pub invocation: Option<Invocation>,
}

impl EndedTurn {
    /// A turn that must run again.
    pub const STALE: Self = Self { end: TurnEnd::Stale, response: None, invocation: None };
}

/// The effect of a finished turn on the twin's saved state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurnEnd {
    /// No changes, because the twin or the behaviour has changed meanwhile. The code must run again.
    Stale,
    /// No changes to saved state.
    Unchanged,
    /// Only the behaviour's state or its kept calls have changed.
    StateChanged,
    /// An edit was queued.
    Queued,
}

impl BehaviourRun {
    /// Has the behaviour changed `desired` so often that further reports must wait?
    pub fn is_throttled(&self, now: SiteTime) -> bool {
        self.writes.0 >= DESIRED_WRITES_MAX && now < self.writes.1
    }

    /// Returns true if the cell has been notified of an open alarm or a failure, either of which an operator may clear.
    pub fn has_alarm(&self) -> bool {
        self.failed_in.is_some() || self.alarms.iter().any(|(_, severity)| severity.is_some())
    }

    /// Reconciles the box's alarms with the cell's, and records the differences in `disputed`. Turns may have run since
    /// the sync; at worst, the box then resends a state that the cell already has.
    fn reconcile(&mut self, is_failing: bool, assignment: &Assignment) {
        if is_failing != self.failed_in.is_some() {
            self.failed_in = Some(0);
        }
        let Some(of_cell) = &assignment.alarms else { return };
        let find = |name: &DefinitionName| of_cell.iter().find(|(own, _)| own == name.as_str()).map(|(_, open)| *open);
        // An alarm that an operator has cleared opens again only if the code raises it.
        self.alarms.retain(|(name, _)| find(name) != Some(None));
        // The box's earlier clear must not override an alarm that another box has opened.
        self.alarms.retain(|(name, told)| told.is_some() || find(name).is_none() || !assignment.has_other_editor);
        let disputed = self.alarms.iter().filter(|(name, told)| find(name).flatten() != *told);
        self.disputed = disputed.map(|(name, _)| name.clone()).collect();
    }

    /// Removes one alarm from `disputed`, taking cleared alarms before open ones, and returns the output that resends
    /// its state.
    fn take_disputed(&mut self) -> Option<String> {
        let disputed = self.alarms.iter().filter(|(name, _)| self.disputed.contains(name));
        let (name, severity) = disputed.min_by_key(|(_, severity)| severity.is_some())?;
        self.disputed.retain(|other| other != name);
        let details = self.details.iter().find(|(own, _)| own == name).map_or(&Value::Null, |(_, details)| details);
        Some(match severity.map(Severity::name) {
            Some(severity) => {
                format!(r#"{{"alarm":{{"name":"{name}","severity":"{severity}","details":{}}}}}"#, to_compact(details))
            }
            None => format!(r#"{{"clear":"{name}"}}"#),
        })
    }

    fn count_write(&mut self, now: SiteTime) {
        if now >= self.writes.1 {
            self.writes = (0, now.plus(DESIRED_WRITES_WINDOW_MS));
        }
        self.writes.0 = self.writes.0.saturating_add(1);
    }

    /// Records that an alarm is opened or cleared. Returns whether the cell must be notified of the change.
    fn note_alarm(&mut self, name: &DefinitionName, severity: Option<Severity>) -> bool {
        let told = (name.clone(), severity);
        if self.alarms.contains(&told) && !self.disputed.contains(name) {
            return false;
        }
        self.disputed.retain(|other| other != name);
        self.alarms.retain(|(other, _)| other != name);
        if self.alarms.len() >= 2 * BEHAVIOUR_ALARMS_MAX {
            self.alarms.remove(0);
        }
        self.alarms.push(told);
        true
    }

    /// Returns the members of an output that the cell executes, as JSON. Omits an `alarm` or `clear` that was already
    /// sent to the cell.
    fn effects_of(&mut self, text: &[u8], output: &BehaviourOutput) -> Option<String> {
        let clears = output.clear.as_ref().is_some_and(|name| self.note_alarm(name, None));
        let opens = output.alarm.as_ref().is_some_and(|alarm| self.note_alarm(&alarm.name, Some(alarm.severity)));
        if let Some(alarm) = output.alarm.as_ref().filter(|_| opens) {
            let is_open =
                |name: &DefinitionName| self.alarms.iter().any(|(own, severity)| own == name && severity.is_some());
            let others = self.details.iter().filter(|(name, _)| *name != alarm.name && is_open(name)).cloned();
            self.details = others.chain([(alarm.name.clone(), alarm.details.clone())]).collect();
        }
        let members =
            [("clear", clears), ("alarm", opens), ("event", output.event.is_some()), ("send", !output.send.is_empty())];
        if members.iter().all(|(_, is_sent)| !is_sent) {
            return None;
        }
        let Ok(Value::Object(mut all)) = json::parse(text, "the output") else { return None };
        all.retain(|name, _| members.iter().any(|(member, is_sent)| *is_sent && **member == **name));
        Some(to_compact(&Value::Object(all)))
    }
}

impl StoreTwin {
    /// The twin's behaviour, if it runs on the box.
    pub fn behaviour(&self) -> Option<&BehaviourRun> {
        self.behaviour.as_deref()
    }

    /// Does the twin's behaviour run for causes of this kind?
    pub fn runs_on(&self, site: &StoreSite, kind: CauseKind) -> bool {
        let behaviour = self.behaviour().and_then(|run| site.catalog.behaviour(run.revision));
        behaviour.is_some_and(|behaviour| behaviour.on_box.contains(&kind))
    }

    /// Finds the response to an earlier attempt of a call. Returns `None` if the call must run.
    ///
    /// # Errors
    /// The idempotency key was used for a different call, or there is no room for another key.
    pub fn recall(&mut self, call: &Call, now: SiteTime) -> Result<Option<CallResponse>, Refusal> {
        self.behaviour.as_mut().map_or(Ok(None), |run| run.calls.recall(call, now))
    }

    /// Takes a snapshot of the twin for the behaviour's code. Returns `None` if the twin has no behaviour.
    pub fn begin_turn(
        &self,
        site: &StoreSite,
        ids: (&TwinId, &SiteId),
        committed: &Value,
        reported: Value,
    ) -> Option<StartedTurn> {
        let run = self.behaviour()?;
        let snapshot = TwinSnapshot {
            id: ids.0.clone(),
            site: ids.1.clone(),
            tags: Value::empty_object(),
            desired: self.queue.latest(committed),
            reported,
            state: run.state.clone(),
            local_time: site.local_time(),
        };
        Some(StartedTurn { behaviour: site.catalog.behaviour(run.revision)?.clone(), snapshot })
    }

    /// Applies all of the code's output, or records its failure. Turns of one twin must not overlap.
    ///
    /// `has_room` is true if the box-wide limit allows queueing more alarms, events and messages.
    pub fn end_turn(
        &mut self,
        site: &StoreSite,
        committed: &Value,
        (turn, cause): (&StartedTurn, &BehaviourCause),
        output: Result<Vec<u8>, String>,
        now: SiteTime,
        has_room: bool,
    ) -> EndedTurn {
        let StartedTurn { behaviour, snapshot } = turn;
        let current = self.behaviour().filter(|run| run.revision == behaviour.revision && run.state == snapshot.state);
        let Some(before) = current.filter(|_| self.queue.latest(committed) == snapshot.desired).cloned() else {
            return EndedTurn::STALE;
        };

        let mut run = before.clone();
        let mut has_effect = false;
        let applied = output.and_then(|text| {
            let described = |error: String| format!("{}: {error}", behaviour.script);
            let mut output = BehaviourOutput::parse(&text, cause).map_err(|refusal| described(refusal.to_string()))?;
            let response = output.take_response();
            if matches!(response, CallResponse::Refused { .. }) {
                return Ok((false, response, None));
            }

            has_effect = output.has_effect(run.state.as_deref());
            let invocation = output.invoke.take();
            if invocation.is_some() && !behaviour.on_box.contains(&CauseKind::Method) {
                return Err(described("`invoke` needs `method` in the behaviour's `on`, for the outcome".to_owned()));
            }

            let applied = self.apply_output(site, &mut run, (&snapshot.desired, cause), (&text, output), now, has_room);
            let is_queued = applied.map_err(described)?;
            Ok((has_room && self.repeat_disputed_alarms(site, &mut run) || is_queued, response, invocation))
        });

        let (mut end, response, invocation) = match applied {
            Ok((true, response, invocation)) => (TurnEnd::Queued, response, invocation),
            Ok((false, response, invocation)) if run.state == before.state => {
                (TurnEnd::Unchanged, response, invocation)
            }
            Ok((false, response, invocation)) => (TurnEnd::StateChanged, response, invocation),
            Err(error) => {
                run = before;
                has_effect = false;
                let error: String = error.chars().take(ERROR_BYTES_MAX).collect();
                (self.fail(site, &mut run, error.clone()), CallResponse::Failed(error), None)
            }
        };

        run.calls.expire(now);
        let call = if let BehaviourCause::Call(call) = cause { Some(call) } else { None };
        if call.is_some_and(|call| run.calls.keep(call, has_effect, &response, now)) && end == TurnEnd::Unchanged {
            end = TurnEnd::StateChanged;
        }
        self.behaviour = Some(Box::new(run));
        EndedTurn { end, response: call.map(|_| response), invocation }
    }

    /// Switches to the assignment's behaviour. The state is kept if the behaviour's name stays the same.
    pub(super) fn follow_assigned_behaviour(&mut self, site: &StoreSite) {
        let before = self.behaviour.take();
        let mut assigned = self.assignment.iter().flat_map(|assignment| &assignment.definitions);
        let found = assigned.find_map(|(revision, is_failing)| Some((site.catalog.behaviour(*revision)?, *is_failing)));
        let Some((behaviour, is_failing)) = found else { return };

        let mut run = before.filter(|run| run.name == behaviour.name).unwrap_or_else(|| {
            Box::new(BehaviourRun {
                name: behaviour.name.clone(),
                state: None,
                revision: 0,
                failed_in: is_failing.then_some(0),
                alarms: Vec::new(),
                details: Vec::new(),
                calls: KeptCalls::default(),
                disputed: Vec::new(),
                turns: 0,
                last_error: None,
                writes: <_>::default(),
            })
        });

        run.revision = behaviour.revision;
        if let Some(assignment) = self.assignment.as_ref().filter(|assignment| assignment.is_served) {
            run.reconcile(is_failing, assignment);
        }
        self.behaviour = Some(run);
    }

    /// Resends the alarm openings and clearings that the cell has lost. Returns whether an edit was queued.
    ///
    /// Called after a successful turn, so that the code has seen a current message from the device.
    fn repeat_disputed_alarms(&mut self, site: &StoreSite, run: &mut BehaviourRun) -> bool {
        let mut is_queued = false;
        while !run.disputed.is_empty()
            && self.queue.turns_with_effects() < QUEUED_EFFECTS_MAX
            && self.queue.make_room(PEOPLES_EDITS_MAX)
            && let Some(effects) = run.take_disputed()
        {
            let turn =
                BehaviourTurn { name: run.name.clone(), revision: run.revision, effects: Some(effects), error: None };
            self.queue.push(edit_of(site, turn, Vec::new(), &Value::Null), None, false);
            is_queued = true;
        }
        is_queued
    }

    /// Applies the code's output. Returns whether an edit was queued. After an error, `run` must be discarded.
    fn apply_output(
        &mut self,
        site: &StoreSite,
        run: &mut BehaviourRun,
        (desired, cause): (&Value, &BehaviourCause),
        (text, mut output): (&[u8], BehaviourOutput),
        now: SiteTime,
        has_room: bool,
    ) -> Result<bool, String> {
        if output.remind.is_some() || output.cancel.is_some() {
            return Err("a behaviour that runs in the store (on a gateway) cannot set reminders".to_owned());
        }
        let changes = output.desired.take().map(|patch| changes_of(patch, desired)).transpose();
        let mut changes = changes.map_err(|refused| refused.detail)?.unwrap_or_default();
        changes.retain(|change| change.from != change.to);
        output.update_state(&mut run.state);
        run.turns += 1;

        let has_room = has_room && self.queue.turns_with_effects() < QUEUED_EFFECTS_MAX;
        let mut effects = run.effects_of(text, &output);
        if effects.is_some() && !has_room {
            return Err(QUEUE_FULL.to_owned());
        }
        // The cell clears the behaviour's failure alarm when it receives effects, even empty effects.
        if has_room && run.failed_in.take().is_some() {
            effects.get_or_insert_with(|| "{}".to_owned());
        }
        if changes.is_empty() && effects.is_none() {
            return Ok(false);
        }
        if !changes.is_empty() && matches!(cause, BehaviourCause::Change { .. }) {
            run.count_write(now);
        }
        let turn = BehaviourTurn { name: run.name.clone(), revision: run.revision, effects, error: None };
        let edit = edit_of(site, turn, changes, desired);
        self.check(site, &edit, desired).map_err(|refused| refused.detail)?;
        if !self.queue.make_room(PEOPLES_EDITS_MAX) {
            return Err(QUEUE_FULL.to_owned());
        }
        self.queue.push(edit, None, false);
        Ok(true)
    }

    /// Records a failed turn. Only the first of consecutive failures is queued for the cell.
    fn fail(&mut self, site: &StoreSite, run: &mut BehaviourRun, error: String) -> TurnEnd {
        run.last_error = Some(error.clone());
        if run.failed_in == Some(run.revision) || !self.queue.make_room(QUEUED_EDITS_MAX) {
            return TurnEnd::Unchanged;
        }
        run.failed_in = Some(run.revision);
        let turn = BehaviourTurn { name: run.name.clone(), revision: run.revision, effects: None, error: Some(error) };
        self.queue.push(edit_of(site, turn, Vec::new(), &Value::Null), None, false);
        TurnEnd::Queued
    }
}

fn edit_of(site: &StoreSite, turn: BehaviourTurn, changes: Vec<PropertyEdit>, desired: &Value) -> Edit {
    let guards = site.policy().guards.iter().filter(|_| !changes.is_empty());
    let guards = guards.map(|path| (path.clone(), lookup(desired, path).cloned().unwrap_or_default())).collect();
    let id = site.next_id();
    let author = EditAuthor::Behaviour(turn);
    let (tags_version, desired_version) = Default::default();
    Edit { id, author, changes, guards, tags_version, is_live: site.is_connected, desired_version }
}
