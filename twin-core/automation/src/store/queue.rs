//! A twin's edits on the box, and the `desired` that its device sees.
//!
//! **Invariant:** an edit is shown to the device and sent to the cell only once it is saved, and the next edit is sent
//! only once the verdict on the previous edit is saved. An edit stays in the overlay until the box's copy of `desired`
//! reaches the verdict's version. So a device never falls back to an older value in between, even after a crash.
//!
//! Edits are queued in the agent's file, not in the outbox. This way an edit, its rule's phase and the box's copy of
//! the twin share one row, the outbox keeps its format, and a full outbox blocks no edit. With only one edit in flight,
//! the twin's edit mark in the cell needs just the last edit's id and outcome.

use serde::{Deserialize, Serialize};
use twin_core::numbers::Version;
use twin_core::path::Path;
use twin_core::value::Value;

use super::{BehaviourTurn, Edit, EditId, Firing, Verdict};
use crate::limits::{HELD_ANSWERS_MAX, SETTLED_EDITS_KEPT};

/// How much of a queued edit is on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Saved {
    #[default]
    Nothing,
    Edit,
    Verdict,
}

/// An edit in a box's queue, with its verdict and save state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QueuedEdit {
    /// The edit.
    pub edit: Edit,
    /// The idempotency key of the request that made the edit.
    pub key: Option<String>,
    /// The cell's answer.
    pub verdict: Option<Verdict>,
    /// The edit is a firing whose values the box refuses, so the device does not see them. The edit is still sent, so
    /// that the cell opens or clears the rule's alarm.
    is_hidden: bool,
    #[serde(skip)]
    saving: Saved,
    #[serde(skip)]
    saved: Saved,
}

/// A device's answer to a revision of `desired`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeviceAnswer {
    /// The device has applied the revision.
    Applied,
    /// The device rejects a property, for a reason.
    Rejected(Path, String),
}

/// The edits of one twin.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EditQueue {
    /// The queued edits, oldest first.
    edits: Vec<QueuedEdit>,
    /// The latest non-automatic edits that have been settled and removed from the queue.
    settled: Vec<QueuedEdit>,
    /// The committed `desired`, overlaid with the saved edits; `None` if there are no such edits.
    shown: Option<Value>,
    version: u64,
    revision: u64,
    /// The revision at which the overlay was last recomputed or removed. Since then, revisions have increased in step
    /// with versions of the committed `desired`.
    plain_from: u64,
    /// The device's answers to the current revision, held back until that revision corresponds to a committed version.
    held: Vec<DeviceAnswer>,
}

impl EditQueue {
    /// The revision of the `desired` that the device sees. Equal to the version of `desired` until the first edit.
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// The version of the committed `desired`.
    pub(super) const fn version(&self) -> Version {
        Version::new(self.version)
    }

    /// The desired properties that the device sees; `None` if it sees the committed `desired` without an overlay.
    pub const fn shown(&self) -> Option<&Value> {
        self.shown.as_ref()
    }

    /// The latest settled edits, and then the queued ones.
    pub fn all(&self) -> impl Iterator<Item = &QueuedEdit> {
        self.settled.iter().chain(&self.edits)
    }

    /// The number of edits without a verdict.
    pub fn pending(&self) -> usize {
        self.edits.iter().filter(|queued| queued.verdict.is_none()).count()
    }

    /// The edit to send next, once that edit and all earlier verdicts are saved.
    pub fn next(&self) -> Option<&Edit> {
        let first = self.edits.iter().find(|queued| queued.saved != Saved::Verdict)?;
        (first.saved == Saved::Edit && first.verdict.is_none()).then_some(&first.edit)
    }

    /// Records the cell's verdict.
    pub fn judge(&mut self, id: EditId, verdict: Verdict) {
        if let Some(queued) = self.edits.iter_mut().find(|queued| queued.edit.id == id) {
            queued.verdict.get_or_insert(verdict);
        }
    }

    /// Clears `is_live` on all queued edits, because the box has been disconnected since it made them.
    pub fn went_offline(&mut self) {
        for queued in &mut self.edits {
            queued.edit.is_live = false;
        }
    }

    /// Call this when the queue is serialized for a write. Writes must not overlap.
    pub fn begin_save(&mut self) {
        for queued in &mut self.edits {
            queued.saving = if queued.verdict.is_some() { Saved::Verdict } else { Saved::Edit };
        }
    }

    /// Call this when the write that `begin_save` announced is durable. Returns whether the write saved a new edit or
    /// verdict, in which case the caller must call [`Self::refresh`].
    pub fn end_save(&mut self) -> bool {
        let has_new_save = self.edits.iter().any(|queued| queued.saved != queued.saving);
        for queued in &mut self.edits {
            queued.saved = queued.saving;
        }
        has_new_save
    }

    /// Updates the `desired` that the device sees, after each change of the committed `desired` and each save. Returns
    /// whether the revision increased.
    ///
    /// `is_withheld` is true if the box no longer serves the device, so that the box's copy of `desired` will never
    /// reach a verdict's version.
    pub fn refresh(&mut self, committed: impl FnOnce() -> Value, version: u64, is_withheld: bool) -> bool {
        let advance = version.abs_diff(std::mem::replace(&mut self.version, version));
        let is_over = |queued: &&QueuedEdit| {
            queued.saved == Saved::Verdict
                && queued.verdict.as_ref().is_some_and(|verdict| is_withheld || verdict.version.get() <= version)
        };
        let over = self.edits.iter().take_while(is_over).count();
        self.settled.extend(self.edits.drain(..over).filter(|queued| !queued.edit.is_automatic()));
        self.settled.drain(..self.settled.len().saturating_sub(SETTLED_EDITS_KEPT));

        let saved = self.edits.iter().take_while(|queued| queued.saved != Saved::Nothing).count();
        let before = self.shown.take();
        if before.is_none() && saved == 0 {
            self.revision += advance;
            return advance > 0;
        }
        let committed = committed();
        self.shown = (saved > 0).then(|| overlay(&committed, &self.edits[..saved]));
        let has_changed = before.is_none() && advance > 0
            || before.as_ref().unwrap_or(&committed) != self.shown.as_ref().unwrap_or(&committed);
        if has_changed {
            self.revision += 1;
            self.held.clear();
        }
        self.plain_from = self.revision;
        has_changed
    }

    /// Handles a device's answer to a revision, and returns the version with which to forward it. Returns `None` if the
    /// answer is held back or outdated.
    ///
    /// An answer is held back while edits are shown, because acknowledging the committed version would also mark the
    /// values that they hide as applied.
    pub fn answer(&mut self, revision: u64, answer: &DeviceAnswer) -> Option<Version> {
        if !(self.plain_from..=self.revision).contains(&revision) {
            return None;
        }
        if self.shown.is_none() {
            return self.version.checked_sub(self.revision - revision).map(Version::new);
        }
        if self.held.len() < HELD_ANSWERS_MAX && !self.held.contains(answer) {
            self.held.push(answer.clone());
        }
        None
    }

    /// Takes the answers that were held back, once the device sees the committed `desired` without an overlay. Call
    /// this after each [`Self::refresh`].
    pub fn release_answers(&mut self) -> Vec<(DeviceAnswer, Version)> {
        let held = if self.shown.is_none() { std::mem::take(&mut self.held) } else { Vec::new() };
        held.into_iter().map(|answer| (answer, Version::new(self.version))).collect()
    }

    /// Returns `committed` overlaid with all queued edits, saved or not. The next edit is based on this value.
    pub(super) fn latest(&self, committed: &Value) -> Value {
        overlay(committed, &self.edits)
    }

    pub(super) fn push(&mut self, edit: Edit, key: Option<String>, is_hidden: bool) {
        let saving = Saved::Nothing;
        let saved = Saved::Nothing;
        self.edits.push(QueuedEdit { edit, key, verdict: None, is_hidden, saving, saved });
    }

    pub(super) fn has_pending_firing(&self) -> bool {
        self.edits.iter().any(|queued| queued.verdict.is_none() && queued.edit.firing().is_some())
    }

    /// The number of queued behaviour turns that have no verdict yet and do more than change `desired`.
    pub(super) fn turns_with_effects(&self) -> usize {
        let pending = self.edits.iter().filter(|queued| queued.verdict.is_none());
        pending.filter(|queued| queued.edit.turn().is_some_and(BehaviourTurn::has_effects)).count()
    }

    /// Tries to shrink the queue to fewer than `limit` edits, and returns whether it is below the limit. First drops
    /// the oldest turns whose values a later turn replaces, then the oldest pairs of firings that undo each other.
    pub(super) fn make_room(&mut self, limit: usize) -> bool {
        while self.edits.len() >= limit {
            // Skip the first edit without a verdict, since it may already have been sent.
            let unsent = self.edits.iter().take_while(|queued| queued.verdict.is_some()).count() + 1;
            if let Some((first, (second, joined))) =
                (unsent..self.edits.len()).find_map(|at| Some((at, self.superseding(at)?)))
            {
                self.edits[second].edit = joined;
                self.edits.remove(first);
                continue;
            }
            let Some((first, second)) = (unsent..self.edits.len()).find_map(|at| Some((at, self.undoing(at)?))) else {
                return false;
            };
            self.edits.remove(second);
            self.edits.remove(first);
        }
        true
    }

    /// Finds the saved turn that replaces all values of the turn at index `at`. Returns its index, and one edit that
    /// combines both turns.
    fn superseding(&self, at: usize) -> Option<(usize, Edit)> {
        let first = &self.edits[at].edit;
        let revision = first.turn().filter(|turn| !turn.has_effects())?.revision;
        let is_own = |path: &Path| first.changes.iter().any(|own| own.path.covers(path) || path.covers(&own.path));
        let is_related = |other: &Edit| {
            other.changes.iter().any(|change| is_own(&change.path))
                || other.guards.iter().any(|(guard, _)| is_own(guard))
        };
        let next = (at + 1..self.edits.len()).find(|next| is_related(&self.edits[*next].edit))?;
        let QueuedEdit { edit: second, saved, .. } = &self.edits[next];
        if *saved == Saved::Nothing || second.turn()?.revision != revision || second.guards != first.guards {
            return None;
        }
        let mut joined = second.clone();
        for own in &first.changes {
            joined.changes.iter_mut().find(|change| change.path == own.path)?.from.clone_from(&own.from);
        }
        joined.check_shape().is_ok().then_some((next, joined))
    }

    /// Finds the firing that undoes the firing at index `at`, unless an edit in between depends on the earlier firing.
    fn undoing(&self, at: usize) -> Option<usize> {
        let first = &self.edits[at].edit;
        let Firing { name, is_active, .. } = first.firing()?;
        let is_related = |other: &Edit| {
            other.firing().is_some_and(|firing| firing.name == *name)
                || other.changes.iter().any(|change| first.changes.iter().any(|own| own.path == change.path))
        };
        let next = (at + 1..self.edits.len()).find(|next| is_related(&self.edits[*next].edit))?;
        let second = &self.edits[next].edit;
        second.firing().filter(|firing| firing.name == *name && firing.is_active != *is_active)?;
        let is_undone = first.changes.len() == second.changes.len()
            && first.changes.iter().zip(&second.changes).all(|(one, two)| one.path == two.path && one.from == two.to);
        let is_idle = self.edits[at].is_hidden && second.changes.is_empty();
        (is_undone || is_idle).then_some(next)
    }
}

/// Applies edits to a copy of `committed`. Skips edits that the cell will overrule because they conflict or because a
/// guard has changed, as when a shelf label has been reassigned to another product.
fn overlay(committed: &Value, edits: &[QueuedEdit]) -> Value {
    let mut desired = committed.clone();
    for QueuedEdit { edit, is_hidden, .. } in edits {
        let is_reassigned = edit.guards.iter().any(|(guard, _)| edit.is_guard_changed(guard, &desired));
        if !is_hidden && !is_reassigned && edit.conflict(&desired).is_none() {
            edit.apply(&mut desired);
        }
    }
    desired
}
