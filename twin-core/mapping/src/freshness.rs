//! Tracks the newest timestamp of each of a device's properties, to detect late readings and expired values.
//!
//! A twin can detect neither, since it timestamps only changes. So the component that receives the messages keeps this
//! state: the agent, or the node for a template's `messages`.
//!
//! **Invariant:** a reading that is dated before the property's newest reading is never applied as current with its own
//! timestamp.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::provenance::ReportOrigin;
use twin_core::record;

use crate::expect::Within;
use crate::limits::{
    ARRIVAL_PRECISION_MS, CLOCK_SKEW, DEVICE_ENTRIES_MAX, LIST_ARRIVAL_MS, PLAUSIBLE_FROM, POINTER_BYTES_MAX,
    SET_BACK_MS, SET_BACK_READINGS,
};
use crate::patch::{Object, ReportPatch, insert, is_same, leaves, lookup};
use crate::value_map::Sample;

/// The key of the entry shared by all properties that have no entry of their own. It is not a valid JSON pointer, so it
/// cannot collide.
const OTHERS: &str = "*";

/// The arrival time of a reading, on two clocks.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    /// The time by the cluster's clock.
    pub wall: WallTime,
    /// The time, in milliseconds, on a clock that pauses whenever the device's messages cannot be received.
    pub listened_ms: u64,
}

/// Returns `measured_at` if it is plausible: it does not come from a clock that was never set, and is not too far ahead
/// of `now`.
pub fn plausible(measured_at: Option<WallTime>, now: WallTime) -> Option<WallTime> {
    measured_at.filter(|time| (PLAUSIBLE_FROM..=now.plus(CLOCK_SKEW)).contains(time))
}

record! {
    /// A sequence of consecutive late readings whose timestamps advance at the same rate as their arrival times.
    #[derive(Clone, Copy, Debug, PartialEq)]
    struct LateRun {
        first_arrival: WallTime,
        last_arrival: WallTime,
        last_measured: WallTime,
        count: u8,
    }
}

record! {
    #[derive(Clone, Debug, Default, PartialEq)]
    struct Property {
        /// The time of the newest reading, capped at its arrival time.
        newest: WallTime,
        /// The device's timestamp on the newest reading that had a timestamp. Used to detect duplicates. Later than
        /// `newest` if the device's clock runs ahead.
        measured_at: Option<WallTime>,
        /// The [`Arrival::listened_ms`] of the latest reading that was classified as current.
        heard_ms: u64,
        /// The device has sent the same value twice in a row, which shows that it also reports unchanged values.
        is_repeated: bool,
        is_expired: bool,
        late: Option<LateRun>,
        /// The value of `late` before the latest message. If a message holds a list of readings, each of them is
        /// compared with this `LateRun`.
        late_before: Option<LateRun>,
        /// A value without a usable timestamp has replaced the value measured at `measured_at`.
        is_superseded: bool = false,
    }
}

impl Property {
    /// Classifies and records a reading. `newest` is the newest time of this property, its ancestors and its
    /// descendants.
    fn take(
        &mut self,
        own: Option<WallTime>,
        states_time: bool,
        newest: WallTime,
        is_unchanged: bool,
        arrival: Arrival,
    ) -> ReportOrigin {
        let is_duplicate = own.is_some() && own == self.measured_at;
        let origin = match own {
            Some(own) if own < newest => self.follow_late(own, arrival.wall),
            Some(own) if Some(own) < plausible(self.measured_at, arrival.wall) => {
                // The previous reading's timestamp was in the future. If this reading's timestamp is the present time,
                // it is ambiguous: the reading may be older than the previous reading, or the source's clock may have
                // been corrected.
                let is_dated_now = (arrival.wall.minus_ms(ARRIVAL_PRECISION_MS)..=arrival.wall).contains(&own);
                if is_dated_now { ReportOrigin::Redated } else { self.follow_late(own, arrival.wall) }
            }
            _ if is_duplicate && (self.is_expired || self.is_superseded) => ReportOrigin::History,
            None if states_time => ReportOrigin::Redated,
            _ => ReportOrigin::Device,
        };
        if origin == ReportOrigin::History || is_duplicate && is_unchanged {
            return origin;
        }

        if origin == ReportOrigin::Device || own.is_none() {
            let time = own.map_or(arrival.wall.minus_ms(ARRIVAL_PRECISION_MS), |own| own.min(arrival.wall));
            self.newest = time.max(newest);
            self.measured_at = own.or(self.measured_at);
            (self.late, self.late_before) = (None, None);
        }
        self.is_superseded = own != self.measured_at;
        self.heard_ms = arrival.listened_ms;
        self.is_repeated |= is_unchanged;
        self.is_expired = false;
        origin
    }

    /// Classifies a late reading: as `History` if it appears to be resent, or as `Redated` if it appears to be live,
    /// from a clock that was set back. Neither case lowers `newest`: the source may only be resending, and its live
    /// readings must still count as current afterwards.
    fn follow_late(&mut self, own: WallTime, now: WallTime) -> ReportOrigin {
        let continues = |run: &LateRun| {
            let waited_ms = now.get() - run.last_arrival.get();
            let advanced_ms = own.get() - run.last_measured.get();
            // The extra second allows for timestamps in whole seconds.
            advanced_ms > 0 && (advanced_ms - waited_ms).abs() <= waited_ms / 4 + 1000
        };
        if self.late.is_some_and(|run| run.last_measured == own) {
            return ReportOrigin::History;
        }
        let is_in_list = |run: LateRun| !continues(&run) && now.minus_ms(LIST_ARRIVAL_MS) <= run.last_arrival;
        if !self.late.is_some_and(is_in_list) {
            self.late_before = self.late;
        }
        let run = self.late_before.filter(continues);
        let (first_arrival, before) = run.map_or((now, 0), |run| (run.first_arrival, run.count));
        let count = before.saturating_add(1);
        self.late = Some(LateRun { first_arrival, last_arrival: now, last_measured: own, count });
        let is_set_back = count >= SET_BACK_READINGS && first_arrival <= now.minus_ms(SET_BACK_MS);
        if is_set_back { ReportOrigin::Redated } else { ReportOrigin::History }
    }
}

/// The freshness state of one device's properties, by JSON pointer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Freshness(BTreeMap<String, Property>);

impl Freshness {
    /// Creates the state for a device whose values arrived without timestamps.
    pub fn of_values(values: Object, arrival: Arrival) -> Self {
        let mut freshness = Self::default();
        freshness.split(Sample { values, ..Sample::default() }, &Object::new(), arrival);
        freshness
    }

    /// Returns whether the property has its own entry, which is normally created when the property first appears in a
    /// reading.
    pub fn has(&self, path: &Path) -> bool {
        self.0.contains_key(&path.to_string())
    }

    /// Returns whether `measured_at` is the timestamp of any property's newest dated reading.
    pub fn has_reading(&self, measured_at: WallTime) -> bool {
        self.0.values().any(|property| property.measured_at == Some(measured_at))
    }

    /// Records a reading, and splits its values by origin. `cache` holds the twin's reported values. The parts carry no
    /// timestamp, and empty parts are dropped. An empty reading gives one empty `Device` part.
    pub fn split(&mut self, sample: Sample, cache: &Object, arrival: Arrival) -> Vec<(ReportOrigin, Sample)> {
        let own = plausible(sample.measured_at(), arrival.wall);
        let states_time = sample.time.is_some();
        let is_empty = sample.is_empty();

        // Properties that share an entry are classified only once.
        let mut judged = BTreeMap::new();
        let mut judge = |path: &Path, value: Option<&Value>| {
            let key = self.key_of(path);
            *judged.entry(key.clone()).or_insert_with(|| {
                let newest = self.newest(&key, arrival.wall);
                let is_unchanged = value.zip(lookup(cache, path)).is_some_and(|(new, old)| is_same(new, old));
                self.0.entry(key).or_default().take(own, states_time, newest, is_unchanged, arrival)
            })
        };

        let mut parts = [ReportOrigin::History, ReportOrigin::Redated, ReportOrigin::Device]
            .map(|origin| (origin, Sample::default()));
        let place = |origin| usize::from(origin != ReportOrigin::History) + usize::from(origin == ReportOrigin::Device);
        for (path, value) in leaves(sample.values) {
            let origin = judge(&path, Some(&value));
            insert(&mut parts[place(origin)].1.values, &path, value);
        }
        for gap in sample.gaps {
            parts[place(judge(&gap.path, None))].1.gaps.push(gap);
        }

        let is_kept = |(origin, part): &(_, Sample)| !part.is_empty() || is_empty && *origin == ReportOrigin::Device;
        parts.into_iter().filter(is_kept).collect()
    }

    /// Records that a property was reported directly, bypassing the map. Restarts the expiry timeout of the property
    /// and its descendants.
    pub fn hear(&mut self, written: &Path, listened_ms: u64) {
        let pointer = written.to_string();
        for (_, property) in self.0.iter_mut().filter(|(other, _)| covers(&pointer, other)) {
            property.heard_ms = listened_ms;
            property.is_expired = false;
            property.is_superseded = property.measured_at.is_some();
        }
    }

    /// If `patch` is a current report, and the numeric property at `path` has not been reported for longer than
    /// `within` plus `slack_ms`, marks the property as expired in `patch`.
    ///
    /// With the default timeout (`within` is `None`), a property expires only if the device has ever sent the same
    /// value twice in a row. Otherwise the device may be sending the property only when it changes.
    pub fn expire(
        &mut self,
        patch: &mut ReportPatch,
        path: &Path,
        within: Option<&Within>,
        cache: &Object,
        listened_ms: u64,
        slack_ms: u64,
    ) {
        let is_unknown = patch.unknown.iter().any(|(other, _)| other.covers(path));
        if is_unknown || !patch.is_current() || !lookup(cache, path).is_some_and(Value::is_number) {
            return;
        }

        let new = || Property { heard_ms: listened_ms, ..Property::default() };
        let pointer = path.to_string();
        if self.0.len() >= 2 * DEVICE_ENTRIES_MAX && !self.0.contains_key(&pointer) || pointer.len() > POINTER_BYTES_MAX
        {
            return;
        }

        let property = self.0.entry(pointer).or_insert_with(new);
        property.heard_ms = property.heard_ms.min(listened_ms);
        let Some(within) = within.cloned().or_else(|| property.is_repeated.then(Within::default)) else { return };
        if within.ms().is_some_and(|ms| listened_ms - property.heard_ms > ms + slack_ms) {
            property.is_expired = true;
            patch.set_expired(path.clone(), format!("the device has sent no value within {}", within.text()));
        }
    }

    fn key_of(&self, path: &Path) -> String {
        let pointer = path.to_string();
        let has_room = self.0.len() < DEVICE_ENTRIES_MAX && pointer.len() <= POINTER_BYTES_MAX;
        if has_room || self.0.contains_key(&pointer) { pointer } else { OTHERS.to_owned() }
    }

    /// The newest time of a property, its ancestors and its descendants. A time after `now` comes from a clock that has
    /// since been corrected, and is ignored.
    fn newest(&self, key: &str, now: WallTime) -> WallTime {
        let related = self.0.iter().filter(|(other, _)| covers(key, other) || covers(other, key));
        let times = related.map(|(_, property)| property.newest);
        times.filter(|time| time.minus_ms(ARRIVAL_PRECISION_MS) <= now).max().unwrap_or_default()
    }
}

/// Returns whether `pointer` equals `other`, or is an ancestor of it.
fn covers(pointer: &str, other: &str) -> bool {
    other.strip_prefix(pointer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
