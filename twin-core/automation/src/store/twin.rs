//! A box's state for one twin, and the edits of people and programs.

use serde::{Deserialize, Serialize};
use twin_core::merge::ops_of_patch;
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::value::Value;

use super::rules::{Evaluation, RuleRun};
use super::{
    Assignment, BehaviourRun, Edit, EditAuthor, EditId, EditQueue, Overruling, PropertyEdit, StoreSite, lookup,
};
use crate::limits::PEOPLES_EDITS_MAX;

/// A twin's edits and rules on the box. Saved as a whole, so a firing and its rule's phase are durable together.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoreTwin {
    /// The edits.
    pub queue: EditQueue,
    pub(super) assignment: Option<Assignment>,
    /// The assigned rules, ordered by name.
    pub(super) rules: Vec<RuleRun>,
    pub(super) behaviour: Option<Box<BehaviourRun>>,
    #[serde(skip_serializing_if = "Evaluation::is_empty")]
    pub(super) evaluation: Evaluation,
}

impl StoreTwin {
    /// Resumes after loading. [`EditQueue::refresh`] must follow.
    pub fn resume(&mut self) {
        self.queue.went_offline();
        self.queue.begin_save();
        self.queue.end_save();
        self.resume_rules();
    }

    /// The revisions of the definitions that select the twin.
    pub fn assigned(&self) -> impl Iterator<Item = u64> {
        self.assignment.iter().flat_map(|assignment| &assignment.definitions).map(|(revision, _)| *revision)
    }

    /// Has the cell reported which definitions select the twin?
    pub const fn has_assignment(&self) -> bool {
        self.assignment.is_some()
    }

    /// Stores the cell's assignment, and reconciles the rules and the behaviour with it. `assignment` is `None` if the
    /// box no longer serves the device, or the site uses no edits. Returns whether a save is due.
    pub fn assign(&mut self, site: &StoreSite, assignment: Option<Assignment>) -> bool {
        let has_changed = self.assignment != assignment;
        self.assignment = assignment;
        self.follow_assignment(site);
        self.follow_assigned_behaviour(site);
        has_changed
    }

    /// Queues a merge patch of `desired` as an edit. If the author has used the idempotency key before, returns the
    /// earlier edit's id, or refuses the edit if its values differ.
    ///
    /// If `revision` is set, the edit is refused unless that revision is still current.
    pub fn edit(
        &mut self,
        site: &StoreSite,
        committed: &Value,
        (author, key): (EditAuthor, Option<String>),
        patch: Value,
        revision: Option<u64>,
    ) -> Result<EditId, Overruling> {
        let before = self.queue.latest(committed);
        let changes = changes_of(patch, &before)?;
        if changes.is_empty() {
            return Err(Overruling::new(
                "invalid",
                "an edit is a JSON object that sets or removes at least one property",
            ));
        }

        if let Some(known) = self.queue.all().find(|old| key.is_some() && old.key == key && old.edit.author == author) {
            let values = |changes: &[PropertyEdit]| -> Vec<(Path, Value)> {
                changes.iter().map(|change| (change.path.clone(), change.to.clone())).collect()
            };
            let reused = || Overruling::new("key-reused", "the idempotency key was used for another edit");
            return (values(&known.edit.changes) == values(&changes)).then_some(known.edit.id).ok_or_else(reused);
        }

        let current = self.queue.revision();
        if revision.is_some_and(|seen| seen != current || before != *self.queue.shown().unwrap_or(committed)) {
            return Err(Overruling::new("precondition-failed", "the twin has changed; read it again"));
        }

        let guard = |path: &Path| (path.clone(), lookup(&before, path).cloned().unwrap_or_default());
        let mut edit = Edit {
            id: site.next_id(),
            author,
            changes,
            guards: site.policy().guards.iter().map(guard).collect(),
            tags_version: self.assignment.as_ref().map_or_default(|assignment| assignment.tags_version),
            is_live: site.is_connected,
            desired_version: self.queue.version(),
        };
        self.check(site, &edit, &before)?;
        edit.guard_others(site.policy(), &before);

        if !self.queue.make_room(PEOPLES_EDITS_MAX) {
            return Err(Overruling::new(
                "busy",
                format_args!(
                    "{PEOPLES_EDITS_MAX} edits of this twin are pending, which is the limit; retry when the box (store computer) is online"
                ),
            ));
        }
        let id = edit.id;
        self.queue.push(edit, key, false);
        Ok(id)
    }

    /// Runs all checks that the box can make, before a device sees the values.
    pub(super) fn check(&self, site: &StoreSite, edit: &Edit, before: &Value) -> Result<(), Overruling> {
        edit.check_shape()?;
        edit.check_policy(site.policy())?;
        if self.assignment.is_none() {
            return Err(Overruling::new(
                "not-synced",
                "this box (store computer) has not received the twin's validation filters from the cluster yet; retry when it is online",
            ));
        }
        let mut after = before.clone();
        edit.apply(&mut after);
        self.assigned()
            .filter_map(|revision| site.catalog.filter(revision))
            .try_for_each(|filter| filter.check_desired(before, &after))
            .map_err(|refusal| Overruling::new("filter", refusal))
    }
}

pub(super) fn changes_of(patch: Value, desired: &Value) -> Result<Vec<PropertyEdit>, Overruling> {
    let mut changes = Vec::new();
    for op in ops_of_patch(patch) {
        let (path, to) = match op {
            Op::Set { value: Value::Object(_), .. } | Op::Replace { .. } => continue,
            Op::Set { path, value } => (path, value),
            Op::Remove { path } => (path, Value::Null),
        };
        let Some(from) = lookup(desired, &path).cloned() else {
            return Err(Overruling::new(
                "wrong-type",
                format_args!("cannot set {path}, because one of its parent properties is not an object"),
            ));
        };
        changes.push(PropertyEdit { path, from, to });
    }
    Ok(changes)
}
