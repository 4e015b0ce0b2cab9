//! Finds the alarm rules that stop covering a twin because its tags change or it is deleted, for the site's record.

use twin_core::history::Author;
use twin_core::numbers::Version;
use twin_core::twin::{HookedTurn, Twin};

use crate::definitions::{Definitions, Rule, Selection};
use crate::fields::TwinFields;
use crate::record::Note;

/// A twin's alarm rules before a command.
pub(super) struct RulesBefore {
    tags_version: Option<Version>,
    /// Each rule's index, and whether its condition could be evaluated (was not unknown).
    rules: Vec<(usize, bool)>,
}

fn is_known(rule: &Rule, twin: &Twin) -> bool {
    rule.holds(TwinFields::Live(twin), || 0).is_some()
}

impl RulesBefore {
    /// Collects the twin's alarm rules. A rule without `where` counts only if it is `required`, if the twin has the
    /// values that the rule reads, or if the twin has a sensor fault. This excludes unrelated devices such as shelf
    /// labels.
    pub(super) fn of(definitions: &Definitions, selection: &Selection, twin: &Twin) -> Self {
        let has_fault = twin.availability().is_some_and(|stored| !stored.declared.unknown.is_empty());
        let judging = selection.rules.iter().filter_map(|at| {
            let rule = Some(&definitions.rules[*at]).filter(|rule| rule.has_alarm())?;
            let is_known = is_known(rule, twin);
            (is_known || has_fault || rule.selector.is_some() || rule.required == Some(true)).then_some((*at, is_known))
        });
        Self { tags_version: twin.tags_version(), rules: judging.collect() }
    }

    /// The record's note about the rules that no longer cover the twin after the command, if any.
    pub(super) fn removal(&self, definitions: &Definitions, hooked: &HookedTurn<'_>, author: &Author) -> Option<Note> {
        let twin = Some(hooked.twin()).filter(|twin| twin.tags_version() != self.tags_version)?;
        let lost = self.rules.iter().filter_map(|(at, was_known)| {
            let rule = &definitions.rules[*at];
            let is_kept = twin.exists() && rule.selects(TwinFields::Live(twin)) && (!was_known || is_known(rule, twin));
            (!is_kept).then_some(rule.name.as_str())
        });
        let lost = Some(lost.collect::<Vec<_>>()).filter(|lost| !lost.is_empty())?;
        let cause = if twin.exists() { "a change of tags" } else { "a deletion, replacement or move" };
        let text = format!("{cause} took the device out of rule {}", lost.join(", "));
        Some(Note::of_write(author, hooked.now(), &text))
    }
}
