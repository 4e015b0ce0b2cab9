//! Late readings: they fill series, reach sinks, and may raise an alarm.
//!
//! **Invariant:** a late reading changes no property, and neither ends nor advances a rule's live phase. A past
//! temperature excursion still spoils goods, so rules have a separate phase for late readings. When that phase starts,
//! an alarm opens and ends immediately.

use std::cell::LazyCell;

use twin_core::numbers::WallTime;
use twin_core::provenance::{Provenance, ReportOrigin};
use twin_core::refusal::Refusal;
use twin_core::report::PackedReport;
use twin_core::twin::{HookedTurn, Twin};
use twin_core::value::Value;
use twin_mapping::clock_path;
use twin_mapping::limits::DOUBTFUL_RECOVERY_MS;

use super::cause::Report;
use super::readings::Readings;
use super::tracked::Tracked;
use super::turn::Turn;
use crate::agenda::HistoryState;
use crate::alarm::{Alarm, AlarmSource};
use crate::definitions::{Definitions, Rule, Trigger};
use crate::ending::Ending;
use crate::fields::TwinFields;
use crate::limits::{HISTORY_GAP_MS, HISTORY_QUIET_MS, LATE_READING_MS};
use crate::phase::{PhaseStep, RulePhase};
use crate::time::SiteTime;

/// Marks a report as history (a late reading) if it would end an alarm without being evidence that the cause is gone.
/// Returns the agenda's `recoveries` after the report, if they differ from `stored`.
///
/// A report measured well before the alarm is marked here, since a new box does not
/// know the time of the newest reading. A redated report (one whose unusable timestamp was replaced by its arrival
/// time) may be a resend, so it ends an alarm only after redated reports have met the ending condition for
/// `DOUBTFUL_RECOVERY_MS`.
pub(super) fn guard_alarms(
    report: &mut PackedReport,
    hooked: &HookedTurn<'_>,
    definitions: &Definitions,
    alarms: &[Alarm],
    stored: &[(u64, WallTime)],
) -> Option<Vec<(u64, WallTime)>> {
    let provenance = report.provenance();
    let is_redated = provenance.origin == ReportOrigin::Redated;
    let is_late = provenance.age_ms > LATE_READING_MS;
    if !is_redated && (provenance.origin != ReportOrigin::Device || !is_late && stored.is_empty()) {
        return None;
    }

    let twin = hooked.twin();
    let measured_at = hooked.now().minus_ms(provenance.age_ms);
    let after = LazyCell::new(|| hooked.twin_with(report).ok());
    let ends = |rule: &Rule, twin| rule.conditions(TwinFields::Live(twin), &RulePhase::of_store(true, false)).ends;
    let has_clock_fault =
        || twin.availability().is_some_and(|stored| stored.declared.unknown.iter().any(|one| one.path == clock_path()));

    let mut recoveries = Vec::new();
    let mut is_history = false;
    for alarm in alarms.iter().filter(|alarm| alarm.is_open() && alarm.source == AlarmSource::Rule) {
        let Some(rule) = definitions.rules.iter().find(|rule| rule.name.as_str() == alarm.name) else { continue };
        let running = stored.iter().find(|(number, _)| *number == alarm.number);
        let would_end = || after.as_ref().is_some_and(|after| ends(rule, after) && !ends(rule, twin));

        if !rule.reads_any(report) {
            recoveries.extend(running.copied());
        } else if !is_redated {
            // Reports in an ordinary backlog are not marked, since they are never older than the reading that started
            // the rule. Store rules are exempt: the box itself ends them, and the box's firings can arrive before its
            // reports.
            let started_at = alarm.opened_at.minus_ms(for_ms(rule) + LATE_READING_MS);
            is_history |=
                is_late && !rule.runs_in_store && measured_at < started_at.min(twin.heard_at()) && would_end();
        } else if would_end() {
            let since = running.map_or(measured_at, |(_, since)| *since);
            recoveries.push((alarm.number, since));
            // Wait for `DOUBTFUL_RECOVERY_MS` only if the alarm's time is approximate or the clock is faulty. Otherwise
            // never end the alarm: timestamps that jump back may come from a probe that resends stored readings at its
            // usual rate.
            let may_end = alarm.is_approximate || has_clock_fault();
            is_history |= !may_end || measured_at.minus_ms(DOUBTFUL_RECOVERY_MS) < since;
        }
    }

    if is_history {
        *report = report.clone().with_provenance(Provenance { origin: ReportOrigin::History, ..provenance });
    }
    (recoveries != stored).then_some(recoveries)
}

const fn for_ms(rule: &Rule) -> u64 {
    if let Trigger::Condition { for_ms, .. } = rule.trigger { for_ms } else { 0 }
}

/// Converts a wall time to the time type that `RulePhase` uses.
fn phase_time(at: WallTime) -> SiteTime {
    SiteTime(at.get().max(0).cast_unsigned())
}

/// The rules' separate phases for late readings, and the pending alarm recoveries that redated readings have started.
pub(super) struct LateReadings<'t> {
    pub(super) history: Tracked<'t, Vec<HistoryState>>,
    pub(super) recoveries: Tracked<'t, Vec<(u64, WallTime)>>,
}

impl LateReadings<'_> {
    /// Applies [`guard_alarms`] to a report that the turn has derived from a device's message.
    pub(super) fn guard(&mut self, turn: &mut Turn<'_, '_>, report: &mut PackedReport) {
        let changed = guard_alarms(report, turn.hooked, turn.definitions, turn.alarms(), &self.recoveries);
        self.store_recoveries(turn, changed);
    }

    /// Stores the result of [`guard_alarms`].
    pub(super) fn store_recoveries(&mut self, turn: &mut Turn<'_, '_>, changed: Option<Vec<(u64, WallTime)>>) {
        if let Some(recoveries) = changed {
            *self.recoveries.edit(turn) = recoveries;
        }
    }

    /// Passes a late reading to the rules' late-reading phases, to series and to sinks. Fails if the reading breaks a
    /// document rule.
    pub(super) fn take(
        &mut self,
        turn: &mut Turn<'_, '_>,
        readings: &mut Readings<'_>,
        ops: &PackedReport,
    ) -> Result<(), Refusal> {
        let past = turn.hooked.twin_with(ops)?;
        let age_ms = ops.provenance().age_ms;
        if readings.age_of_place_ms(turn, age_ms).is_none() {
            self.find_past_spells(turn, ops, &past);
        }
        readings.record(turn, &Report { age_ms, ops: Some(ops.clone()), past: Some(Box::new(past)) });
        Ok(())
    }

    /// Advances the late-reading phase of each rule that reads a value in `ops`, a report that the rules' live phases
    /// do not evaluate. `past` is the twin with the report applied.
    pub(super) fn find_past_spells(&mut self, turn: &mut Turn<'_, '_>, ops: &PackedReport, past: &Twin) {
        let measured_at = turn.hooked.now().minus_ms(ops.provenance().age_ms);
        let is_read = |rule: &&Rule| rule.severity.is_some() && rule.reads_any(ops);
        for rule in turn.selected_rules().filter(is_read) {
            self.step_history(turn, rule, past, measured_at);
        }
    }

    fn step_history(&mut self, turn: &mut Turn<'_, '_>, rule: &Rule, past: &Twin, measured_at: WallTime) {
        let stored = self.history.iter().position(|state| state.name == rule.name);
        let continues = |state: &&HistoryState| state.revision == rule.revision && state.measured_at <= measured_at;
        let before = stored.map(|at| &self.history[at]);
        let mut phase = before.filter(continues).map_or_default(|state| state.phase);
        let mut conditions = rule.conditions(TwinFields::Live(past), &phase);
        conditions.starts &= turn.is_in_force(rule, measured_at);
        if stored.is_none() && !conditions.starts {
            return;
        }

        // After a long gap, the previous late reading's value cannot be assumed to have lasted until this reading:
        // other readings, which arrived on time, may have been measured in between.
        let is_after_gap = before.is_some_and(|state| state.measured_at < measured_at.minus_ms(HISTORY_GAP_MS));
        let step = PhaseStep { is_edited: is_after_gap, counts: false, is_approximate: false };
        let transitions = phase.step(conditions, phase_time(measured_at), step);
        let mut state = HistoryState {
            name: rule.name.clone(),
            revision: rule.revision,
            phase,
            measured_at,
            kept_until: turn.now().plus(HISTORY_QUIET_MS),
            quiet_until: before.map_or_default(|state| state.quiet_until),
            waiting: before.and_then(|state| state.waiting),
        };

        let start = transitions.into_iter().flatten().find(|transition| transition.is_active);
        let started_at = start.map(|start| WallTime::new(start.due.0.cast_signed()));
        if let Some(at) = started_at.filter(|at| !is_covered(turn, rule, *at)) {
            let is_counted = state.waiting.is_some_and(|(first, last, _)| at == first || at == last);
            let (first, last, count) = state.waiting.unwrap_or((at, at, 0));
            state.waiting = Some((first.min(at), last.max(at), count + u64::from(!is_counted)));
        }
        // The `for` timer may have expired on the previous values, in which case the present values did not start the
        // rule.
        let details = conditions.starts.then(|| rule.details(TwinFields::Live(past)));
        raise_past_alarm(turn, rule, &mut state, details);

        match stored {
            Some(at) => self.history.edit(turn)[at] = state,
            None => self.history.edit(turn).push(state),
        }
    }

    /// Raises the pending alarms that are due, and drops expired phases.
    pub(super) fn follow(&mut self, turn: &mut Turn<'_, '_>) {
        for at in (0..self.history.len()).rev() {
            let mut state = self.history[at].clone();
            let rule = turn.selected_rules().find(|rule| rule.name == state.name);
            if let Some(rule) = rule {
                raise_past_alarm(turn, rule, &mut state, None);
            }
            if rule.is_none() || state.waiting.is_none() && state.kept_until <= turn.now() {
                self.history.edit(turn).remove(at);
                continue;
            }
            turn.wake_at(if state.waiting.is_some() { state.quiet_until } else { state.kept_until });
            if state != self.history[at] {
                self.history.edit(turn)[at] = state;
            }
        }
    }
}

/// Returns true if the rule has an open alarm, or a cleared alarm whose period, including the preceding `for` delay,
/// contains `at`.
fn is_covered(turn: &Turn<'_, '_>, rule: &Rule, at: WallTime) -> bool {
    let is_own = |alarm: &&Alarm| alarm.source == AlarmSource::Rule && alarm.name == rule.name.as_str();
    turn.alarms().iter().filter(is_own).any(|alarm| {
        alarm.cleared.as_ref().is_none_or(|end| (alarm.opened_at.minus_ms(for_ms(rule))..=end.at).contains(&at))
    })
}

/// Opens and immediately ends one alarm that covers all pending starts of the late-reading phase. Does nothing yet if
/// the rule has raised such an alarm within the last hour.
fn raise_past_alarm(turn: &mut Turn<'_, '_>, rule: &Rule, state: &mut HistoryState, details: Option<Value>) {
    if state.waiting.is_none() || state.quiet_until > turn.now() || !turn.has_room_for_transition() {
        return;
    }
    let name = rule.name.as_str();
    if let Some(((first, last, count), severity)) = state.waiting.take().zip(rule.severity)
        && turn.open_alarm_at(AlarmSource::Rule, name).is_none()
    {
        let periods = || Value::Object([("periods".into(), count.cast_signed().into())].into());
        turn.effects.counts.transitions += 2;
        turn.open_alarm(
            AlarmSource::Rule,
            name,
            severity,
            details.filter(|_| count == 1).unwrap_or_else(periods),
            first,
        );
        turn.clear_alarm(AlarmSource::Rule, name, last, Ending::Past);
        state.quiet_until = turn.now().plus(HISTORY_QUIET_MS);
        state.kept_until = state.quiet_until;
    }
}
