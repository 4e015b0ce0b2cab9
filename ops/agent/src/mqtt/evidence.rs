//! Compares a device's values with those that its twin has: which are new, which only fill a gap, and which are unknown.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use twin_gateway::Path;

use super::rule::Rule;
use super::validity::{Gap, GapKind};
use crate::faults::lookup;
use crate::limits::MQTT_DEVICE_ENTRIES_MAX;
use crate::twins::{LocalTwin, Object, ReportPatch, is_same};

/// The properties that the driver has removed as unknown, by JSON pointer, each with whether it is a number.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct UnknownValues(BTreeMap<String, bool>);

impl UnknownValues {
    /// Builds the report of a fresh message. `cache` has the twin's values. Also returns why parts of the message are unreadable.
    pub(super) fn report(
        &mut self,
        rule: &Rule,
        mut values: Object,
        mut gaps: Vec<Gap>,
        cache: &Object,
    ) -> (ReportPatch, Vec<String>) {
        self.take_texts(rule, &Path::root(), &mut values, cache, &mut gaps);
        self.retain(|path| lookup(&values, path).is_none());
        let mut patch = ReportPatch::live(values);
        let mut errors = Vec::new();
        for Gap { path, reason, kind } in gaps {
            let mut unknown = self.numbers_at(&path, cache);
            let is_number = !unknown.is_empty() || kind == GapKind::InvalidNumber;
            match kind {
                _ if !unknown.is_empty() => {}
                GapKind::InvalidNumber | GapKind::Invalid => unknown.push(path),
                GapKind::Unreadable => errors.push(reason.clone()),
                // The node may have a number that this box has never seen.
                GapKind::Null if lookup(cache, &path).is_none() => remove(&mut patch, path),
                GapKind::Null => {}
            }
            for path in unknown {
                let pointer = path.to_string();
                if self.0.len() < MQTT_DEVICE_ENTRIES_MAX || self.0.contains_key(&pointer) {
                    *self.0.entry(pointer).or_default() |= is_number;
                    patch.set_unknown(path, reason.clone());
                } else {
                    errors.push(format!("{pointer}: {reason}"));
                    remove(&mut patch, path);
                }
            }
        }
        (patch, errors)
    }

    /// Forgets properties, and returns them.
    pub(super) fn retain(&mut self, keeps: impl Fn(&Path) -> bool) -> Vec<Path> {
        let dropped: Vec<Path> = self.paths().map(|(path, _)| path).filter(|path| !keeps(path)).collect();
        for path in &dropped {
            self.0.remove(&path.to_string());
        }
        dropped
    }

    fn paths(&self) -> impl Iterator<Item = (Path, bool)> {
        self.0.iter().filter_map(|(pointer, is_number)| Some((Path::from_pointer(pointer).ok()?, *is_number)))
    }

    /// The properties at or below a path that have been numbers.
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

    /// Turns the texts of properties that have been numbers into numbers, or else into gaps.
    fn take_texts(&self, rule: &Rule, parent: &Path, values: &mut Object, cache: &Object, gaps: &mut Vec<Gap>) {
        values.retain(|key, value| {
            if let Value::Object(members) = value {
                self.take_texts(rule, &parent.child(key), members, cache, gaps);
            }
            let Value::String(text) = &*value else { return true };
            let path = parent.child(key);
            let is_meant = rule.values.values().any(|meaning| meaning == &*value) || !rule.validity.has_defaults(&path);
            if is_meant || self.numbers_at(&path, cache).is_empty() {
                return true;
            } else if let Ok(number) = text.trim().parse() {
                *value = Value::Number(number);
                return true;
            }
            gaps.push(Gap { path, reason: format!("the device reports {value}"), kind: GapKind::Null });
            false
        });
    }
}

/// Removes a property without declaring a fault.
fn remove(patch: &mut ReportPatch, path: Path) {
    patch.set_unknown(path, String::new());
    patch.unknown.pop();
}

/// Does a merge patch change nothing?
pub(super) fn is_unchanged(patch: &Object, cache: &Object) -> bool {
    patch.iter().all(|(key, value)| match (value, cache.get(key)) {
        (Value::Object(patch), Some(Value::Object(cache))) => is_unchanged(patch, cache),
        (value, Some(cached)) => is_same(value, cached),
        (value, None) => value.is_null(),
    })
}

/// The values that a twin lacks, and that are not known to be faulty. Nodes of earlier releases take any report for a fresh one.
pub(super) fn missing(parent: &Path, mut values: Object, twin: &LocalTwin) -> Object {
    values.retain(|key, value| {
        let path = parent.child(key);
        let cached = lookup(&twin.reported, &path);
        if twin.faults.as_ref().is_some_and(|faults| faults.has(&path)) {
            return false;
        }
        let Value::Object(members) = value else { return cached.is_none() };
        *members = missing(&path, std::mem::take(members), twin);
        !members.is_empty() && cached.is_none_or(Value::is_object)
    });
    values
}
