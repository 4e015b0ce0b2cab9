//! The results of the self-test, and the count of unreadable values. Drivers keep both current.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::limits::{BOX_FAILURES_MAX, MESSAGE_CHARS_MAX, NAMED_MAX};

#[derive(Default)]
pub(crate) struct Health(Mutex<HealthState>);

#[derive(Default)]
struct HealthState {
    /// The result of each check; `None` while the check is undecided.
    checks: BTreeMap<String, Option<Result<(), String>>>,
    /// The names of the checks whose failure makes devices offline, and so is not a fault of the box.
    of_devices: BTreeSet<String>,
    /// The devices with invalid values, each with the reason for its first invalid value.
    sensor_faults: Vec<SensorFault>,
    unreadable: u64,
    /// The latest sources of unreadable values, each with its reason.
    latest: VecDeque<(String, String)>,
}

/// A device with invalid values, represented as a failed check of the self-test.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SensorFault {
    pub(crate) check: String,
    pub(crate) error: String,
}

impl Health {
    /// Adds a check that is undecided so far.
    pub(crate) fn expect(&self, check: &str) {
        self.0.lock().checks.insert(check.to_owned(), None);
    }

    /// Sets the result of a check of the box itself, and logs when the check starts or stops failing.
    pub(crate) fn set(&self, check: &str, result: Result<(), String>) {
        self.0.lock().of_devices.remove(check);
        self.record(check, result);
    }

    /// Like [`Self::set`], for a failure that makes devices offline. Such a failure fails the self-test, but is not a
    /// fault of the box.
    pub(crate) fn set_for_devices(&self, check: &str, result: Result<(), String>) {
        self.0.lock().of_devices.insert(check.to_owned());
        self.record(check, result);
    }

    /// Sets the devices with invalid values, which fail the self-test too.
    pub(crate) fn set_sensor_faults(&self, mut faults: Vec<SensorFault>) {
        faults.sort_unstable();
        self.0.lock().sensor_faults = faults;
    }

    fn record(&self, check: &str, result: Result<(), String>) {
        let before = self.0.lock().checks.insert(check.to_owned(), Some(result.clone())).flatten();
        match (before, result) {
            (None | Some(Ok(())), Err(error)) => tracing::warn!(check, error, "self-test check failed"),
            (Some(Err(_)), Ok(())) => tracing::info!(check, "self-test check passes again"),
            _ => {}
        }
    }

    /// Removes all checks whose name starts with `prefix`, such as those of a stopped driver.
    pub(crate) fn forget(&self, prefix: &str) {
        let mut state = self.0.lock();
        state.checks.retain(|check, _| !check.starts_with(prefix));
        state.of_devices.retain(|check| !check.starts_with(prefix));
    }

    /// Replaces the set of checks with this prefix. New checks are undecided, and existing ones keep their results.
    pub(crate) fn expect_only(&self, prefix: &str, checks: BTreeSet<String>) {
        let mut state = self.0.lock();
        let is_kept = |check: &String| !check.starts_with(prefix) || checks.contains(check);
        state.checks.retain(|check, _| is_kept(check));
        state.of_devices.retain(is_kept);
        for check in checks {
            state.checks.entry(check).or_default();
        }
    }

    /// Counts a payload or register from which no value could be read. Logs the source only if it is not among the
    /// recent sources.
    pub(crate) fn unreadable(&self, source: &str, reason: &str) {
        let source = shortened(source);
        let reason = shortened(reason);
        let mut state = self.0.lock();
        state.unreadable += 1;
        if let Some(known) = state.latest.iter_mut().find(|(other, _)| *other == source) {
            known.1 = reason;
            return;
        }
        // Stop logging once the list is full, since evicted sources would be logged as new with every message.
        if state.latest.len() < NAMED_MAX {
            tracing::warn!(source, reason, "cannot process a device's data");
        }
        state.latest.push_front((source, reason));
        state.latest.truncate(NAMED_MAX);
    }

    pub(crate) fn is_decided(&self) -> bool {
        self.0.lock().checks.values().all(Option::is_some)
    }

    pub(crate) fn self_test(&self) -> Value {
        let state = self.0.lock();
        let failure = |(check, result): (&String, &Option<Result<(), String>>)| match result {
            Some(Ok(())) => None,
            Some(Err(error)) => Some(shortened(&format!("{check}: {error}"))),
            None => Some(shortened(&format!("{check}: no result yet"))),
        };
        let mut failures: Vec<String> = state.checks.iter().filter_map(failure).collect();
        let passed = state.checks.len() - failures.len();
        for SensorFault { check, error } in &state.sensor_faults {
            failures.push(shortened(&format!("{check}: {error}")));
        }
        let of_box =
            state.checks.iter().filter(|(check, result)| result.is_some() && !state.of_devices.contains(*check));
        let of_box: Vec<String> = of_box.filter_map(failure).take(BOX_FAILURES_MAX).collect();
        let named = &failures[..failures.len().min(NAMED_MAX)];
        json!({"ok": failures.is_empty(), "passed": passed, "failed": failures.len(), "failures": named, "boxFailures": of_box})
    }

    pub(crate) fn unreadable_values(&self) -> Value {
        let state = self.0.lock();
        let latest: Vec<String> = state.latest.iter().map(|(source, reason)| format!("{source}: {reason}")).collect();
        json!({"count": state.unreadable, "latest": latest})
    }
}

/// Truncates a message, and replaces control characters.
pub(crate) fn shortened(text: &str) -> String {
    text.chars().take(MESSAGE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
