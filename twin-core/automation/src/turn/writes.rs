//! Writes the `desired` values of rules that have started or ended.

use twin_core::alarm::Severity;
use twin_core::history::Author;
use twin_core::numbers::Version;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::twin::{Twin, WriteCheck};
use twin_core::value::{Members, Value};

use super::turn::Turn;
use crate::alarm::AlarmSource;
use crate::ending::Ending;
use crate::evaluator::{RuleWrite, next_write};

pub(super) const FAILED_ALARM: &str = "rule-failed";
/// Characters of a refusal that fit into an alarm's details beside the rule's name.
const REASON_CHARS_MAX: usize = 150;

impl<'t> Turn<'t, '_> {
    /// Brings `desired` in line with the phases of the rules.
    pub(super) fn write_desired(&mut self) {
        if next_write(&self.agenda.rules).is_none() {
            return;
        }
        let mut has_failed = false;
        while let Some(at) = next_write(&self.agenda.rules) {
            let write = self.begin_write(at);
            let is_written = self.write(at, &write.values);
            if is_written {
                self.complete_write(write);
            }
            let state = &mut self.edit().rules[at];
            state.has_failed = state.phase.is_active && !is_written;
            has_failed |= !is_written;
        }
        if !has_failed && !self.agenda.rules.iter().any(|state| state.has_failed && !state.runs_in_store) {
            self.clear_alarm(AlarmSource::System, FAILED_ALARM, self.hooked.now(), Ending::Recovered);
        }
    }

    /// Plans the write of the rule at this index, which has started or ended.
    pub(super) fn begin_write(&mut self, at: usize) -> RuleWrite<'t> {
        let rules: Vec<_> = self.selected_rules().collect();
        self.edit();
        let twin = self.hooked.twin();
        RuleWrite::begin(&mut self.agenda.rules, at, &rules, |held| version_at(twin, &held.path) == held.version)
    }

    /// Records the holders of the properties that were just written.
    pub(super) fn complete_write(&mut self, write: RuleWrite<'_>) {
        self.edit();
        let twin = self.hooked.twin();
        write.complete(&mut self.agenda.rules, |path| version_at(twin, path));
    }

    /// Opens a system alarm for a write that was refused.
    pub(super) fn open_refusal_alarm(&mut self, name: &str, mut details: Members, refusal: &Refusal) {
        let reason: String = refusal.to_string().chars().take(REASON_CHARS_MAX).collect();
        details.insert("reason".into(), reason.as_str().into());
        self.open_alarm(AlarmSource::System, name, Severity::Major, Value::Object(details), self.hooked.now());
    }

    /// Writes values in the name of a rule. A refusal opens an alarm, and never fails the turn.
    fn write(&mut self, at: usize, values: &[(Path, Value)]) -> bool {
        let mut patch = Members::new();
        for (path, value) in values {
            insert(&mut patch, path.keys(), value);
        }
        // The `desired` of a box holds its maps.
        if patch.is_empty() || self.hooked.twin().is_of_box() {
            return true;
        }
        let name = self.agenda.rules[at].name.clone();
        let definitions = self.definitions;
        let author = Author { rule: Some(name.as_str().into()), ..Author::default() };
        let check: WriteCheck<'_> = &|before, after| definitions.check_filters(before, after);
        let check = (!definitions.filters.is_empty()).then_some(check);
        let Err(refusal) = self.hooked.patch_desired(Value::Object(patch), author, check) else { return true };
        self.open_refusal_alarm(FAILED_ALARM, [("rule".into(), name.as_str().into())].into(), &refusal);
        false
    }
}

pub(super) fn version_at(twin: &Twin, path: &Path) -> Option<Version> {
    Some(twin.desired()?.node(path)?.stamp().version)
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
