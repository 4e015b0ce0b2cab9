//! Applies the output of a behaviour's turn.
//!
//! **Invariant:** the output, the new state and the removal of the mailbox item share one log entry, and apply only if
//! the twin is unchanged since the code read it. So each item takes effect once, in mailbox order, however often the
//! code runs.

use std::fmt::Display;

use twin_core::alarm::Severity;
use twin_core::history::Author;
use twin_core::ids::DefinitionName;
use twin_core::json::{compact_len, to_compact};
use twin_core::numbers::Version;
use twin_core::refusal::Refusal;
use twin_core::section::Section;
use twin_core::twin::WriteCheck;
use twin_core::value::Value;

use super::reminders::Reminders;
use super::tracked::Tracked;
use super::turn::Turn;
use crate::agenda::BehaviourState;
use crate::alarm::{Alarm, AlarmSource};
use crate::behaviour::{
    BehaviourCause, BehaviourOutput, CauseKind, Completion, Invocation, Message, MessageOrigin, OutputAlarm,
    OutputMessage, TurnBasis,
};
use crate::body::{beyond, invalid};
use crate::definitions::{Behaviour, ItemKind};
use crate::ending::Ending;
use crate::item::ItemContent;
use crate::limits::{
    ALARM_DETAILS_BYTES_MAX, BEHAVIOUR_ALARMS_MAX, DESIRED_WRITES_MAX, DESIRED_WRITES_WINDOW_MS, ERROR_BYTES_MAX,
    ITEM_PAYLOAD_BYTES_MAX, MAILBOX_BYTES_MAX, POSTPONE_MS_MAX,
};
use crate::request::{BehaviourView, TwinResponse};
use crate::store::{BehaviourTurn, EditId};
use crate::time::SiteTime;

pub(super) const FAILED_ALARM: &str = "behaviour-failed";

/// The state of a twin's behaviour, including the twin's mailbox bookkeeping and its open method invocations.
pub(super) struct TwinBehaviour<'t> {
    pub(super) state: Tracked<'t, Option<Box<BehaviourState>>>,
}

impl TwinBehaviour<'_> {
    /// The stored state, unless it belongs to another behaviour.
    pub(super) fn state_of(&self, behaviour: &Behaviour) -> Option<&BehaviourState> {
        self.state.as_deref().filter(|state| state.number == behaviour.number)
    }

    /// The earliest time at which merged changes must be posted to the mailbox or an invocation expires.
    pub(super) fn deadline(&self) -> Option<SiteTime> {
        let state = self.state.as_deref()?;
        state.invocations.iter().map(|open| open.until).chain(state.merged_until).min()
    }

    /// Mutably borrows the state of the twin's behaviour, creating the state if needed. Returns `None` if the twin has
    /// no behaviour.
    pub(super) fn edit_state(&mut self, turn: &mut Turn<'_, '_>) -> Option<&mut BehaviourState> {
        let number = turn.behaviour()?.number;
        let new = || Box::new(BehaviourState { number, ..BehaviourState::default() });
        Some(&mut **self.state.edit(turn).get_or_insert_with(new))
    }

    pub(super) fn view(&self, turn: &Turn<'_, '_>) -> Option<Box<BehaviourView>> {
        let behaviour = turn.behaviour()?;
        let stored = self.state_of(behaviour);
        let BehaviourState { state, turns, last_error, .. } = stored.cloned().unwrap_or_default();
        let state = state.filter(|_| !behaviour.runs_in_store);
        Some(Box::new(BehaviourView { name: behaviour.name.clone(), state, turns, last_error }))
    }

    /// Removes the state, and clears the alarms, of a behaviour that no longer selects the twin.
    pub(super) fn drop_if_unselected(&mut self, turn: &mut Turn<'_, '_>) {
        let selected = turn.behaviour().map(|behaviour| behaviour.number);
        if self.state.as_ref().is_none_or(|state| Some(state.number) == selected) {
            return;
        }
        let former = self.state.edit(turn).take().map(|state| state.number);
        let exists = turn.definitions.behaviours.iter().any(|behaviour| Some(behaviour.number) == former);
        let ending = if exists { Ending::Deselected } else { Ending::Deleted };
        let now = turn.hooked.now();
        let open = own_alarms(turn.alarms()).map(|alarm| alarm.name.clone()).collect::<Vec<_>>();
        for name in open {
            turn.clear_alarm(AlarmSource::Behaviour, &name, now, ending);
        }
        turn.clear_alarm(AlarmSource::System, FAILED_ALARM, now, ending);
    }

    /// Has the behaviour changed `desired` in response to reports so often that further reports must wait?
    pub(super) fn is_throttled(&self, turn: &Turn<'_, '_>) -> bool {
        let state = self.state.as_ref();
        state.is_some_and(|state| state.writes >= DESIRED_WRITES_MAX && turn.now() < state.writes_until)
    }

    /// Applies the result of a behaviour's turn. The mailbox item is consumed if the response is `Done` or `Completed`.
    pub(super) fn complete(
        &mut self,
        turn: &mut Turn<'_, '_>,
        reminders: &mut Reminders<'_>,
        completion: Completion,
    ) -> TwinResponse {
        let Completion { basis, sequence, item_bytes, reports, mut outcome } = completion;
        let current = TurnBasis::of(turn.hooked.twin(), turn.definitions.revision, self.state.as_deref());
        let Some((current, behaviour)) = current.zip(turn.behaviour()) else { return TwinResponse::Stale };

        let position = |basis: TurnBasis| (basis.revision, basis.incarnation, basis.consumed);
        let mut invocation = None;
        if reports > 0 && self.is_throttled(turn) && position(current) == position(basis) {
            // The behaviour is throttled and its output is discarded, so the other fields of `basis` need not match.
            self.merge(turn, CauseKind::Reported, reports);
        } else if current != basis {
            return TwinResponse::Stale;
        } else {
            if outcome.as_ref().is_ok_and(|output| lacks_room_for(turn, output)) {
                if !self.has_waited_for_room(turn) {
                    return TwinResponse::Postponed;
                }
                outcome = Err(queues_full(behaviour));
            }
            let applied = outcome.and_then(|output| {
                let applied = self.apply(turn, reminders, behaviour, output, sequence, reports > 0);
                applied.map_err(|refusal| format!("{}: {refusal}", behaviour.script))
            });
            match applied {
                Ok(opened) => invocation = opened,
                Err(error) => self.fail(turn, behaviour, error),
            }
            turn.effects.counts.behaviour_turns += 1;
        }

        if let Some(state) = self.edit_state(turn) {
            (state.consumed, state.postponed_since) = (sequence, None);
        }
        turn.effects.consumed = Some((sequence, item_bytes));
        if invocation.is_some() { TwinResponse::Completed { response: None, invocation } } else { TwinResponse::Done }
    }

    /// Applies the alarms, event and messages of a behaviour turn that ran on a box, or records its failure. They take
    /// effect even if the turn's changes of `desired` are overruled, but not if the behaviour no longer selects the
    /// twin. Returns `false` if the turn must wait for queue space for its messages.
    pub(super) fn follow_store_turn(
        &mut self,
        turn: &mut Turn<'_, '_>,
        reminders: &mut Reminders<'_>,
        id: EditId,
        store_turn: &BehaviourTurn,
    ) -> bool {
        let behaviour = turn.behaviour().filter(|own| own.runs_in_store && own.name == store_turn.name);
        let Some(behaviour) = behaviour.filter(|_| !turn.has_id_of_box()) else { return true };

        let described = |refusal: Refusal| format!("{}: {refusal}", behaviour.script);
        // Each turn on a box starts a new chain of messages, so parse its effects with a placeholder event as the
        // cause.
        let cause = BehaviourCause::Event { name: String::new(), payload: None };
        let mut outcome = match (&store_turn.error, &store_turn.effects) {
            (Some(error), _) => Err(error.clone()),
            (None, Some(effects)) => BehaviourOutput::parse(effects.as_bytes(), &cause).map_err(described),
            (None, None) => return true,
        };
        if outcome.as_ref().is_ok_and(|output| lacks_room_for(turn, output)) {
            if !self.has_waited_for_room(turn) {
                return false;
            }
            outcome = Err(queues_full(behaviour));
        }

        let applied = outcome.and_then(|BehaviourOutput { alarm, clear, event, send, .. }| {
            let output = BehaviourOutput { alarm, clear, event, send, ..BehaviourOutput::default() };
            self.apply(turn, reminders, behaviour, output, id, false).map_err(described)
        });
        if let Err(error) = applied {
            self.fail(turn, behaviour, error);
        }
        true
    }

    fn has_waited_for_room(&mut self, turn: &mut Turn<'_, '_>) -> bool {
        let now = turn.now();
        if let Some(since) = self.state.as_ref().and_then(|state| state.postponed_since) {
            return now.since(since) >= POSTPONE_MS_MAX;
        }
        if let Some(state) = self.edit_state(turn) {
            state.postponed_since = Some(now);
        }
        false
    }

    /// Applies an output atomically. `sequence` identifies the turn among the twin's turns. Returns the method to
    /// invoke, if any, with the invocation's id.
    pub(super) fn apply(
        &mut self,
        turn: &mut Turn<'_, '_>,
        reminders: &mut Reminders<'_>,
        behaviour: &Behaviour,
        mut output: BehaviourOutput,
        sequence: impl Display,
        is_report: bool,
    ) -> Result<Option<Box<(String, Invocation)>>, Refusal> {
        self.check_limits(turn, reminders, &output)?;
        let version_before = desired_version(turn);
        if let Some(patch) = output.desired.take() {
            write_patch(turn, behaviour, patch)?;
        }

        // This function cannot fail from here on, so the output is never applied in part.
        let is_counted = is_report && desired_version(turn) != version_before;
        self.count_turn(turn, &output, is_counted);
        apply_alarms(turn, output.clear.as_ref(), output.alarm);
        if let Some((name, payload)) = output.event {
            emit_event(turn, name, payload);
        }
        if let Some(name) = &output.cancel {
            reminders.delete(turn, name);
        }
        if let Some(reminder) = output.remind {
            reminders.put(turn, reminder, true);
        }
        send_messages(turn, output.send, &sequence);

        let incarnation = turn.hooked.twin().incarnation().unwrap_or_default();
        let invocation = output.invoke.map(|invocation| Box::new((format!("{incarnation}-{sequence}"), invocation)));
        if let Some((id, invocation)) = invocation.as_deref() {
            self.open_invocation(turn, id.clone(), invocation);
        }
        Ok(invocation)
    }

    /// Stores the code's new state, and counts the turn. If `is_counted` is true, the turn also counts towards the
    /// throttle on `desired` writes.
    fn count_turn(&mut self, turn: &mut Turn<'_, '_>, output: &BehaviourOutput, is_counted: bool) {
        let time = turn.now();
        let Some(state) = self.edit_state(turn) else { return };
        output.update_state(&mut state.state);
        state.turns += 1;
        state.postponed_since = None;

        if is_counted && time >= state.writes_until {
            state.writes = 0;
            state.writes_until = time.plus(DESIRED_WRITES_WINDOW_MS);
        }
        state.writes += u16::from(is_counted);
    }

    fn check_limits(
        &self,
        turn: &Turn<'_, '_>,
        reminders: &Reminders<'_>,
        output: &BehaviourOutput,
    ) -> Result<(), Refusal> {
        if output.invoke.is_some() {
            self.check_invocation(turn)?;
        }
        if let Some(new) = &output.alarm {
            let cleared = output.clear.as_ref().map(DefinitionName::as_str);
            let others =
                own_alarms(turn.alarms()).filter(|open| open.name != new.name.as_str() && Some(&*open.name) != cleared);
            if others.count() >= BEHAVIOUR_ALARMS_MAX {
                let message = format!("a behaviour can have at most {BEHAVIOUR_ALARMS_MAX} open alarms per twin");
                return Err(beyond("/alarm", BEHAVIOUR_ALARMS_MAX, message));
            }
        }
        if let Some(new) = &output.remind {
            reminders.check_room("/remind", new, output.cancel.as_ref())?;
        }
        Ok(())
    }

    pub(super) fn fail(&mut self, turn: &mut Turn<'_, '_>, behaviour: &Behaviour, mut error: String) {
        while error.len() > ERROR_BYTES_MAX {
            error.pop();
        }
        let now = turn.hooked.now();
        if let Some(state) = self.edit_state(turn) {
            (state.last_error, state.postponed_since) = (Some((now, error.clone())), None);
        }

        let details = |error: &str| {
            Value::Object([("behaviour".into(), behaviour.name.as_str().into()), ("error".into(), error.into())].into())
        };
        while compact_len(&details(&error)) > ALARM_DETAILS_BYTES_MAX && error.pop().is_some() {}
        turn.open_alarm(AlarmSource::System, FAILED_ALARM, Severity::Major, details(&error), now);
        turn.effects.counts.behaviour_failures += 1;
    }
}

pub(super) fn lacks_room_for(turn: &Turn<'_, '_>, output: &BehaviourOutput) -> bool {
    if output.send.is_empty() {
        return false;
    }
    let used = turn.environment.mail_bytes(&turn.site);
    let is_remote = output.send.iter().any(|message| message.site.as_ref().is_some_and(|site| *site != turn.site));
    // A message to another site also needs room in the mailbox, in case it is returned as undeliverable.
    used.mailbox >= MAILBOX_BYTES_MAX.get() || is_remote && used.remote >= MAILBOX_BYTES_MAX.get()
}

fn desired_version(turn: &Turn<'_, '_>) -> Option<Version> {
    turn.hooked.twin().desired().map(Section::version)
}

/// Patches `desired` in the name of a behaviour, subject to the filters.
fn write_patch(turn: &mut Turn<'_, '_>, behaviour: &Behaviour, patch: Value) -> Result<(), Refusal> {
    if turn.has_id_of_box() {
        return Err(invalid("/desired", "a behaviour cannot write to a twin that holds a gateway's own configuration"));
    }

    let definitions = turn.definitions;
    let author = Author { behaviour: Some(behaviour.name.as_str().into()), ..Author::default() };
    let check: WriteCheck<'_> = &|before, after| definitions.check_filters(before, after);
    turn.hooked.patch_desired(patch, author, (!definitions.filters.is_empty()).then_some(check))
}

/// Clears `behaviour-failed`, then clears and opens the alarms that an output names.
fn apply_alarms(turn: &mut Turn<'_, '_>, clear: Option<&DefinitionName>, open: Option<OutputAlarm>) {
    let now = turn.hooked.now();
    turn.clear_alarm(AlarmSource::System, FAILED_ALARM, now, Ending::Recovered);
    if let Some(name) = clear {
        turn.clear_alarm(AlarmSource::Behaviour, name.as_str(), now, Ending::Recovered);
    }
    if let Some(OutputAlarm { name, severity, details }) = open {
        if own_alarms(turn.alarms()).any(|open| open.name == name.as_str() && open.severity != severity) {
            turn.clear_alarm(AlarmSource::Behaviour, name.as_str(), now, Ending::Superseded);
        }
        turn.open_alarm(AlarmSource::Behaviour, name.as_str(), severity, details, now);
    }
}

/// Sends an output's event to sinks and observers.
fn emit_event(turn: &mut Turn<'_, '_>, name: String, payload: Value) {
    let text = (compact_len(&payload) <= ITEM_PAYLOAD_BYTES_MAX).then(|| to_compact(&payload));
    turn.queue(ItemKind::Event, turn.hooked.now(), ItemContent::Event { name: name.clone(), payload: text });
    turn.hooked.publish_event(name, payload);
}

fn send_messages(turn: &mut Turn<'_, '_>, messages: Vec<OutputMessage>, sequence: &impl Display) {
    let twin = turn.hooked.twin();
    let incarnation = twin.incarnation().unwrap_or_default();
    let from = MessageOrigin { site: turn.site.clone(), twin: twin.id().clone(), incarnation };
    turn.effects.sent.extend(messages.into_iter().enumerate().map(|(at, message)| Message {
        id: format!("{}/{incarnation}-{sequence}-{at}", from.twin),
        from: Some(from.clone()),
        to: message.to,
        to_site: message.site.filter(|site| *site != from.site),
        name: message.name,
        payload: message.payload,
        hops: message.hops,
        descendants: message.descendants,
    }));
}

/// The open alarms that the behaviour has raised.
fn own_alarms(alarms: &[Alarm]) -> impl Iterator<Item = &Alarm> {
    alarms.iter().filter(|alarm| alarm.is_open() && alarm.source == AlarmSource::Behaviour)
}

fn queues_full(behaviour: &Behaviour) -> String {
    format!("{}: cannot send messages, because the site's message queues have been full for a minute", behaviour.script)
}
