//! Writes the `desired` values of rules that have started or ended.
//!
//! **Invariant:** a rule writes only at its transitions, and a property has at most one holder: the first active rule by name. A property that
//! somebody else has changed since is left alone when the rule ends.

use twin_core::alarm::Severity;
use twin_core::history::Author;
use twin_core::numbers::Version;
use twin_core::path::Path;
use twin_core::twin::WriteCheck;
use twin_core::value::{Members, Value};

use super::turn::Turn;
use crate::agenda::HeldProperty;
use crate::alarm::AlarmSource;
use crate::definitions::RuleProperty;

const FAILED_ALARM: &str = "rule-failed";
/// Characters of a refusal that fit into an alarm's details beside the rule's name.
const REASON_CHARS_MAX: usize = 150;

impl<'t> Turn<'t, '_> {
    /// Brings `desired` in line with the phases of the rules.
    pub(super) fn write_desired(&mut self) {
        let has_changed =
            |turn: &Self, at: usize| turn.agenda.rules[at].phase.is_active != turn.agenda.rules[at].held.is_some();
        if !(0..self.agenda.rules.len()).any(|at| has_changed(self, at)) {
            return;
        }
        let mut has_failed = false;
        for starts in [false, true] {
            for at in 0..self.agenda.rules.len() {
                if has_changed(self, at) && self.agenda.rules[at].phase.is_active == starts {
                    let is_written = if starts { self.write_start(at) } else { self.write_end(at) };
                    self.edit().rules[at].has_failed = starts && !is_written;
                    has_failed |= !is_written;
                }
            }
        }
        if !has_failed && !self.agenda.rules.iter().any(|state| state.has_failed) {
            self.clear_alarm(AlarmSource::System, FAILED_ALARM, self.hooked.now());
        }
    }

    fn write_start(&mut self, at: usize) -> bool {
        let name = self.agenda.rules[at].name.clone();
        let own = self.selected_rules().filter(|rule| rule.name == name).flat_map(|rule| &rule.properties);
        let won: Vec<_> =
            own.filter(|property| self.writer_of(&property.path).is_some_and(|(writer, _)| writer == at)).collect();
        self.edit().rules[at].held = Some(Vec::new());
        let is_written = self.write(at, won.iter().map(|property| (&property.path, &property.value)));
        if is_written {
            for property in won {
                self.hold(at, property);
            }
        }
        is_written
    }

    fn write_end(&mut self, at: usize) -> bool {
        let held = self.edit().rules[at].held.take().unwrap_or_default();
        let (mut values, mut heirs) = (Vec::new(), Vec::new());
        for property in held.iter().filter(|property| self.version_at(&property.path) == property.version) {
            match self.writer_of(&property.path) {
                Some((heir, next)) if self.agenda.rules[heir].held.is_some() => {
                    values.push((&next.path, &next.value));
                    heirs.push((heir, next));
                }
                // That rule starts in this turn, and writes the property itself.
                Some(_) => {}
                None => values.extend(property.otherwise.as_ref().map(|(value,)| (&property.path, value))),
            }
        }
        let is_written = self.write(at, values.into_iter());
        if is_written {
            for (heir, property) in heirs {
                self.hold(heir, property);
            }
        }
        is_written
    }

    /// The first active rule that writes a property: the index of its state, and what it writes.
    fn writer_of(&self, path: &Path) -> Option<(usize, &'t RuleProperty)> {
        self.selected_rules().find_map(|rule| {
            let property = rule.properties.iter().find(|property| property.path == *path)?;
            let at = self.agenda.rules.iter().position(|state| state.name == rule.name && state.phase.is_active)?;
            Some((at, property))
        })
    }

    pub(super) fn hold(&mut self, holder: usize, RuleProperty { path, otherwise, .. }: &RuleProperty) {
        let version = self.version_at(path);
        let rules = &mut self.edit().rules;
        for held in rules.iter_mut().filter_map(|state| state.held.as_mut()) {
            held.retain(|property| property.path != *path);
        }
        let property = HeldProperty { path: path.clone(), version, otherwise: otherwise.clone().map(|value| (value,)) };
        rules[holder].held.get_or_insert_default().push(property);
    }

    fn version_at(&self, path: &Path) -> Option<Version> {
        Some(self.hooked.twin().desired()?.node(path)?.stamp().version)
    }

    /// Writes values in the name of a rule. A refusal opens an alarm, and never fails the turn.
    fn write<'v>(&mut self, at: usize, values: impl Iterator<Item = (&'v Path, &'v Value)>) -> bool {
        let mut patch = Members::new();
        for (path, value) in values {
            insert(&mut patch, path.keys(), value);
        }
        // The `desired` of a box holds its maps.
        if patch.is_empty() || self.hooked.twin().is_of_box() {
            return true;
        }
        let (name, definitions) = (self.agenda.rules[at].name.clone(), self.definitions);
        let author = Author { rule: Some(name.as_str().into()), ..Author::default() };
        let check: WriteCheck<'_> = &|before, after| definitions.check_filters(before, after, false);
        let check = (!definitions.filters.is_empty()).then_some(check);
        let Err(refusal) = self.hooked.patch_desired(Value::Object(patch), author, check) else { return true };
        let reason: String = refusal.to_string().chars().take(REASON_CHARS_MAX).collect();
        let details =
            Value::Object([("rule".into(), name.as_str().into()), ("reason".into(), reason.as_str().into())].into());
        self.open_alarm(AlarmSource::System, FAILED_ALARM, Severity::Major, details, self.hooked.now());
        false
    }
}

/// Puts a value into a merge patch. Nulls are kept, as they remove.
pub(super) fn insert(patch: &mut Members, keys: &[Box<str>], value: &Value) {
    match keys {
        [] => {}
        [key] => drop(patch.insert(key.clone(), value.clone())),
        [key, below @ ..] => {
            if let Value::Object(members) = patch.entry(key.clone()).or_insert_with(Value::empty_object) {
                insert(members, below, value);
            }
        }
    }
}
