//! Tracks the properties of one device that have no valid value, and the device's `sensor-fault` alarm. Does no I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;
use twin_core::availability::is_declarable;
use twin_core::limits::UNKNOWN_VALUES_MAX;
use twin_gateway::{Path, UnknownValue};

use crate::health::shortened;
use crate::limits::{SENSOR_FAULT_AFTER, SHORT_FAULTS, SHORT_FAULTS_GAP, SHORT_FAULTS_HOLD};
use crate::twins::{Object, lookup};

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Fault {
    reason: String,
    /// Whether the property was ever valid. A property that was never valid, such as that of a probe that is not
    /// fitted, raises no `sensor-fault` alarm.
    was_valid: bool,
    /// Whether the value has merely expired, which raises no `sensor-fault` alarm.
    #[serde(default)]
    is_expired: bool,
    /// When the fault began, in this run of the agent.
    #[serde(skip)]
    since: Option<Instant>,
    /// When the property became valid again. If the device's faults recur in quick succession, the fault is kept for
    /// `SHORT_FAULTS_HOLD` after that time.
    #[serde(skip)]
    valid_since: Option<Instant>,
}

impl Fault {
    const fn is_alarming(&self) -> bool {
        self.was_valid && !self.is_expired
    }
}

/// A device's faults.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Faults {
    /// The faults, by their property's JSON pointer.
    by_pointer: BTreeMap<String, Fault>,
    /// Whether the `sensor-fault` alarm is open.
    pub(crate) is_raised: bool,
    /// Whether a faulty property was removed from the maps while the alarm was open. If so, clearing the alarm does not
    /// count as a recovery.
    pub(crate) has_unmapped: bool,
    /// The number of faults that began in quick succession, and when the latest began.
    #[serde(skip)]
    recent: Option<(u32, Instant)>,
    /// Whether the result of [`Self::unknown`] is unchanged since it was last declared to the gateway.
    #[serde(skip)]
    pub(crate) is_declared: bool,
}

impl Faults {
    /// Returns whether the property is known to be faulty.
    pub(crate) fn has(&self, path: &Path) -> bool {
        self.by_pointer.contains_key(&path.to_string())
    }

    /// Returns whether there is no fault, open alarm, pending declaration or recent fault to remember.
    pub(crate) fn is_idle(&self, now: Instant) -> bool {
        self.by_pointer.is_empty() && !self.is_raised && self.is_declared && self.recent_faults(now) == 0
    }

    /// Records that a property has no valid value. `had_value` says whether it had a valid value until now.
    pub(crate) fn invalid(&mut self, path: &Path, reason: &str, had_value: bool, now: Instant) {
        let pointer = path.to_string();
        let known = self.by_pointer.get(&pointer);
        let was_valid = had_value || known.is_some_and(|fault| fault.was_valid);
        if known.is_some_and(|fault| fault.valid_since.is_none() && !fault.is_expired) {
            return;
        }
        self.is_declared &= known.is_some_and(|fault| !fault.is_expired);
        // Properties that fail together, such as those of one sensor, count as one recent fault.
        let is_ongoing = self.by_pointer.values().any(|fault| fault.is_alarming() && fault.valid_since.is_none());
        self.recent = Some((self.recent_faults(now) + u32::from(was_valid && !is_ongoing), now));
        self.by_pointer.insert(
            pointer,
            Fault { reason: shortened(reason), was_valid, is_expired: false, since: Some(now), valid_since: None },
        );
    }

    /// Records that a property's value has expired. An existing fault of the property keeps its reason, and is not
    /// downgraded to an expiry.
    pub(crate) fn expired(&mut self, path: &Path, reason: &str) {
        let new =
            Fault { reason: shortened(reason), was_valid: true, is_expired: true, since: None, valid_since: None };
        self.by_pointer.entry(path.to_string()).or_insert(new).valid_since = None;
        self.is_declared = false;
    }

    /// Forgets the expired properties that no rule or series reads any more. `read` lists the paths that are still
    /// read.
    pub(crate) fn retain_expired(&mut self, read: &[Path]) {
        let before = self.by_pointer.len();
        self.by_pointer
            .retain(|pointer, fault| !fault.is_expired || read.iter().any(|path| path.to_string() == *pointer));
        self.is_declared &= self.by_pointer.len() == before;
    }

    /// Marks the properties that a device's report sets as valid. Their faults end at once, or after a delay if the
    /// device's faults recur in quick succession.
    pub(crate) fn valid(&mut self, patch: &Object, now: Instant) {
        for (pointer, fault) in &mut self.by_pointer {
            if Path::from_pointer(pointer).is_ok_and(|path| lookup(patch, &path).is_some()) {
                fault.was_valid = true;
                fault.valid_since.get_or_insert(now);
            }
        }
        self.expire(now);
    }

    /// Ends the fault of the device's clock.
    pub(crate) fn clock_is_valid(&mut self) {
        self.is_declared &= self.by_pointer.remove(&twin_mapping::clock_path().to_string()).is_none();
    }

    /// Forgets the faults of properties that are not read any more.
    pub(crate) fn retain(&mut self, is_read: impl Fn(&Path) -> bool) {
        let before = self.by_pointer.len();
        self.by_pointer.retain(|pointer, _| Path::from_pointer(pointer).is_ok_and(|path| is_read(&path)));
        self.has_unmapped |= self.is_raised && self.by_pointer.len() < before;
        self.is_declared &= self.by_pointer.len() == before;
    }

    /// Advances the time. Returns the payload if the alarm must be raised, JSON null if it must be cleared, and
    /// otherwise `None`.
    pub(crate) fn step(&mut self, now: Instant) -> Option<Value> {
        self.expire(now);
        let is_repeated = self.recent_faults(now) >= SHORT_FAULTS;
        let mut faults = self.by_pointer.iter_mut().filter(|(_, fault)| fault.is_alarming());
        if self.is_raised {
            return faults.next().is_none().then_some(Value::Null);
        }
        faults.find_map(|(pointer, fault)| {
            let is_due = is_repeated || now >= *fault.since.get_or_insert(now) + SENSOR_FAULT_AFTER;
            is_due.then(|| json!({"property": shortened(&pointer[1..].replace('/', ".")), "reason": fault.reason}))
        })
    }

    /// Returns the unknown values to declare to the gateway.
    pub(crate) fn unknown(&self) -> Vec<UnknownValue> {
        let unknown = self.by_pointer.iter().filter_map(|(pointer, fault)| {
            let path = Path::from_pointer(pointer).ok().filter(is_declarable)?;
            Some(UnknownValue::new(path, &fault.reason, fault.was_valid).with_expiry(fault.is_expired))
        });
        unknown.take(UNKNOWN_VALUES_MAX).collect()
    }

    fn recent_faults(&self, now: Instant) -> u32 {
        self.recent.filter(|(_, at)| now < *at + SHORT_FAULTS_GAP).map_or(0, |(count, _)| count)
    }

    fn expire(&mut self, now: Instant) {
        let is_repeated = self.recent_faults(now) >= SHORT_FAULTS;
        let before = self.by_pointer.len();
        self.by_pointer
            .retain(|_, fault| fault.valid_since.is_none_or(|since| is_repeated && now < since + SHORT_FAULTS_HOLD));
        self.is_declared &= self.by_pointer.len() == before;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Simulates one reading per second, with `x` for an invalid reading. Returns the seconds at which the alarm is
    /// raised or cleared.
    fn alarms(readings: &str) -> Vec<(usize, bool)> {
        let mut faults = Faults::default();
        let start = Instant::now();
        let mut had_value = false;
        let mut alarms = Vec::new();
        for (second, reading) in readings.chars().enumerate() {
            let now = start + Duration::from_secs(second as u64);
            if reading == 'x' {
                faults.invalid(&Path::from_keys(["temperature"]), "open circuit", had_value, now);
            } else {
                faults.valid(json!({"temperature": 4}).as_object().unwrap(), now);
            }
            had_value = reading != 'x';
            if let Some(payload) = faults.step(now) {
                faults.is_raised = !payload.is_null();
                alarms.push((second, faults.is_raised));
            }
        }
        alarms
    }

    #[test]
    fn a_fault_raises_the_alarm_after_30_seconds_and_the_first_valid_value_clears_it() {
        assert_eq!(alarms(&format!(".{}.", "x".repeat(30))), []);
        assert_eq!(alarms(&format!(".{}.", "x".repeat(40))), [(31, true), (41, false)]);
    }

    #[test]
    fn a_loose_probe_raises_one_alarm_that_lasts_until_it_is_stable() {
        assert_eq!(alarms(&format!("{}{}", ".x".repeat(20), ".".repeat(70))), [(5, true), (100, false)]);
    }

    #[test]
    fn a_probe_that_was_never_valid_raises_no_alarm() {
        assert_eq!(alarms(&"x".repeat(100)), []);
    }
}
