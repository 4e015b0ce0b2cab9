//! Compares a device's values with its twin's, to decide which are current, late or unknown.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use twin_core::path::Path;
use twin_core::provenance::ReportOrigin;

use crate::freshness::{Arrival, Freshness};
use crate::limits::DEVICE_ENTRIES_MAX;
use crate::patch::{Object, ReportPatch, lookup};
use crate::payload::parse_number;
use crate::storable::drop_surplus;
use crate::validity::{Gap, GapKind};
use crate::value_map::{Sample, ValueMap};

/// The path under which a fault of the device's clock appears in the twin's list of unknown values. The path is not a
/// reported property. The fault is modelled as an unknown value because agents, nodes of all releases, the console and
/// the site health checks already handle unknown values.
pub fn clock_path() -> Path {
    Path::from_keys(["deviceClock"])
}

/// The properties that a map has removed because their value is unknown, keyed by JSON pointer. The flag is true if the
/// property is numeric.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct UnknownValues(BTreeMap<String, bool>);

/// The result of [`UnknownValues::weigh`].
#[derive(Debug)]
pub struct Weighed {
    /// The reports built from the reading. The last report holds the current values, unless all values have the origin
    /// `History` (they are late, or come from a message's `history` list).
    pub patches: Vec<ReportPatch>,
    /// The errors for the reading's unreadable parts.
    pub errors: Vec<String>,
}

impl UnknownValues {
    /// Builds the reports for a reading. `cache` holds the twin's reported values.
    ///
    /// Without `freshness`, values are not checked for lateness. They count as current, unless the sample comes from a
    /// message's `history` list.
    pub fn weigh(
        &mut self,
        map: &ValueMap,
        mut sample: Sample,
        cache: &Object,
        freshness: Option<(&mut Freshness, Arrival)>,
    ) -> Weighed {
        let surplus = drop_surplus(&mut sample.values, cache);
        let mut errors = Vec::from_iter(surplus.first().map(|first| {
            format!("{first} and {} more values are dropped, because the twin has no room for them", surplus.len() - 1)
        }));

        let measured_at = sample.measured_at();
        let time_error = sample.time.clone().and_then(Result::err);
        let clock_fault = freshness.as_ref().and_then(|(_, arrival)| sample.clock_fault(arrival.wall));
        let parts = match freshness {
            _ if sample.is_stored && clock_fault.is_some() => {
                return Weighed { patches: Vec::new(), errors: Vec::from_iter(clock_fault) };
            }
            _ if sample.is_stored => vec![(ReportOrigin::History, sample)],
            Some((freshness, arrival)) => freshness.split(sample, cache, arrival),
            None => vec![(ReportOrigin::Device, sample)],
        };

        let mut patches = Vec::new();
        for (origin, mut part) in parts {
            let mut patch = if origin == ReportOrigin::History {
                self.take_texts(map, &Path::root(), &mut part.values, cache, &mut part.gaps);
                errors.extend(part.problems());
                ReportPatch::live(part.values)
            } else {
                self.report(map, part.values, part.gaps, cache, &mut errors)
            };
            patch.unknown.extend(clock_fault.clone().map(|reason| (clock_path(), reason)));
            // Keep an implausible timestamp in the patch, so that the gateway includes it in its count of ignored
            // timestamps.
            let measured_at = measured_at.filter(|_| origin != ReportOrigin::Redated || clock_fault.is_some());
            patches.push(ReportPatch { origin, measured_at, is_judged: true, ..patch });
        }
        errors.extend(time_error);
        Weighed { patches, errors }
    }

    /// Records the report's expired properties as unknown numeric values.
    pub fn note_expired(&mut self, patch: &ReportPatch) {
        self.0.extend(patch.expired.iter().map(|path| (path.to_string(), true)));
    }

    fn report(
        &mut self,
        map: &ValueMap,
        mut values: Object,
        mut gaps: Vec<Gap>,
        cache: &Object,
        errors: &mut Vec<String>,
    ) -> ReportPatch {
        self.take_texts(map, &Path::root(), &mut values, cache, &mut gaps);
        self.retain(|path| lookup(&values, path).is_none());

        let mut patch = ReportPatch::live(values);
        for Gap { path, reason, kind } in gaps {
            let mut unknown = self.numbers_at(&path, cache);
            let is_number = !unknown.is_empty() || kind == GapKind::InvalidNumber;
            match kind {
                _ if !unknown.is_empty() => {}
                GapKind::InvalidNumber | GapKind::Invalid => unknown.push(path),
                GapKind::Unreadable => errors.push(format!("{path}: {reason}")),
                // Remove the property even though the cache lacks it: the twin may hold a number that this box has
                // never seen.
                GapKind::Null if lookup(cache, &path).is_none() => patch.remove(&path),
                GapKind::Null => {}
            }

            for path in unknown {
                let pointer = path.to_string();
                if self.0.len() < DEVICE_ENTRIES_MAX || self.0.contains_key(&pointer) {
                    *self.0.entry(pointer).or_default() |= is_number;
                    patch.set_unknown(path, reason.clone());
                } else {
                    errors.push(format!("{pointer}: {reason}"));
                    patch.remove(&path);
                }
            }
        }

        patch
    }

    /// Forgets the properties for which `keeps` is false, and returns them.
    pub fn retain(&mut self, keeps: impl Fn(&Path) -> bool) -> Vec<Path> {
        let dropped: Vec<Path> = self.paths().map(|(path, _)| path).filter(|path| !keeps(path)).collect();
        for path in &dropped {
            self.0.remove(&path.to_string());
        }
        dropped
    }

    fn paths(&self) -> impl Iterator<Item = (Path, bool)> {
        self.0.iter().filter_map(|(pointer, is_number)| Some((Path::from_pointer(pointer).ok()?, *is_number)))
    }

    /// The properties at or below `path` that hold a number in `cache`, or were numeric before they became unknown.
    fn numbers_at(&self, path: &Path, cache: &Object) -> Vec<Path> {
        let lost = self.paths().filter(|(other, is_number)| *is_number && path.covers(other));
        let mut numbers: Vec<Path> = lost.map(|(path, _)| path).collect();
        let mut open: Vec<(Path, &Value)> =
            lookup(cache, path).map(|value| (path.clone(), value)).into_iter().collect();
        while let Some((path, value)) = open.pop() {
            match value {
                Value::Number(_) => numbers.push(path),
                Value::Object(members) => open.extend(members.iter().map(|(key, value)| (path.child(key), value))),
                _ => {}
            }
        }
        numbers
    }

    /// Parses string values of previously numeric properties as numbers. A string that is not a number is removed from
    /// `values`, and recorded in `gaps`.
    fn take_texts(&self, map: &ValueMap, parent: &Path, values: &mut Object, cache: &Object, gaps: &mut Vec<Gap>) {
        values.retain(|key, value| {
            if let Value::Object(members) = value {
                self.take_texts(map, &parent.child(key), members, cache, gaps);
            }
            let Value::String(text) = &*value else { return true };
            let path = parent.child(key);
            let is_meant = map.word(value).is_some() || !map.validity.has_defaults(&path);
            if is_meant || self.numbers_at(&path, cache).is_empty() {
                return true;
            } else if let Some(number) = parse_number(text) {
                *value = number;
                return true;
            }
            gaps.push(Gap { path, reason: format!("the device reports {value}"), kind: GapKind::Null });
            false
        });
    }
}
