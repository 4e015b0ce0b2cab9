//! Handles the starts and ends of store rules, which their box reports.
//!
//! **Invariant:** a box decides only whether a rule is active. The written values, the held properties and the alarm
//! come from the cell's own state and its current definition, as for any rule. So they survive the loss of the box, and
//! end with the rule.

use twin_core::alarm::Severity;
use twin_core::ids::DefinitionName;
use twin_core::path::Path;
use twin_core::section::Section;
use twin_core::value::Value;

use super::edits::apply_edit;
use super::rule_alarms::open_flapping_alarm;
use super::rules::Rules;
use super::turn::Turn;
use crate::agenda::RuleState;
use crate::alarm::AlarmSource;
use crate::definitions::Rule;
use crate::ending::Ending;
use crate::evaluator::{Limits, RuleWrite};
use crate::phase::RulePhase;
use crate::store::{Edit, Firing, Overruling, PropertyEdit, SubmittedEdit, lookup};

/// The active store rules for which only the name is stored, without a `RuleState`.
pub(super) fn store_rules_without_state<'a>(
    active: &'a [DefinitionName],
    states: &[RuleState],
) -> impl Iterator<Item = &'a DefinitionName> {
    active.iter().filter(|name| !states.iter().any(|state| state.name == **name && state.runs_in_store))
}

impl Rules<'_> {
    /// Has the twin's box reported this store rule as active?
    pub(super) fn is_active_in_store(&self, name: &DefinitionName) -> bool {
        self.active_in_store.contains(name)
    }

    pub(super) fn store_rule_states(&self) -> impl Iterator<Item = &RuleState> {
        self.states.iter().filter(|state| state.runs_in_store)
    }

    /// Applies a firing's phase and alarm, even if its values are overruled. Replaces the box's changes with the
    /// changes that the cell computes.
    pub(super) fn judge_firing(
        &mut self,
        turn: &mut Turn<'_, '_>,
        submitted: &mut SubmittedEdit,
        firing: &Firing,
        desired: &Value,
    ) -> Result<(), Overruling> {
        let is_served = turn.is_served_by(&submitted.gateway);
        let Some(rule) = store_rule(turn, &firing.name).filter(|_| is_served) else {
            record_past_alarm(turn, firing);
            if !is_served {
                return Err(Overruling::other_gateway());
            }
            if firing.is_active {
                let detail = "the rule that made the edit has since been removed, or no longer applies to the twin";
                return Err(Overruling::new("rule-changed", detail));
            }
            // The cell has already ended the rule itself, so the firing writes nothing.
            submitted.edit.changes.clear();
            return Ok(());
        };

        let Some(at) = self.follow_phase(turn, rule, firing) else {
            submitted.edit.changes.clear();
            return Ok(());
        };

        let write = self.begin_write(turn, at);
        let change = |(path, to): &(Path, Value)| change_of(turn, &submitted.edit, path, to, desired);
        submitted.edit.changes = write.values.iter().map(change).collect();
        self.states.edit(turn)[at].has_failed = submitted.edit.check_policy(&submitted.policy).is_err();
        apply_edit(turn, submitted, desired)?;
        self.complete_write(turn, write);
        Ok(())
    }

    /// Creates a state for each active store rule that lacks one. Each such rule holds the properties that already have
    /// its values.
    pub(super) fn adopt_store_rules(&mut self, turn: &mut Turn<'_, '_>) {
        let mut names: Vec<_> = store_rules_without_state(&self.active_in_store, &self.states).cloned().collect();
        names.sort();
        for name in names {
            let at = self.state_at(turn, &name);
            self.states.edit(turn)[at] = RuleState::of_store(name, true);
            let desired = turn.hooked.twin().desired().map_or_default(Section::to_value);
            let rules: Vec<_> = turn.selected_rules().collect();
            let write = RuleWrite::adopt(&self.states, at, &rules, &desired);
            self.complete_write(turn, write);
        }
    }

    /// Stores the phase that the box reports. Returns the index of the rule's state if the rule has started or ended,
    /// or if it repeats a start that was overruled as not editable.
    fn follow_phase(&mut self, turn: &mut Turn<'_, '_>, rule: &Rule, firing: &Firing) -> Option<usize> {
        self.adopt_store_rules(turn);
        let at = self.state_at(turn, &rule.name);
        let phase = RulePhase::of_store(firing.is_active, firing.is_flapping);
        self.active_in_store.edit(turn).retain(|name| *name != rule.name);
        self.active_in_store.edit(turn).extend(firing.is_active.then(|| rule.name.clone()));

        let state = &mut self.states.edit(turn)[at];
        state.runs_in_store = true;
        let before = std::mem::replace(&mut state.phase, phase);
        if phase.is_flapping() && !before.is_flapping() {
            open_flapping_alarm(turn, rule);
        }
        if before.is_active == phase.is_active {
            return (phase.is_active && self.states[at].has_failed).then_some(at);
        }

        self.states.edit(turn)[at].rearm = None;
        self.states.edit(turn)[at].follow_edit(rule);
        turn.effects.counts.transitions += 1;

        let now = turn.hooked.now();
        match rule.severity.filter(|_| phase.is_active) {
            Some(severity) => self.open_rule_alarm(turn, rule, severity, firing.details.clone(), now),
            None => self.clear_rule_alarm(turn, rule, now),
        }
        if phase.is_active && firing.revision != rule.revision {
            // The rule became active on the box under an earlier revision, whose limits may have been different.
            self.states.edit(turn)[at].limits = Some(Limits::EDITED);
        }
        Some(at)
    }
}

/// The store rule of this name, if it selects the twin.
fn store_rule<'t>(turn: &Turn<'t, '_>, name: &DefinitionName) -> Option<&'t Rule> {
    turn.selected_rules().find(|rule| rule.name == *name && rule.runs_in_store)
}

/// Builds the `PropertyEdit` for one property of a firing. The start of a rule conflicts if the property's current
/// value differs from the value that the box saw, unless the current value is a rule's `desired` or `otherwise` value.
fn change_of(turn: &Turn<'_, '_>, sent: &Edit, path: &Path, to: &Value, desired: &Value) -> PropertyEdit {
    let current = lookup(desired, path).unwrap_or(&Value::Null);
    let mut written = turn.selected_rules().filter_map(|rule| rule.property(path));
    let is_of_rule = written.any(|own| own.value == *current || own.otherwise.as_ref() == Some(current));
    let may_conflict = !is_of_rule && sent.firing().is_some_and(|firing| firing.is_active);
    let seen = sent.changes.iter().find(|change| may_conflict && change.path == *path);
    PropertyEdit { path: path.clone(), from: seen.map_or(current, |seen| &seen.from).clone(), to: to.clone() }
}

/// Opens and immediately clears the alarm of a firing whose gateway no longer serves the twin, or whose rule no longer
/// applies to it, since nothing else would ever end that alarm.
fn record_past_alarm(turn: &mut Turn<'_, '_>, firing: &Firing) {
    let name = firing.name.as_str();
    if let Some(severity) = firing.severity.filter(|severity| firing.is_active && *severity > Severity::Info)
        && turn.open_alarm_at(AlarmSource::Rule, name).is_none()
    {
        turn.open_alarm(AlarmSource::Rule, name, severity, firing.details.clone(), turn.hooked.now());
        turn.clear_alarm(AlarmSource::Rule, name, turn.hooked.now(), Ending::Past);
    }
}
