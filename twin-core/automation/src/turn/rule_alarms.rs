//! Opens the alarms of rules, and clears them with the appropriate `Ending`.

use twin_core::alarm::Severity;
use twin_core::numbers::WallTime;
use twin_core::value::Value;

use super::rules::Rules;
use super::turn::Turn;
use super::watch::Watch;
use super::writes::FAILED_ALARM;
use crate::agenda::RuleState;
use crate::alarm::AlarmSource;
use crate::definitions::Rule;
use crate::ending::Ending;
use crate::evaluator::Limits;
use crate::fields::TwinFields;
use crate::limits::OFFLINE_ALARM_MS;
use crate::phase::Conditions;

const FLAPPING_ALARM: &str = "rule-flapping";

impl Rules<'_> {
    /// Opens the alarm of a rule that starts.
    pub(super) fn open_rule_alarm(
        &mut self,
        turn: &mut Turn<'_, '_>,
        rule: &Rule,
        severity: Severity,
        details: Value,
        at: WallTime,
    ) {
        let state = self.state_at(turn, &rule.name);
        self.states.edit(turn)[state].limits = Some(Limits::of(rule, TwinFields::Live(turn.hooked.twin())));
        turn.open_alarm(AlarmSource::Rule, rule.name.as_str(), severity, details, at);
    }

    /// Clears the alarm of a rule that ends.
    pub(super) fn clear_rule_alarm(&self, turn: &mut Turn<'_, '_>, rule: &Rule, at: WallTime) {
        let held = self.states.iter().find(|state| state.name == rule.name).and_then(|state| state.limits);
        let twin = TwinFields::Live(turn.hooked.twin());
        let ending = match Limits::of(rule, twin).ending(held) {
            Some(Ending::Recovered) if turn.definitions.is_still_outside(rule, twin) => Some(Ending::Outside),
            Some(Ending::Recovered) if has_new_maps(turn, rule) => Some(Ending::Edited),
            ending => ending,
        };
        turn.clear_alarm(AlarmSource::Rule, rule.name.as_str(), at, ending);
    }

    /// Records the limits under which the condition of an active alarm rule last held.
    pub(super) fn follow_limits(&mut self, turn: &mut Turn<'_, '_>, watch: &Watch<'_>, rule: &Rule) {
        let is_active = |state: &RuleState| state.phase.is_active && state.name == rule.name;
        let Some(at) = self.states.iter().position(is_active).filter(|_| rule.severity.is_some()) else { return };
        let current = Limits::of(rule, TwinFields::Live(turn.hooked.twin()));
        let RuleState { phase, limits: held, .. } = self.states[at];
        if held == Some(current) {
            return;
        }
        let limits = match self.conditions(turn, watch, rule, &phase, None) {
            Conditions { is_unknown: true, .. } => held,
            Conditions { ends: true, .. } => held.map(|_| Limits::EDITED),
            _ => Some(current),
        };
        if limits != held {
            self.states.edit(turn)[at].limits = limits;
        }
    }

    /// Opens, replaces or clears the alarm of an active rule whose `alarm` was edited.
    pub(super) fn follow_edited_alarm(&mut self, turn: &mut Turn<'_, '_>, rule: &Rule) {
        let open = turn.open_alarm_at(AlarmSource::Rule, rule.name.as_str()).map(|at| turn.alarms()[at].severity);
        if open != rule.severity {
            let ending = if rule.severity.is_some() { Ending::Superseded } else { Ending::Edited };
            turn.effects.counts.transitions += 1;
            turn.clear_alarm(AlarmSource::Rule, rule.name.as_str(), turn.hooked.now(), ending);
            // Preserve the recorded limits across the reopening, since the same edit may also have changed the rule's
            // limits.
            let at = self.state_at(turn, &rule.name);
            let held = self.states[at].limits;
            self.transition(turn, rule, true, turn.now());
            self.states.edit(turn)[at].limits = held;
        }
    }

    /// Clears `rule-flapping` once no rule flaps, and reopens it five minutes after an operator has cleared it.
    pub(super) fn follow_flapping(&self, turn: &mut Turn<'_, '_>) {
        let now = turn.hooked.now();
        let Some(state) = self.states.iter().find(|state| state.phase.is_flapping()) else {
            return turn.clear_alarm(AlarmSource::System, FLAPPING_ALARM, now, Ending::Recovered);
        };
        let latest =
            turn.alarms().iter().rfind(|alarm| alarm.source == AlarmSource::System && alarm.name == FLAPPING_ALARM);
        let is_due = latest
            .is_none_or(|alarm| alarm.cleared.as_ref().is_some_and(|stamp| stamp.at <= now.minus_ms(OFFLINE_ALARM_MS)));
        if let Some(rule) = turn.selected_rules().find(|rule| is_due && rule.name == state.name) {
            open_flapping_alarm(turn, rule);
        }
    }

    /// Clears `rule-flapping` if no remaining rule is flapping, and `rule-failed` if no remaining active rule has
    /// failed.
    pub(super) fn clear_alarms_about_rules(&self, turn: &mut Turn<'_, '_>, ending: Ending) {
        let now = turn.hooked.now();
        if !self.states.iter().any(|state| state.phase.is_flapping()) {
            turn.clear_alarm(AlarmSource::System, FLAPPING_ALARM, now, ending);
        }
        if !self.states.iter().any(|state| state.has_failed && state.phase.is_active) {
            turn.clear_alarm(AlarmSource::System, FAILED_ALARM, now, ending);
        }
    }
}

/// Returns true if the maps of the twin's box have changed since the rule's alarm opened. Another register or scale
/// gives other readings of the same temperature.
fn has_new_maps(turn: &Turn<'_, '_>, rule: &Rule) -> bool {
    let changed_at = || turn.environment.maps_changed_at(turn.hooked.twin().last_gateway()?);
    let open = turn.open_alarm_at(AlarmSource::Rule, rule.name.as_str());
    open.is_some_and(|at| changed_at() > Some(turn.alarms()[at].opened_at))
}

pub(super) fn open_flapping_alarm(turn: &mut Turn<'_, '_>, rule: &Rule) {
    let details = Value::Object([("rule".into(), rule.name.as_str().into())].into());
    turn.open_alarm(AlarmSource::System, FLAPPING_ALARM, Severity::Warning, details, turn.hooked.now());
}
