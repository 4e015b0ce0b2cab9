//! Opens the alarms of rules, and clears them with their endings.

use twin_core::alarm::Severity;
use twin_core::numbers::WallTime;
use twin_core::value::Value;

use super::turn::Turn;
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

impl Turn<'_, '_> {
    /// Opens the alarm of a rule that starts.
    pub(super) fn open_rule_alarm(&mut self, rule: &Rule, severity: Severity, details: Value, at: WallTime) {
        let state = self.rule_state_at(&rule.name);
        self.agenda.rules[state].limits = Some(Limits::of(rule, TwinFields::Live(self.hooked.twin())));
        self.open_alarm(AlarmSource::Rule, rule.name.as_str(), severity, details, at);
    }

    /// Clears the alarm of a rule that ends.
    pub(super) fn clear_rule_alarm(&mut self, rule: &Rule, at: WallTime) {
        let held = self.agenda.rules.iter().find(|state| state.name == rule.name).and_then(|state| state.limits);
        let twin = TwinFields::Live(self.hooked.twin());
        let ending = match Limits::of(rule, twin).ending(held) {
            Some(Ending::Recovered) if self.definitions.is_still_outside(rule, twin) => Some(Ending::Outside),
            ending => ending,
        };
        self.clear_alarm(AlarmSource::Rule, rule.name.as_str(), at, ending);
    }

    /// Keeps the limits under which an active rule with an alarm last held.
    pub(super) fn follow_limits(&mut self, rule: &Rule) {
        let is_active = |state: &RuleState| state.phase.is_active && state.name == rule.name;
        let Some(at) = self.agenda.rules.iter().position(is_active).filter(|_| rule.severity.is_some()) else { return };
        let current = Limits::of(rule, TwinFields::Live(self.hooked.twin()));
        let RuleState { phase, limits: held, .. } = self.agenda.rules[at];
        if held == Some(current) {
            return;
        }
        let limits = match self.conditions(rule, &phase, None) {
            Conditions { is_unknown: true, .. } => held,
            Conditions { ends: true, .. } => held.map(|_| Limits::EDITED),
            _ => Some(current),
        };
        if limits != held {
            self.edit().rules[at].limits = limits;
        }
    }

    /// Opens, replaces or clears the alarm of an active rule whose `alarm` was edited.
    pub(super) fn follow_edited_alarm(&mut self, rule: &Rule) {
        let open = self.open_alarm_at(AlarmSource::Rule, rule.name.as_str()).map(|at| self.agenda.alarms[at].severity);
        if open != rule.severity {
            let ending = if rule.severity.is_some() { Ending::Superseded } else { Ending::Edited };
            self.effects.counts.transitions += 1;
            self.clear_alarm(AlarmSource::Rule, rule.name.as_str(), self.hooked.now(), ending);
            // The same edit may have changed the limits.
            let at = self.rule_state_at(&rule.name);
            let held = self.agenda.rules[at].limits;
            self.transition(rule, true, self.now());
            self.agenda.rules[at].limits = held;
        }
    }

    pub(super) fn open_flapping_alarm(&mut self, rule: &Rule) {
        let details = Value::Object([("rule".into(), rule.name.as_str().into())].into());
        self.open_alarm(AlarmSource::System, FLAPPING_ALARM, Severity::Warning, details, self.hooked.now());
    }

    /// Clears `rule-flapping` once no rule flaps, and reopens it five minutes after a clearing by hand.
    pub(super) fn follow_flapping(&mut self) {
        let now = self.hooked.now();
        let Some(state) = self.agenda.rules.iter().find(|state| state.phase.is_flapping()) else {
            return self.clear_alarm(AlarmSource::System, FLAPPING_ALARM, now, Ending::Recovered);
        };
        let latest = self
            .agenda
            .alarms
            .iter()
            .rfind(|alarm| alarm.source == AlarmSource::System && alarm.name == FLAPPING_ALARM);
        let is_due = latest
            .is_none_or(|alarm| alarm.cleared.as_ref().is_some_and(|stamp| stamp.at <= now.minus_ms(OFFLINE_ALARM_MS)));
        if let Some(rule) = self.selected_rules().find(|rule| is_due && rule.name == state.name) {
            self.open_flapping_alarm(rule);
        }
    }

    /// Clears `rule-flapping` and `rule-failed` if their last rule has just been taken from the twin.
    pub(super) fn clear_alarms_about_rules(&mut self, ending: Ending) {
        let now = self.hooked.now();
        if !self.agenda.rules.iter().any(|state| state.phase.is_flapping()) {
            self.clear_alarm(AlarmSource::System, FLAPPING_ALARM, now, ending);
        }
        if !self.agenda.rules.iter().any(|state| state.has_failed && state.phase.is_active) {
            self.clear_alarm(AlarmSource::System, FAILED_ALARM, now, ending);
        }
    }
}
