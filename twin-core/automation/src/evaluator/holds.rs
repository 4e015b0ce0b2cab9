//! Decides what a rule writes when it starts or ends, and which rule holds each property.
//!
//! **Invariant:** a rule writes only at its transitions, and a property has at most one holder: the first active rule
//! in name order. When a rule ends, it skips any property that another writer has changed since the rule's write.

use twin_core::numbers::Version;
use twin_core::path::Path;
use twin_core::value::Value;

use crate::agenda::{HeldProperty, RuleState};
use crate::definitions::{Rule, RuleProperty};
use crate::store::lookup;

/// The values that one rule writes at a transition.
pub(crate) struct RuleWrite<'r> {
    pub(crate) values: Vec<(Path, Value)>,
    /// The properties that are held after the write, each with the index of its holder's state.
    holders: Vec<(usize, &'r RuleProperty)>,
}

/// The index of the next rule whose transition is not written yet.
///
/// Ends come first, in reverse order of name, so that a holder does not pass its properties to a later rule that also
/// ends.
pub(crate) fn next_write(states: &[RuleState]) -> Option<usize> {
    let ending = states.iter().rposition(|state| !state.phase.is_active && state.held.is_some());
    ending.or_else(|| states.iter().position(|state| state.phase.is_active && state.held.is_none()))
}

impl<'r> RuleWrite<'r> {
    /// Plans the write for the transition of `states[at]`. `rules` are the rules that select the twin, sorted by name.
    pub(crate) fn begin(
        states: &mut [RuleState],
        at: usize,
        rules: &[&'r Rule],
        is_unchanged: impl Fn(&HeldProperty) -> bool,
    ) -> Self {
        if states[at].phase.is_active {
            states[at].held.get_or_insert_default();
            return Self::of_start(states, at, rules);
        }
        let mut write = Self { values: Vec::new(), holders: Vec::new() };
        for property in states[at].held.take().into_iter().flatten().filter(is_unchanged) {
            match writer_of(states, rules, &property.path) {
                Some((heir, next)) if states[heir].held.is_some() => {
                    write.values.push((property.path, next.value.clone()));
                    write.holders.push((heir, next));
                }
                // The next holder starts in the same step, and writes the property itself.
                Some((heir, _)) if states[heir].runs_in_store == states[at].runs_in_store => {}
                _ => write.values.extend(property.otherwise.map(|(value,)| (property.path, value))),
            }
        }
        write
    }

    /// Makes an active rule the holder of each of its properties that already has the rule's value, because the rule's
    /// write was made elsewhere. Writes no values.
    pub(crate) fn adopt(states: &[RuleState], at: usize, rules: &[&'r Rule], desired: &Value) -> Self {
        let mut holders = Self::of_start(states, at, rules).holders;
        holders.retain(|(_, property)| lookup(desired, &property.path) == Some(&property.value));
        Self { values: Vec::new(), holders }
    }

    /// Makes the rule at `at` the holder of one property that another writer has set on its behalf. Writes no values.
    pub(crate) fn of_held(at: usize, property: &'r RuleProperty) -> Self {
        Self { values: Vec::new(), holders: vec![(at, property)] }
    }

    /// Records the holders, once the values are written.
    pub(crate) fn complete(self, states: &mut [RuleState], version_at: impl Fn(&Path) -> Option<Version>) {
        for (holder, RuleProperty { path, value, otherwise }) in self.holders {
            for held in states.iter_mut().filter_map(|state| state.held.as_mut()) {
                held.retain(|property| property.path != *path);
            }
            states[holder].held.get_or_insert_default().push(HeldProperty {
                path: path.clone(),
                version: version_at(path),
                otherwise: otherwise.clone().map(|value| (value,)),
                value: value.clone(),
            });
        }
    }

    fn of_start(states: &[RuleState], at: usize, rules: &[&'r Rule]) -> Self {
        let own = rules.iter().filter(|rule| rule.name == states[at].name).flat_map(|rule| &rule.properties);
        let writers = own.filter_map(|property| writer_of(states, rules, &property.path));
        let holders: Vec<_> = writers.filter(|(writer, _)| *writer == at).collect();
        let values = holders.iter().map(|(_, property)| (property.path.clone(), property.value.clone())).collect();
        Self { values, holders }
    }
}

impl RuleState {
    /// Adopts the rule's current revision. Each held property takes its `otherwise` from the edited rule, or keeps its
    /// former `otherwise` if the edited rule has none for that property.
    pub(crate) fn follow_edit(&mut self, rule: &Rule) {
        self.revision = rule.revision;
        for held in self.held.iter_mut().flatten() {
            if let Some(otherwise) = rule.property(&held.path).and_then(|property| property.otherwise.as_ref()) {
                held.otherwise = Some((otherwise.clone(),));
            }
        }
    }
}

/// Finds the first active rule that writes a property. Returns the index of its state, and its entry for the property.
///
/// A rule counts as active until its end is written. Transitions therefore have the same result whether they happen in
/// one turn or arrive one at a time, as a box's firings do.
fn writer_of<'r>(states: &[RuleState], rules: &[&'r Rule], path: &Path) -> Option<(usize, &'r RuleProperty)> {
    rules.iter().find_map(|rule| {
        let property = rule.property(path)?;
        let at = states
            .iter()
            .position(|state| state.name == rule.name && (state.phase.is_active || state.held.is_some()))?;
        Some((at, property))
    })
}
