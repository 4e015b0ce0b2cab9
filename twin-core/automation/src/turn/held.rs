//! Keeps the values of active rules out of data that outlives the rules: copies of a twin, and the old values that a
//! change records for a revert.
//!
//! **Invariant:** such a copy or old value contains the value that the property would have after the rule ends. If the
//! rule is still active at a revert, the revert writes the rule's value, and the rule holds the property again.

use serde::{Deserialize, Serialize};
use twin_core::command::TwinCommand;
use twin_core::fleet_change::{FleetChangeAction, FleetChangedProperty, PropertyAfterChange};
use twin_core::ids::DefinitionName;
use twin_core::merge::apply_op;
use twin_core::numbers::Version;
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::twin::Twin;
use twin_core::value::Value;

use super::firings::store_rules_without_state;
use super::rules::Rules;
use super::turn::Turn;
use super::writes::version_at;
use crate::agenda::{Agenda, RuleState};
use crate::definitions::{Definitions, RuleProperty};
use crate::evaluator::RuleWrite;
use crate::store::lookup;

/// A desired property that still has the value of an active rule. Null stands for an absent property.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HeldValue {
    /// The property.
    pub path: Path,
    /// The rule's value.
    pub value: Value,
    /// The value that the property will have after the rule ends.
    pub released: Value,
}

impl HeldValue {
    /// Writes the rule's value into `desired`.
    pub fn impose(&self, desired: &mut Value) {
        write(desired, self.path.clone(), &self.value);
    }

    /// Writes into `desired` the value that the property will have after the rule ends.
    pub fn release(&self, desired: &mut Value) {
        write(desired, self.path.clone(), &self.released);
    }
}

/// A property that a revert sets to the value of an active rule.
struct RevertedProperty {
    rule: DefinitionName,
    property: RuleProperty,
    version_before: Option<Version>,
}

/// The properties that rules held before a command that may overwrite them.
#[derive(Default)]
pub(super) struct Holds {
    held: Vec<HeldValue>,
    reverted: Vec<RevertedProperty>,
    is_put: bool,
}

impl Holds {
    /// Collects the held values before a put or a step of a fleet change. If the command is a revert, modifies it to
    /// write the active rules' values.
    pub(super) fn before(command: &mut TwinCommand, twin: &Twin, definitions: &Definitions, agenda: &Agenda) -> Self {
        let held = || held_values(twin, definitions, &agenda.rules, &agenda.store_rules);
        let mut holds = Self::default();
        if let TwinCommand::FleetStep(step) = command.bare_mut() {
            holds.held = held();
            if let FleetChangeAction::Undo(changed) = &mut step.work {
                holds.reverted = revert_to_rules(changed, twin, definitions, agenda);
            }
        }
        if is_put(command) {
            holds.held = held();
            holds.is_put = true;
        }
        holds
    }

    /// In the old values that a change has just recorded, replaces each held value with its `released` value.
    pub(super) fn record_released(&self, changed: &mut [FleetChangedProperty]) {
        for HeldValue { path, value, released } in &self.held {
            replace_old_value(changed, path, value, released);
        }
    }
}

fn is_put(command: &TwinCommand) -> bool {
    match command.bare() {
        TwinCommand::Once(once) => is_put(&once.change),
        command => matches!(command, TwinCommand::Put { .. } | TwinCommand::PutBriefly { .. }),
    }
}

/// Lists the properties that rules hold, in the cluster or in the store.
fn held_values(
    twin: &Twin,
    definitions: &Definitions,
    states: &[RuleState],
    store_rules: &[DefinitionName],
) -> Vec<HeldValue> {
    let value_at = |path: &Path| twin.desired().and_then(|desired| desired.get(path)).unwrap_or_default();
    let stored = states.iter().flat_map(|state| state.held.iter().flatten());
    let stored = stored
        .filter(|held| version_at(twin, &held.path) == held.version)
        .map(|held| (&held.path, held.otherwise.as_ref().map(|(value,)| value)));
    let without_state =
        active_properties(definitions, |name| store_rules_without_state(store_rules, states).any(|own| own == name))
            .filter(|(_, property)| value_at(&property.path) == property.value)
            .map(|(_, property)| (&property.path, property.otherwise.as_ref()));
    let mut held: Vec<HeldValue> = Vec::new();
    for (path, otherwise) in stored.chain(without_state) {
        if held.iter().all(|other| other.path != *path) {
            let value = value_at(path);
            held.push(HeldValue { path: path.clone(), released: otherwise.unwrap_or(&value).clone(), value });
        }
    }
    held
}

/// Modifies a revert to write an active rule's value wherever the recorded old value equals the value that the property
/// will have after that rule ends. Any other old value was set by another writer, and is restored as recorded.
fn revert_to_rules(
    changed: &mut [FleetChangedProperty],
    twin: &Twin,
    definitions: &Definitions,
    agenda: &Agenda,
) -> Vec<RevertedProperty> {
    let is_active = |name: &DefinitionName| {
        store_rules_without_state(&agenda.store_rules, &agenda.rules).any(|own| own == name)
            || agenda.rules.iter().any(|state| state.name == *name && state.held.is_some() && !state.has_failed)
    };
    let mut reverted: Vec<RevertedProperty> = Vec::new();
    for (rule, property) in active_properties(definitions, is_active) {
        let released = property.otherwise.as_ref().unwrap_or(&property.value);
        if reverted.iter().all(|other| other.property.path != property.path)
            && replace_old_value(changed, &property.path, released, &property.value)
        {
            let version_before = version_at(twin, &property.path);
            reverted.push(RevertedProperty { rule: rule.clone(), property: property.clone(), version_before });
        }
    }
    reverted
}

impl Rules<'_> {
    pub(super) fn held_values(&self, turn: &Turn<'_, '_>) -> Vec<HeldValue> {
        held_values(turn.hooked.twin(), turn.definitions, &self.states, &self.active_in_store)
    }

    /// Updates the rules' holds after the turn's command.
    pub(super) fn restore_holds(&mut self, turn: &mut Turn<'_, '_>, holds: &Holds) {
        self.hold_reverted(turn, &holds.reverted);
        if holds.is_put {
            self.hold_removed(turn, &holds.held);
        }
    }

    /// Lets rules keep holding the properties that a put has removed by omitting them, since the device still has the
    /// rules' values for these properties.
    fn hold_removed(&mut self, turn: &mut Turn<'_, '_>, before: &[HeldValue]) {
        for HeldValue { path, .. } in before {
            let desired = turn.hooked.twin().desired().map_or_default(twin_core::section::Section::to_value);
            if lookup(&desired, path) == Some(&Value::Null) {
                let held = self.states.edit(turn).iter_mut().flat_map(|state| state.held.iter_mut().flatten());
                held.filter(|held| held.path == *path).for_each(|held| held.version = None);
            }
        }
    }

    /// Restores each rule's hold on the properties that this turn's revert has set to the rule's values.
    fn hold_reverted(&mut self, turn: &mut Turn<'_, '_>, reverted: &[RevertedProperty]) {
        self.adopt_store_rules(turn);
        for RevertedProperty { rule, property, version_before } in reverted {
            if version_at(turn.hooked.twin(), &property.path) != *version_before
                && let Some(at) = self.states.iter().position(|state| state.name == *rule)
            {
                self.complete_write(turn, RuleWrite::of_held(at, property));
            }
        }
    }
}

/// The properties of the active rules, ordered by the rules' names.
fn active_properties(
    definitions: &Definitions,
    is_active: impl Fn(&DefinitionName) -> bool,
) -> impl Iterator<Item = (&DefinitionName, &RuleProperty)> {
    let active = definitions.rules.iter().filter(move |rule| is_active(&rule.name));
    active.flat_map(|rule| rule.properties.iter().map(|property| (&rule.name, property)))
}

/// Replaces `expected` with `value` at `path` in the recorded old values of `desired`. Returns whether any value was
/// replaced.
fn replace_old_value(changed: &mut [FleetChangedProperty], path: &Path, expected: &Value, value: &Value) -> bool {
    let mut is_replaced = false;
    for property in changed.iter_mut().filter(|property| !matches!(property.left, PropertyAfterChange::Tag(_))) {
        let Some(before) = &mut property.before else { continue };
        let below = property.path.keys().get(..before.keys).and_then(|place| path.keys().strip_prefix(place));
        let Some(below) = below.map(|below| Path::from_keys(below.iter().cloned())) else { continue };
        if lookup(before.value.as_ref().unwrap_or(&Value::Null), &below) != Some(expected) {
            continue;
        }
        match &mut before.value {
            old if below.is_root() => *old = (*value != Value::Null).then(|| value.clone()),
            Some(old @ Value::Object(_)) => write(old, below, value),
            _ => continue,
        }
        is_replaced = true;
    }
    is_replaced
}

fn write(target: &mut Value, path: Path, value: &Value) {
    apply_op(target, if *value == Value::Null { Op::Remove { path } } else { Op::Set { path, value: value.clone() } });
}
