//! The local copies of the twins that this box serves.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;
use twin_automation::store::{StoreSite, StoreTwin};
use twin_gateway::{ReportOrigin, TwinId, Version, WallTime};
pub(crate) use twin_mapping::{Object, ReportPatch, is_same, lookup, merge};

use crate::faults::Faults;
use crate::limits::REPORTED_BYTES_MAX;
use crate::pending_edits::PendingEdits;
use crate::settled::Settled;
use crate::tracking::Tracking;
use crate::vouching::Vouching;

/// The values of a topic's placeholders.
pub(crate) type Placeholders = BTreeMap<String, String>;

/// The local copy of a twin.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts about a twin")]
pub(crate) struct LocalTwin {
    /// The version of `desired`, or 0 if the node has not sent it yet.
    pub(crate) version: u64,
    pub(crate) desired: Object,
    /// Whether the node has given the device to another gateway, or does not know it. `desired` may then be outdated,
    /// and is not passed to drivers or programs.
    pub(crate) is_withheld: bool,
    /// The lowest valid version of `desired`; lower versions belong to a deleted twin. Set to [`Self::DELETED`] from a
    /// deletion until the twin is created again.
    pub(crate) valid_from: u64,
    /// Whether a program or a map has explicitly named the device. Such a device is kept regardless of how many devices
    /// the node refuses.
    #[serde(default = "requested_before_upgrade")]
    pub(crate) is_requested: bool,
    /// Whether the device was removed from the maps. Such a device is not served until a driver or a program sends a
    /// report or a declaration for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unmapped: bool,
    /// A cache of the values reported through this box.
    pub(crate) reported: Object,
    /// For each MQTT topic pattern, the placeholder values in the device's messages.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) topics: BTreeMap<String, Placeholders>,
    /// Whether a rule or a series in the cluster reads the device's values. If so, a full outbox merges the device's
    /// reports last.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_monitored: bool,
    /// The MQTT driver's state for the device; `None` unless an MQTT map covers the device.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) mqtt: Option<Box<crate::mqtt::Device>>,
    /// The twin's edits and store rules.
    pub(crate) store: StoreTwin,
    /// The desired values that the device has already accepted or rejected, and that drivers therefore need not write.
    #[serde(default = "Settled::upgraded")]
    pub(crate) settled: Settled,
    /// The cause and the reason, while the device is declared offline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) offline: Option<(String, String)>,
    /// The lease, while the device is declared polled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lease: Option<Duration>,
    /// The offline cause that is declared for the device if its lease expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lapse_cause: Option<Box<str>>,
    /// The external driver that polls the device.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) driver: Option<Box<str>>,
    /// The device's sensor faults. Boxed, as most devices have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) faults: Option<Box<Faults>>,
    /// Tracks the age of the device's values. Created on demand, for example at the first timestamped reading or when
    /// the device has monitored values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tracking: Option<Box<Tracking>>,
    /// When the latest live reading arrived, by the cluster's clock; zero if none has.
    pub(crate) live_at: WallTime,
    /// The arrival time of the first reading with an old timestamp, as long as no live reading has arrived. A reading
    /// dated after this time is not a replay: its source's clock is merely behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) first_old_at: Option<WallTime>,
    /// The twin that the device now reports to, after its bridge has renamed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) renamed_to: Option<TwinId>,
    #[serde(skip)]
    pub(crate) vouching: Vouching,
    /// Whether the box knows which values are monitored, so that it need not query the cell.
    #[serde(skip)]
    pub(crate) is_monitoring_known: bool,
    /// Whether no store rule was active when the current sequence of possibly stale readings (see `doubts`) began.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_doubtful_start: bool,
    /// When possibly stale readings first began to call for the deactivation of a store rule. Used to delay the
    /// deactivation for `Redated` readings.
    #[serde(skip)]
    pub(crate) recovering_since: Option<WallTime>,
    /// `desired` with the local edits applied; `None` if there are no edits.
    #[serde(skip)]
    shown: Option<Object>,
    /// Whether the assignment in `store` (the definitions that select this twin) is current, and need not be fetched.
    #[serde(skip)]
    pub(crate) is_assigned: bool,
    /// Whether the device has reported since the agent started.
    #[serde(skip)]
    pub(crate) is_heard: bool,
    /// Members of `reported` whose age is unknown, in whole or in part.
    #[serde(skip)]
    stale_members: BTreeSet<String>,
}

/// The default of `is_requested` for a stored twin that does not record why it is served.
const fn requested_before_upgrade() -> bool {
    true
}

impl LocalTwin {
    /// The value of `valid_from` while the site has no twin with this id.
    pub(crate) const DELETED: u64 = u64::MAX;

    /// Returns whether the twin was deleted or moved to another site, and not created again.
    pub(crate) fn is_deleted(&self) -> bool {
        self.valid_from == Self::DELETED
    }

    /// Returns whether `desired` belongs to a twin that was deleted.
    pub(crate) fn is_obsolete(&self) -> bool {
        self.version < self.valid_from
    }

    /// The desired properties with the edits on top, if the device should follow them.
    pub(crate) fn current_desired(&self) -> Option<&Object> {
        (self.version > 0 && !self.is_withheld && !self.is_obsolete())
            .then_some(self.shown.as_ref().unwrap_or(&self.desired))
    }

    /// Restores the in-memory state of a twin that was read from the file.
    pub(crate) fn resume(&mut self, has_drivers: bool) {
        self.store.resume();
        self.mark_reported_stale();
        self.vouching.has_old_values = !self.reported.is_empty();
        let is_settled = has_drivers && self.store.queue.pending() == 0;
        self.settled
            .resume(self.desired.iter().filter(|(property, _)| is_settled && self.reported.contains_key(*property)));
    }

    /// Marks all cached reported values as stale, which hides them from new rules until the device reports them again.
    pub(crate) fn mark_reported_stale(&mut self) {
        self.stale_members = self.reported.keys().cloned().collect();
    }

    /// The members of `reported` that new rules may read.
    pub(crate) fn live_reported(&self) -> Object {
        let live = self.reported.iter().filter(|(key, _)| !self.stale_members.contains(*key));
        live.map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    /// Returns whether a current report could be stale: its source's clock was set back, or it has an old timestamp and
    /// no newer timestamp is known for the device.
    pub(crate) fn doubts(&self, patch: &ReportPatch) -> bool {
        let is_old = |at| self.live_at == WallTime::default() && self.first_old_at.is_none_or(|first| at < first);
        patch.origin == ReportOrigin::Redated || patch.measured_at.is_some_and(is_old)
    }

    /// The revision of the value that [`Self::current_desired`] returns.
    pub(crate) fn revision(&self) -> u64 {
        self.store.queue.revision()
    }

    /// Updates the derived state after a change of `desired` or of the saved edits. Returns whether the revision
    /// increased.
    pub(crate) fn refresh(&mut self) -> bool {
        let desired = &self.desired;
        let has_changed = self.store.queue.refresh(|| twin_value(desired), self.version, self.is_withheld);
        self.shown = self.store.queue.shown().and_then(|shown| match serde_json::to_value(shown) {
            Ok(Value::Object(shown)) => Some(shown),
            _ => None,
        });
        self.store.desired_changed();
        self.settled.follow(self.shown.as_ref().unwrap_or(&self.desired));
        has_changed
    }
}

/// All served twins, and which of them differ from the file.
#[derive(Debug, Default)]
pub(crate) struct LocalTwins {
    /// The twins by id. Boxed, because up to half of a hash table's slots are empty.
    pub(crate) by_id: HashMap<TwinId, Box<LocalTwin>>,
    /// Twins that must be written to the file, or deleted from it, by the next save.
    pub(crate) unsaved: HashSet<TwinId>,
    /// Twins whose changed `reported` is written by the next periodic save.
    pub(crate) unsaved_reports: HashSet<TwinId>,
    /// The counts of pending edits.
    ///
    /// **Invariant:** the counts are current for all twins except those in `unsaved`.
    pub(crate) pending: PendingEdits,
    /// Unknown devices for which only notices or retained messages have arrived. The flag says whether the cell has
    /// been queried for the device's twin.
    pub(crate) awaited: HashMap<TwinId, bool>,
    /// The site's settings and definitions, which are saved in the same commit as the twins that refer to them.
    pub(crate) site: StoreSite,
    pub(crate) is_site_unsaved: bool,
    /// Whether the node has revoked the box's key, and no session has opened since. Saved with `site`.
    pub(crate) is_revoked: bool,
}

impl LocalTwins {
    /// Returns the local twin with this id, creating it if necessary.
    pub(crate) fn served(&mut self, id: &TwinId) -> &mut LocalTwin {
        self.by_id.entry(id.clone()).or_insert_with(|| {
            self.unsaved.insert(id.clone());
            Box::default()
        })
    }

    /// Returns the ids, versions and `desired` of the twins whose local copies are valid, without the local edits.
    pub(crate) fn stored_desired(&self) -> Vec<(TwinId, Version, twin_gateway::Value)> {
        let valid = self.by_id.iter().filter(|(_, twin)| twin.current_desired().is_some() && !twin.is_unmapped);
        valid.map(|(id, twin)| (id.clone(), Version::new(twin.version), twin_value(&twin.desired))).collect()
    }

    /// The number of edits without a verdict.
    pub(crate) fn pending_edits(&mut self) -> usize {
        for id in &self.unsaved {
            self.pending.count(id, self.by_id.get(id).map_or(0, |twin| twin.store.queue.pending()));
        }
        self.pending.total()
    }

    /// Returns the twins that differ from the file. With `with_reports`, includes twins in which only `reported` has
    /// changed.
    pub(crate) fn to_save(&self, with_reports: bool) -> Vec<TwinId> {
        if with_reports {
            self.unsaved.union(&self.unsaved_reports).cloned().collect()
        } else {
            self.unsaved.iter().cloned().collect()
        }
    }

    /// Marks twins as saved, and returns them. If the site's settings have changed, all unsaved twins are included.
    pub(crate) fn begin_save(&mut self, ids: Vec<TwinId>) -> HashSet<TwinId> {
        let mut ids = HashSet::from_iter(ids);
        if self.is_site_unsaved {
            ids.extend(self.unsaved.iter().cloned());
        }
        for id in &ids {
            self.unsaved.remove(id);
            self.unsaved_reports.remove(id);
            self.pending.count(id, self.by_id.get(id).map_or(0, |twin| twin.store.queue.pending()));
        }
        ids
    }

    /// Records that a device has accepted or rejected a desired value.
    pub(crate) fn settle(&mut self, id: &TwinId, property: &str, value: &Value) {
        if let Some(twin) = self.by_id.get_mut(id).filter(|twin| !twin.settled.has(property, value)) {
            twin.settled.insert(property, value);
            self.unsaved.insert(id.clone());
        }
    }

    /// Unsettles a device's desired values, because the device may have been reset. They are compared with its next
    /// fresh values.
    pub(crate) fn unsettle(&mut self, id: &TwinId) {
        if self.by_id.get_mut(id).is_some_and(|twin| twin.settled.clear()) {
            self.unsaved.insert(id.clone());
        }
    }

    /// Merges a report into the cache.
    pub(crate) fn note_report(&mut self, id: &TwinId, patch: ReportPatch) {
        let twin = self.served(id);
        if patch.origin == ReportOrigin::History {
            return;
        }

        let is_stale = patch.origin == ReportOrigin::Retained || twin.doubts(&patch);
        twin.vouching.has_old_values |= patch.origin == ReportOrigin::Retained;
        twin.is_heard |= patch.is_current();
        if patch.is_current() {
            twin.renamed_to = None;
        }

        if patch.is_current() && (twin.faults.is_some() || !patch.unknown.is_empty()) {
            let faults = twin.faults.get_or_insert_default();
            let now = Instant::now();
            faults.valid(&patch.values, now);
            if patch.origin == ReportOrigin::Device {
                faults.clock_is_valid();
            }
            for (path, reason) in &patch.unknown {
                if patch.expired.contains(path) {
                    faults.expired(path, reason);
                } else {
                    faults.invalid(path, reason, lookup(&twin.reported, path).is_some(), now);
                }
            }
        }

        for (key, value) in &patch.values {
            if is_stale && !value.is_null() {
                twin.stale_members.insert(key.clone());
            } else if twin.stale_members.contains(key) && twin.reported.get(key).is_none_or(|old| replaces(value, old))
            {
                twin.stale_members.remove(key);
            }
        }

        // Bound the cache here, since the node's refusal of an oversized section arrives only later.
        let has_grown = merge(&mut twin.reported, patch.values);
        twin.is_monitoring_known &= !has_grown;
        if has_grown && serde_json::to_vec(&twin.reported).is_ok_and(|json| json.len() > REPORTED_BYTES_MAX) {
            twin.reported.clear();
            twin.stale_members.clear();
        }
        if twin.stale_members.is_empty() {
            // Free the root node, which a B-tree keeps after its last member is removed.
            twin.stale_members = BTreeSet::new();
            twin.vouching.has_old_values = false;
        }

        if !self.unsaved_reports.contains(id) {
            self.unsaved_reports.insert(id.clone());
        }
    }
}

/// Converts a JSON object to a twin value. The object must already have passed the document rules.
pub(crate) fn twin_value(object: &Object) -> twin_gateway::Value {
    twin_gateway::Value::deserialize(object).unwrap_or_default()
}

/// Returns whether a merge patch overwrites every part of the old value.
fn replaces(patch: &Value, old: &Value) -> bool {
    let (Value::Object(patch), Value::Object(old)) = (patch, old) else { return true };
    old.iter().all(|(key, old)| patch.get(key).is_some_and(|patch| replaces(patch, old)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_rules_read_no_value_of_unknown_age() {
        let (mut twins, id) = (LocalTwins::default(), TwinId::new("fridge-3").unwrap());
        let object = |json: &str| serde_json::from_str::<Object>(json).unwrap();
        twins.served(&id).reported =
            object(r#"{"old": 1, "repeated": 1, "partly": {"a": 1, "b": 1}, "whole": {"a": 1}}"#);
        twins.served(&id).mark_reported_stale();
        twins.note_report(
            &id,
            ReportPatch { origin: ReportOrigin::Retained, ..ReportPatch::live(object(r#"{"retained": 1}"#)) },
        );
        twins.note_report(
            &id,
            ReportPatch::live(object(r#"{"new": 2, "repeated": 1, "partly": {"a": 2}, "whole": {"a": 2}}"#)),
        );
        assert_eq!(twins.by_id[&id].live_reported(), object(r#"{"new": 2, "repeated": 1, "whole": {"a": 2}}"#));
    }

    #[test]
    fn a_save_takes_only_its_twins_unless_the_sites_terms_have_changed() {
        let mut twins = LocalTwins::default();
        let [a, b, c] = ["a", "b", "c"].map(|id| TwinId::new(id).unwrap());
        for id in [&a, &b, &c] {
            twins.note_report(id, ReportPatch::default());
        }
        assert_eq!(twins.begin_save(vec![a.clone()]), HashSet::from([a.clone()]));
        assert_eq!(twins.to_save(true).len(), 2);
        twins.note_report(&a, ReportPatch::default());
        twins.is_site_unsaved = true;
        assert_eq!(twins.begin_save(vec![b.clone()]), HashSet::from([b, c]));
        assert_eq!([twins.to_save(false), twins.to_save(true)], [vec![], vec![a]]);
    }

    #[test]
    fn retained_values_fill_reported_without_counting_as_heard() {
        let (mut twins, id) = (LocalTwins::default(), TwinId::new("fridge-3").unwrap());
        let values = |key: &str| Object::from_iter([(key.to_owned(), Value::from(9))]);
        twins.note_report(
            &id,
            ReportPatch { origin: ReportOrigin::Retained, ..ReportPatch::live(values("temperature")) },
        );
        assert_eq!((twins.by_id[&id].reported.len(), twins.by_id[&id].is_heard), (1, false));
        twins.note_report(&id, ReportPatch::live(values("temperature")));
        assert!(twins.by_id[&id].is_heard);
    }

    #[test]
    fn a_source_whose_clock_is_behind_is_doubted_only_until_it_passes_its_first_arrival() {
        let dated = |ms| ReportPatch { measured_at: Some(WallTime::new(ms)), ..ReportPatch::live(<_>::default()) };
        let twin =
            LocalTwin { first_old_at: Some(WallTime::new(5000)), has_doubtful_start: true, ..LocalTwin::default() };
        let twin: LocalTwin = serde_json::from_value(serde_json::to_value(&twin).unwrap()).unwrap();
        assert_eq!(
            [twin.doubts(&dated(4999)), twin.doubts(&dated(5000)), twin.has_doubtful_start],
            [true, false, true]
        );
    }
}
