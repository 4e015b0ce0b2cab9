//! Writes the `desired` values of rules that have started or ended.

use twin_core::history::Author;
use twin_core::numbers::Version;
use twin_core::path::Path;
use twin_core::twin::{Twin, WriteCheck};
use twin_core::value::{Members, Value};

use super::rules::Rules;
use super::turn::Turn;
use crate::alarm::AlarmSource;
use crate::ending::Ending;
use crate::evaluator::{RuleWrite, next_write};

pub(super) const FAILED_ALARM: &str = "rule-failed";

impl Rules<'_> {
    /// Brings `desired` in line with the phases of the rules.
    pub(super) fn write_desired(&mut self, turn: &mut Turn<'_, '_>) {
        if next_write(&self.states).is_none() {
            return;
        }
        let mut has_failed = false;
        while let Some(at) = next_write(&self.states) {
            let write = self.begin_write(turn, at);
            let is_written = self.write(turn, at, &write.values);
            if is_written {
                self.complete_write(turn, write);
            }
            let state = &mut self.states.edit(turn)[at];
            state.has_failed = state.phase.is_active && !is_written;
            has_failed |= !is_written;
        }
        if !has_failed && !self.states.iter().any(|state| state.has_failed && !state.runs_in_store) {
            turn.clear_alarm(AlarmSource::System, FAILED_ALARM, turn.hooked.now(), Ending::Recovered);
        }
    }

    /// Plans the write of the rule at this index, which has started or ended.
    pub(super) fn begin_write<'t>(&mut self, turn: &mut Turn<'t, '_>, at: usize) -> RuleWrite<'t> {
        let rules: Vec<_> = turn.selected_rules().collect();
        let states = self.states.edit(turn);
        let twin = turn.hooked.twin();
        RuleWrite::begin(states, at, &rules, |held| version_at(twin, &held.path) == held.version)
    }

    /// Records the holders of the properties that were just written.
    pub(super) fn complete_write(&mut self, turn: &mut Turn<'_, '_>, write: RuleWrite<'_>) {
        let states = self.states.edit(turn);
        let twin = turn.hooked.twin();
        write.complete(states, |path| version_at(twin, path));
    }

    /// Writes values to `desired` on behalf of the rule at index `at`. A refusal opens an alarm and returns `false`,
    /// but never fails the turn.
    fn write(&self, turn: &mut Turn<'_, '_>, at: usize, values: &[(Path, Value)]) -> bool {
        let mut patch = Members::new();
        for (path, value) in values {
            insert(&mut patch, path.keys(), value);
        }
        // Rules do not write to the `desired` of a box's own twin, which holds the box's configuration.
        if patch.is_empty() || turn.hooked.twin().is_of_box() {
            return true;
        }
        let name = self.states[at].name.clone();
        let definitions = turn.definitions;
        let author = Author { rule: Some(name.as_str().into()), ..Author::default() };
        let check: WriteCheck<'_> = &|before, after| definitions.check_filters(before, after);
        let check = (!definitions.filters.is_empty()).then_some(check);
        let Err(refusal) = turn.hooked.patch_desired(Value::Object(patch), author, check) else { return true };
        turn.open_refusal_alarm(FAILED_ALARM, [("rule".into(), name.as_str().into())].into(), &refusal);
        false
    }
}

pub(super) fn version_at(twin: &Twin, path: &Path) -> Option<Version> {
    Some(twin.desired()?.node(path)?.stamp().version)
}

/// Puts a value into a merge patch. Nulls are kept, as they remove properties.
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
