//! A device that reports the counter values 1, 2, 3 and so on, and the checks of its twin.
//!
//! `reported.$version` starts at 1 and rises with each change, so **`version - 1 == counter`** whenever a twin is read.
//! A lower version means that a report is missing, and a higher version that a report took effect twice.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use serde_json::Value;

use crate::counters::{ACKNOWLEDGED, MONOTONIC, NOT_LOST, NOT_REFUSED, ONCE, PROMISED};
use crate::json::number;
use crate::ledger::{check, check_count, tally};

/// A device's progress across the restarts of its gateway.
#[derive(Debug, Default)]
pub struct Device {
    /// The id of the device's twin.
    pub id: String,
    promised: AtomicU64,
    acknowledged: AtomicU64,
    /// Number of reports that this process has attempted through the SDK, including retries.
    pub(crate) attempts: AtomicU64,
    /// The numbers of the events that are durable.
    pub(crate) promised_events: Mutex<Vec<u64>>,
    /// The highest version that a reader or an observer has seen.
    seen: AtomicU64,
    /// Number of duplicated reports already counted as violations. Every later reading shows the same duplicates, which
    /// must not be counted again.
    doubled: AtomicU64,
    missing: AtomicU64,
}

/// A delivery milestone of the report or event with this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The report is durable in an outbox, or in the cluster.
    Promised(u64),
    /// The cluster has acknowledged the report.
    Acknowledged(u64),
    /// The cluster has permanently refused the report.
    Refused(u64),
    /// The event is durable in an outbox, or in the cluster.
    EventPromised(u64),
}

/// The last acknowledged report and the highest version seen before a twin was read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Known {
    acknowledged: u64,
    version: u64,
}

/// A twin's `reported.$version` and `reported.counter`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub(crate) version: u64,
    pub(crate) counter: u64,
}

impl Reading {
    pub(crate) fn of(twin: &Value) -> Self {
        let reported = &twin["properties"]["reported"];
        // A restore adds 2^32 to every version.
        Self { version: number(&reported["$version"]) % (1 << 32), counter: reported.get("counter").map_or(0, number) }
    }

    /// Counts the reports that took effect more than once.
    fn doubled(self) -> u64 {
        self.version.saturating_sub(self.counter + 1)
    }

    /// Counts the reports up to `last` that had no effect: those numbered above the twin's counter, and those that did
    /// not increment its version.
    pub(crate) fn missing(self, last: u64) -> u64 {
        last.max(self.counter).saturating_sub(self.counter.min(self.version.saturating_sub(1)))
    }
}

impl Device {
    /// Creates a device that has not reported yet.
    pub fn new(id: String) -> Self {
        Self { id, ..Self::default() }
    }

    /// Returns the number of the last promised (durable) report. After a restart the device continues with the next
    /// number; repeating a report does not change the twin.
    pub fn promised(&self) -> u64 {
        self.promised.load(Relaxed)
    }

    /// Returns the number of the last acknowledged report.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Relaxed)
    }

    /// Records that a report or event has reached a delivery milestone.
    pub fn record(&self, step: Step) {
        match step {
            Step::Promised(number) => tally(PROMISED, raise(&self.promised, number)),
            Step::Acknowledged(number) => tally(ACKNOWLEDGED, raise(&self.acknowledged, number)),
            Step::Refused(number) => check(NOT_REFUSED, false, || format!("{}: report {number}", self.id)),
            Step::EventPromised(number) => self.promised_events.lock().push(number),
        }
    }

    /// The twin's path in the API.
    pub fn path(&self) -> String {
        format!("twins/{}", self.id)
    }

    pub(crate) fn known(&self) -> Known {
        Known { acknowledged: self.acknowledged(), version: self.seen.load(Relaxed) }
    }

    /// Checks a reading against `known`, which was captured before the reading was requested.
    pub(crate) fn check(&self, reading: Reading, known: Known) {
        let evidence = || format!("{}: {reading:?} after {known:?}", self.id);
        check_count(ONCE, raise(&self.doubled, reading.doubled()), evidence);
        check_count(NOT_LOST, raise(&self.missing, reading.missing(known.acknowledged)), evidence);
        check(MONOTONIC, reading.version >= known.version, evidence);
        raise(&self.seen, reading.version);
    }
}

/// Raises a maximum to `value`, and returns by how much it has risen.
fn raise(maximum: &AtomicU64, value: u64) -> u64 {
    value.saturating_sub(maximum.fetch_max(value, Relaxed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_doubled_reports_are_counted() {
        let violations = |acknowledged, version, counter| {
            let reading = Reading { version, counter };
            [reading.missing(acknowledged), reading.doubled()]
        };
        assert_eq!(violations(9, 10, 9), [0, 0]);
        assert_eq!(violations(8, 11, 10), [0, 0], "reports whose acknowledgement is still on its way");
        assert_eq!(violations(9, 8, 7), [2, 0], "missing at the end");
        assert_eq!(violations(5, 8, 9), [2, 0], "missing in the middle");
        assert_eq!(violations(4, 1, 0), [4, 0], "no report at all");
        assert_eq!(violations(9, 12, 9), [0, 2]);
    }
}
