//! Matches the folder's device rows to twins, for new, moved, replaced and removed devices. No I/O.
//!
//! A move marks the old twin with `movedTo`, and creates the new twin with `was` and `isMoving`. Once the boxes have
//! their maps, the old twin is deleted and `isMoving` is removed. Within one site, the node's replace operation creates
//! the new twin. That twin inherits `movedTo`, so its `movedTo` equals its own id.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use twin_automation::InitialValues;
use twin_core::ids::{DefinitionName, TwinId};

use super::summary::Effect;
use super::survey::{Findings, Survey};
use super::twin::Twin;
use super::values::{Stage, Values};
use crate::cli::Discard;
use crate::commands::config::device_table::DeviceRow;
use crate::commands::config::steps::Action;

impl<'a> Survey<'a> {
    /// Completes the survey after all twins have been visited: compares the remaining rows and the deferred twins.
    pub(super) fn finish(mut self) -> Findings {
        self.find_boxes();
        let rows = &self.target.folder.devices;

        // Index the twins that no row lists: `moved` by the id that each twin had before its move, and `successors` by
        // the row of the device that each twin replaced.
        let mut moved = BTreeMap::new();
        let mut successors = BTreeMap::new();
        let mut short_names = BTreeSet::new();
        for twin in self.deferred.values().filter(|twin| !rows.contains_key(&twin.id)) {
            short_names.extend(twin.id.as_str().strip_prefix(&format!("{}-", twin.site)).map(str::to_owned));
            let applied = self.resumed(twin).applied;
            moved.extend(applied.was.map(|was| (was, twin.id.clone())));
            successors.extend(applied.row.map(|row| ((twin.site.clone(), row), twin.id.clone())));
        }

        for row in rows.values() {
            let is_compared = self.listed.get(&row.site).is_some_and(|listed| listed.contains_key(&row.id));
            if !is_compared && !self.target.archived.contains(row.site.as_str()) {
                self.follow_row(
                    row,
                    moved.get(&row.id),
                    successors.get(&(row.site.clone(), row.id.clone())),
                    &short_names,
                );
            }
        }

        let devices: Vec<Twin> = self.deferred.values().filter(|twin| !twin.is_box()).cloned().collect();
        for twin in &devices {
            self.follow_unlisted(twin);
        }
        self.compare_boxes();
        self.found
    }

    /// Returns the former ids of twins with unfinished moves, except ids that the survey already tracks. A twin may
    /// still exist under such an id, so the survey must be repeated to find it.
    pub(super) fn overlooked_former_ids(&self) -> Vec<TwinId> {
        let applied = self.deferred.values().map(|twin| self.resumed(twin).applied);
        let former = applied.filter(|applied| applied.is_moving.is_some()).filter_map(|applied| applied.was);
        let is_listed = |id: &TwinId| self.former_ids.contains(id) || self.target.folder.devices.contains_key(id);
        former.filter(|id| !is_listed(id) && !self.deferred.contains_key(id)).collect()
    }

    /// Returns the twin's values with the last-applied hashes filled in. If an earlier stage created the twin as a
    /// replacement, marks its move as in progress.
    fn resumed(&self, twin: &Twin) -> Values {
        let mut values = self.pinned(twin);
        if values.applied.moved_to.take().as_ref() == Some(&twin.id) {
            values.applied.row = Some(twin.id.clone());
            values.applied.was = twin.replaces();
            values.applied.is_moving = Some(true);
        }
        values
    }

    /// Finds the twin of a row, and plans its move if there is one. `moved` is a twin that was moved away from the
    /// row's id, if the folder has since reverted that move. `successor` is the twin with which a user manually
    /// replaced the row's device.
    fn follow_row(
        &mut self,
        row: &'a DeviceRow,
        moved: Option<&TwinId>,
        successor: Option<&TwinId>,
        short_names: &BTreeSet<String>,
    ) {
        let mut twin = self.deferred.remove(&row.id).unwrap_or_else(|| Twin::absent(row.id.clone(), row.site.clone()));
        if twin.site != row.site {
            let why = format!(
                "twin {} is in site {}: list it there under a new name, with its id in `was`",
                twin.id, twin.site
            );
            return self.found.problems.push((row.place.clone(), why));
        }

        if let Some(successor) =
            successor.filter(|_| twin.values.applied.row.is_none()).and_then(|id| self.deferred.remove(id))
        {
            self.found.summary.name(
                Effect::Warning,
                &successor.id,
                format!("it has replaced {}: update {}", row.id, row.place),
            );
            // A gateway may have recreated the old device's twin. If that twin exists, put it back among the deferred
            // twins, to be handled as unlisted.
            self.deferred.extend(twin.etag.is_some().then(|| (row.id.clone(), twin.clone())));
            twin = successor;
        }

        let mut start = self.resumed(&twin);
        let named = row.was.as_ref().filter(|_| row.was != start.applied.was);
        let sources = named.into_iter().chain(moved.filter(|_| start.applied.row.is_none()));
        let old = sources.into_iter().find_map(|id| self.deferred.remove(id));
        if let Some(old) = &old {
            start = self.begin_move(old, &twin);
        } else if start.applied.is_moving.is_some() {
            self.end_move(&twin, &start);
        } else if let Some(was) = named {
            let why = format!("there is no twin {was}; `was` takes a whole id, SITE-DEVICE");
            if short_names.contains(was.as_str()) {
                self.found.problems.push((row.place.clone(), why));
            } else if start.applied.row.is_none() {
                self.found.summary.name(Effect::Warning, &twin.id, format!("it starts anew, because {why}"));
            }
            // Record `was`, so that a twin created later with that id is not taken for this device.
            start.applied.was = Some(was.clone());
        }

        let tags = self.compare(&twin, start, Some(row));
        if let Some(old) = &old {
            // Check here whether the device loses a rule by moving, because the node's preview covers only twins that
            // keep their ids.
            let rules = |twin: &Twin, tags| self.target.definitions.describe(&twin.id, &twin.site, tags).rules;
            let kept = rules(&twin, &tags);
            // A rule also counts as kept if another template's watch has the same condition.
            let is_of_watch =
                |name| self.target.definitions.rules.iter().any(|rule| rule.name == name && rule.is_of_watch());
            let is_kept = |(name, when): &(DefinitionName, String)| {
                kept.iter().any(|(other, same)| {
                    other == name || same == when && is_of_watch(name.clone()) && is_of_watch(other.clone())
                })
            };
            for (rule, _) in rules(old, &old.values.tags).into_iter().filter(|rule| !is_kept(rule)) {
                self.found.summary.name(Effect::LOSS, &old.id, format!("as {}, it would lose rule {rule}", twin.id));
            }
        }

        // For a move within one site, the replace operation overwrites the new twin, so drop that twin's planned
        // writes. The next survey converges the twin.
        if old.is_some_and(|old| old.site == twin.site) {
            self.found.writes.retain(|_, writes| {
                writes.pop_if(|write| write.id == twin.id);
                !writes.is_empty()
            });
        }
    }

    /// Plans the start of a move from `old` to `new`. Returns the new twin's initial values.
    fn begin_move(&mut self, old: &Twin, new: &Twin) -> Values {
        let mut values = self.resumed(old);
        values.applied.moved_to = Some(new.id.clone());
        if values != old.values {
            self.write(Stage::Tags, old, &old.values.patch_to(&values));
        }

        let text = if old.site == new.site {
            self.write(Stage::Replacements, old, &json!({"by": new.id}));
            format!("is replaced by {}", new.id)
        } else {
            values.tags.retain(|name, _| !["replaces", "replacesIncarnation"].contains(&&**name));
            format!("moves to {}, with its tags and converging desired values", new.id)
        };
        self.found.summary.name(Effect::UPDATE, &old.id, text);
        self.note_leaving(old);

        values.applied.moved_to = None;
        values.applied.was = Some(old.id.clone());
        values.applied.is_moving = Some(true);

        // A box in the destination site may have admitted the device already, so merge in the new twin's existing
        // values.
        let own = self.pinned(new);
        InitialValues::fill(&mut values.tags, &own.tags);
        InitialValues::fill(&mut values.desired, &own.desired);
        values.applied.tags = own.applied.tags.into_iter().chain(values.applied.tags).collect();
        values.applied.desired = own.applied.desired.into_iter().chain(values.applied.desired).collect();
        values
    }

    fn end_move(&mut self, new: &Twin, values: &Values) {
        let was = values.applied.was.as_ref().filter(|was| !self.target.folder.devices.contains_key(*was));
        if let Some(old) = was.and_then(|was| self.deferred.remove(was)) {
            return self.delete(&old, None, &format!("it is now {}", new.id));
        }
        self.leaving.extend(was.cloned());
        // An offline box may still recreate the replaced twin, so a replacement ends only when no box of the site is
        // offline.
        if new.replaces() != values.applied.was || self.offline_box(&new.site).is_none() {
            self.found.summary.name(Effect::UPDATE, &new.id, "its move ends".to_owned());
            self.write(Stage::MoveEnds, new, &json!({"tags": {twin_automation::APPLIED_TAG: {"isMoving": null}}}));
        }
    }

    fn follow_unlisted(&mut self, twin: &Twin) {
        if self.archives(twin) {
            return;
        }
        let mut start = self.resumed(twin);
        let was = start.applied.was.take();
        if start.applied.is_moving.take().is_some()
            && was.is_some_and(|was| self.target.folder.devices.contains_key(&was))
        {
            return self.delete(twin, None, "its unfinished move is reverted");
        } else if start.applied.row.is_some() && self.target.prunes {
            return self.delete(twin, Some(Discard::Devices), "no longer in the folder");
        } else if start.applied.row.is_some() {
            self.found.summary.count(
                Effect::Note,
                &twin.id,
                "no longer in the folder; --prune --discard devices deletes it",
            );
            start.applied.removed = Some(twin.id.clone());
        }
        self.compare(twin, start, None);
    }

    fn note_leaving(&mut self, twin: &Twin) {
        self.leaving.insert(twin.id.clone());
        self.found.planned_tags.insert(twin.id.clone(), "null".to_owned());
    }

    /// Plans a twin's deletion. The deletion is postponed while a box of the site is offline, since a box that still
    /// polls the device would recreate the twin.
    fn delete(&mut self, twin: &Twin, discards: Option<Discard>, why: &str) {
        self.note_leaving(twin);
        if self.archives(twin) {
            return;
        }
        if let Some(offline) = self.offline_box(&twin.site) {
            let text = format!("{why}, but stays while box {offline} is offline; apply again when that is back");
            self.found.summary.count(Effect::Note, &twin.id, &text);
        } else {
            self.found.summary.count(Effect::Step(Action::Delete, discards), &twin.id, why);
            self.write(Stage::Deletions, twin, &json!(null));
        }
    }
}
