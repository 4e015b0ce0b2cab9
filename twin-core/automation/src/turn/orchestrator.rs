//! Runs the steps of a turn in order, and schedules the twin's wake-up timer for its earliest deadline.

use twin_core::event::TwinEventKind;
use twin_core::ids::SiteId;
use twin_core::numbers::WallTime;
use twin_core::provenance::{Provenance, ReportOrigin};
use twin_core::refusal::Refusal;
use twin_core::twin::HookedTurn;
use twin_core::used_keys::KeyedChange;

use super::alarms::act_on_alarm;
use super::availability::{DeclaredTimes, leave_outage};
use super::behaviour::TwinBehaviour;
use super::calls::Calls;
use super::cause::{Cause, Report};
use super::edits::Edits;
use super::effects::Environment;
use super::history::LateReadings;
use super::mail::take_message;
use super::marks::{MarkingWrite, Marks};
use super::messages::DeviceMessages;
use super::readings::{Readings, schedule_polled_values};
use super::reminders::Reminders;
use super::rules::Rules;
use super::tracked::Tracked;
use super::turn::Turn;
use super::watch::{Watch, end_forgotten_lease};
use crate::agenda::Agenda;
use crate::alarm::AlarmAction;
use crate::definitions::{Definitions, ItemKind, Selection};
use crate::ending::Ending;
use crate::item::ItemContent;
use crate::limits::ITEM_PAYLOAD_BYTES_MAX;
use crate::record::Note;
use crate::request::{TwinRequest, TwinResponse};
use crate::time::SiteTime;

/// Owns the parts of a turn, and calls them in order.
pub(super) struct Orchestrator<'t, 'h> {
    pub(super) turn: Turn<'t, 'h>,
    pub(super) rules: Rules<'t>,
    pub(super) late_readings: LateReadings<'t>,
    pub(super) readings: Readings<'t>,
    pub(super) marks: Marks<'t>,
    watch: Watch<'t>,
    twin_behaviour: TwinBehaviour<'t>,
    calls: Calls<'t>,
    reminders: Reminders<'t>,
    edits: Edits<'t>,
    wake_at: Tracked<'t, Option<SiteTime>>,
}

impl<'t, 'h> Orchestrator<'t, 'h> {
    /// Lends each field of the agenda to the one part that owns it.
    pub(super) fn new(
        hooked: &'t mut HookedTurn<'h>,
        definitions: &'t Definitions,
        selection: &'t Selection,
        agenda: &'t mut Agenda,
        environment: &'t dyn Environment,
        site: SiteId,
        in_tenure_at: Option<WallTime>,
    ) -> Self {
        Self {
            turn: Turn::new(hooked, definitions, selection, &mut agenda.alarms, environment, site),
            rules: Rules {
                states: Tracked::new(&mut agenda.rules),
                active_in_store: Tracked::new(&mut agenda.store_rules),
                heard_until: Tracked::new(&mut agenda.heard_until),
                backlog_until: Tracked::new(&mut agenda.backlog_until),
            },
            late_readings: LateReadings {
                history: Tracked::new(&mut agenda.history),
                recoveries: Tracked::new(&mut agenda.recoveries),
            },
            readings: Readings::new(&mut agenda.steps, &mut agenda.unconfirmed, in_tenure_at),
            marks: Marks { mark: Tracked::new(&mut agenda.mark), write: MarkingWrite::default() },
            watch: Watch {
                device: Tracked::new(&mut agenda.watch),
                offline: Tracked::new(&mut agenda.offline),
                sensor_alarm_due: Tracked::new(&mut agenda.sensor_alarm_due),
            },
            twin_behaviour: TwinBehaviour { state: Tracked::new(&mut agenda.behaviour) },
            calls: Calls { kept: Tracked::new(&mut agenda.kept_calls) },
            reminders: Reminders { pending: Tracked::new(&mut agenda.reminders), not_before: SiteTime::default() },
            edits: Edits { marks: Tracked::new(&mut agenda.edit_marks) },
            wake_at: Tracked::new(&mut agenda.wake_at),
        }
    }

    /// Runs all the work that follows from a command that had an effect. If the command's message is unreadable,
    /// returns the reason.
    pub(super) fn follow_command(&mut self, cause: Cause) -> Option<String> {
        let Provenance { age_ms, is_approximate, origin } = cause.provenance;
        let turn = &mut self.turn;
        turn.is_approximate = is_approximate;
        follow_events(turn, age_ms);

        if !cause.is_large {
            self.twin_behaviour.drop_if_unselected(turn);
        }
        self.twin_behaviour.post_causes(turn, cause.report.as_ref());

        self.readings.drop_unselected_series(turn);
        if let Some(report) = cause.report.as_ref().filter(|_| origin != ReportOrigin::Retained) {
            self.readings.record(turn, report);
        }
        if let Some(ops) = &cause.history {
            drop(self.late_readings.take(turn, &mut self.readings, ops));
        }

        let mut heard_age_ms = None;
        if let Some(report) = cause.report.as_ref().filter(|_| turn.selection.messages.is_some()) {
            self.device_messages().hear_report(report, cause.evidence_age_ms.is_some());
            heard_age_ms = cause.evidence_age_ms;
        }
        self.rules.follow_silence(&mut self.turn, cause.evidence_age_ms);
        let mut unreadable = None;
        if let Some(message) = cause.message {
            let applied = self.device_messages().take(*message);
            heard_age_ms = applied.is_heard.then_some(0);
            unreadable = applied.unreadable;
        }

        let turn = &mut self.turn;
        let own = self.watch.follow_device(turn, heard_age_ms).then(DeclaredTimes::default);
        self.watch.follow_availability(turn, cause.declared.or(own), cause.evidence_age_ms);

        if cause.is_large {
            self.rules.defer_evaluation(turn);
        } else {
            // If the value was measured before the twin arrived in its current place, cap the value's age at the time
            // since that arrival.
            let age_ms = |report: &Report| self.readings.age_of_place_ms(turn, report.age_ms).unwrap_or(report.age_ms);
            let report_age_ms = cause.report.as_ref().map(age_ms);
            self.rules.evaluate_all(turn, &self.watch, report_age_ms);
            self.late_readings.follow(turn);
        }

        self.marks.follow(turn, &self.readings.steps);
        self.schedule();
        unreadable
    }

    /// Answers a request. A read or a refusal returns at once; any other request is followed by [`Self::settle`].
    pub(super) fn handle_request(&mut self, request: TwinRequest) -> Result<TwinResponse, Refusal> {
        let Self { turn, rules, readings, watch, twin_behaviour, calls, reminders, edits, .. } = self;
        let response = match request {
            TwinRequest::Behaviour => return Ok(TwinResponse::Behaviour(twin_behaviour.view(turn))),
            TwinRequest::Messages => return Ok(TwinResponse::Messages(watch.messages_view(turn))),
            TwinRequest::Ingest { .. } | TwinRequest::IngestNext { .. } => {
                unreachable!("a message is taken as a command")
            }
            TwinRequest::HeldValues => return Ok(TwinResponse::HeldValues(rules.held_values(turn))),
            TwinRequest::MarkedLimits => return Ok(TwinResponse::MarkedLimits(self.marks.limits(turn.definitions))),
            TwinRequest::Message(message) => take_message(turn, message, None)?,
            TwinRequest::KeyedMessage { message, key, fingerprint } => {
                take_message(turn, message, Some(KeyedChange { key, fingerprint }))?
            }
            TwinRequest::Complete(completion) => {
                twin_behaviour.drop_if_unselected(turn);
                twin_behaviour.complete(turn, reminders, *completion)
            }
            TwinRequest::CompleteCall(completion) => {
                match calls.complete(turn, twin_behaviour, reminders, *completion)? {
                    // A read-only call must not become a write, so skip `settle`.
                    response if turn.effects.is_empty() => return Ok(response),
                    response => response,
                }
            }
            TwinRequest::Invoked { id, outcome } => {
                twin_behaviour.drop_if_unselected(turn);
                twin_behaviour.end_invocation(turn, &id, *outcome);
                TwinResponse::Done
            }
            TwinRequest::Reminders => return Ok(TwinResponse::Reminders(reminders.views(turn))),
            TwinRequest::Series => return Ok(TwinResponse::Series(readings.series(turn))),
            TwinRequest::Assignment(gateway) => return Ok(edits.assignment(turn, rules, &gateway)),
            TwinRequest::Edit(submitted) => edits.judge(turn, rules, twin_behaviour, reminders, *submitted),
            TwinRequest::Wake { site, .. } if site != turn.site => {
                return Err(Refusal::OtherSite { site: turn.site.clone() });
            }
            TwinRequest::Wake { due, .. } => {
                self.wake(due);
                TwinResponse::Done
            }
            TwinRequest::Sweep => {
                twin_behaviour.drop_if_unselected(turn);
                turn.import_device_alarms();
                readings.hold_polled_values(turn, rules);
                TwinResponse::Done
            }
            TwinRequest::PutReminder(new) => {
                reminders.check_room("", &new, None)?;
                reminders.put(turn, new, false)
            }
            TwinRequest::DeleteReminder(name) => reminders.delete(turn, &name),
            TwinRequest::Alarm { action, selector, by, text } => {
                if let Some(at) = selector.find(turn.alarms())?.filter(|_| action == AlarmAction::Clear) {
                    turn.check_clearing(&turn.alarms()[at])?;
                }
                // Import device alarms first, since the `Sweep` request that does so may not have reached this twin
                // yet.
                turn.import_device_alarms();
                let note = Note { at: turn.hooked.now(), by, text };
                act_on_alarm(turn, rules, watch, action, &selector, note).unwrap_or(TwinResponse::NotFound)
            }
        };

        self.settle();
        Ok(response)
    }

    /// Consumes the wake-up row at `due`, and runs the work that is triggered only by timers.
    fn wake(&mut self, due: SiteTime) {
        let turn = &mut self.turn;
        turn.effects.wakes_removed.push(due);
        if *self.wake_at == Some(due) {
            *self.wake_at.edit(turn) = None;
        }

        self.twin_behaviour.drop_if_unselected(turn);
        self.reminders.fire(turn);
        self.twin_behaviour.post_merged(turn);
        self.twin_behaviour.expire_invocations(turn);
        end_forgotten_lease(turn);
        self.readings.hold_polled_values(turn, &self.rules);
    }

    /// Brings series, the watch and rules up to date after a request, and schedules the next turn.
    fn settle(&mut self) {
        let turn = &mut self.turn;
        self.readings.drop_unselected_series(turn);
        let own = self.watch.follow_device(turn, None).then(DeclaredTimes::default);
        self.watch.follow_availability(turn, own, None);
        self.rules.follow_silence(turn, None);
        self.rules.evaluate_all(turn, &self.watch, None);
        self.late_readings.follow(turn);
        self.marks.follow(turn, &self.readings.steps);
        self.schedule();
    }

    /// Moves the wake-up row to the earliest deadline. A row that is due before that deadline is left in place, so a
    /// deadline that is repeatedly postponed costs no writes.
    fn schedule(&mut self) {
        let turn = &mut self.turn;
        schedule_polled_values(turn);
        let deadlines = [self.reminders.deadline(), self.twin_behaviour.deadline(), turn.deadline()];
        let next = deadlines.into_iter().flatten().min();

        let stored = *self.wake_at;
        if next == stored || stored.zip(next).is_some_and(|(stored, next)| stored < next) {
            return;
        }

        turn.effects.wakes_removed.extend(stored);
        turn.effects.wake_added = next;
        *self.wake_at.edit(turn) = next;
    }

    const fn device_messages(&mut self) -> DeviceMessages<'_, 't, 'h> {
        let Self { turn, rules, late_readings, readings, watch, twin_behaviour, .. } = self;
        DeviceMessages { turn, rules, late_readings, readings, watch, twin_behaviour }
    }
}

/// Processes the command's events: stores device alarms, and queues the other device events for sinks.
fn follow_events(turn: &mut Turn<'_, '_>, age_ms: u64) {
    for at in 0..turn.hooked.step().events.len() {
        match &turn.hooked.step().events[at].kind {
            TwinEventKind::Alarm { alarm } => turn.take_device_alarm(&alarm.clone(), age_ms),
            TwinEventKind::Event { name, payload } if turn.sinks_of(ItemKind::Event).next().is_some() => {
                let payload = (payload.len() <= ITEM_PAYLOAD_BYTES_MAX).then(|| payload.to_text());
                let content = ItemContent::Event { name: name.clone(), payload };
                turn.queue(ItemKind::Event, turn.hooked.now().minus_ms(age_ms), content);
            }
            _ => {}
        }
    }
}

/// Empties the agenda of a deleted twin, clears its alarms, and removes its rows. The site keeps the twin's series
/// blocks and record entries.
pub(super) fn forget_twin(turn: &mut Turn<'_, '_>, agenda: &mut Agenda) {
    if agenda.is_empty() {
        return;
    }

    let agenda = std::mem::take(Tracked::new(agenda).edit(turn));
    leave_outage(turn, agenda.offline.as_deref(), turn.hooked.now(), Ending::DeviceGone);
    turn.effects.wakes_removed.extend(agenda.wake_at);
    turn.effects.points.extend(agenda.steps.iter().map(|(number, _)| (*number, None)));
    turn.forget_alarms(agenda.alarms);
}
