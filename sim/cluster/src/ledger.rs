//! The record of the one run in this process: what was injected and checked, and what has failed.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use twin_sim_kernel::{Host, now};

use crate::limits::{RETRY_PAUSE, SETTLE_TIMEOUT, TIMELINE_SHOWN};

/// The file in a simulation's folder that holds its [`Report`].
pub(crate) const REPORT_FILE: &str = "report.json";

/// The event of a node losing its files, which checks of those files must allow for.
pub(crate) const DISK_WIPED: &str = "disk wiped";

/// No thread waits while it holds this, so no killed process can.
static LEDGER: Mutex<Ledger> = Mutex::new(Ledger { report: Report::new(), deadline: None, last_event: None });

pub(crate) struct Ledger {
    pub(crate) report: Report,
    /// The time by which [`settle`] must succeed; `None` during faults.
    deadline: Option<Duration>,
    /// The time and the host of the latest event, for aiming faults.
    pub(crate) last_event: Option<(Duration, Host)>,
}

/// The outcome of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) plan: String,
    pub(crate) faults: Counts,
    pub(crate) checks: Counts,
    pub(crate) events: Counts,
    pub(crate) timeline: Vec<String>,
    pub(crate) failure: Option<String>,
}

pub(crate) type Counts = BTreeMap<String, u64>;

impl Report {
    const fn new() -> Self {
        Self {
            plan: String::new(),
            faults: Counts::new(),
            checks: Counts::new(),
            events: Counts::new(),
            timeline: Vec::new(),
            failure: None,
        }
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.plan)?;
        let shown = &self.timeline[self.timeline.len().saturating_sub(TIMELINE_SHOWN)..];
        shown.iter().chain(&self.failure).try_for_each(|line| writeln!(f, "{line}"))
    }
}

pub(crate) fn ledger() -> MutexGuard<'static, Ledger> {
    LEDGER.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn add(counts: &mut Counts, name: &str, count: u64) {
    *counts.entry(name.to_owned()).or_default() += count;
}

pub(crate) fn timestamped(text: impl Display) -> String {
    format!("{:>10.3} s  {text}", now().as_secs_f64())
}

/// Adds an entry to the timeline, and to the log.
pub(crate) fn note(text: impl Display) {
    tracing::info!("{text}");
    ledger().report.timeline.push(timestamped(text));
}

/// Counts a rare event on the calling thread's host.
pub(crate) fn event(name: &str) {
    let mut ledger = ledger();
    add(&mut ledger.report.events, name, 1);
    ledger.last_event = Some((now(), Host::current()));
}

/// Counts a check of a law, and fails the run if it does not hold.
#[track_caller]
pub fn check(law: &str, holds: bool, evidence: impl FnOnce() -> String) {
    add(&mut ledger().report.checks, law, 1);
    assert!(holds, "violated: {law}: {}", evidence());
}

/// Gives the world 60 simulated seconds from now to settle, or with `false` any time.
pub(crate) fn expect_progress(is_expected: bool) {
    ledger().deadline = is_expected.then(|| now() + SETTLE_TIMEOUT);
}

/// Repeats `attempt` until it succeeds. Fails the run if the world has had its time to settle.
#[track_caller]
pub(crate) fn retry<T, E: Display>(what: &str, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    loop {
        let began = now();
        let error = match attempt() {
            Ok(value) => return value,
            Err(error) => error,
        };
        let deadline = ledger().deadline;
        assert!(
            deadline.is_none_or(|deadline| began < deadline),
            "not settled after {SETTLE_TIMEOUT:?}: {what}: {error:#}"
        );
        std::thread::sleep(RETRY_PAUSE);
    }
}

/// Checks a law that must come to hold once the faults have ended.
#[track_caller]
pub fn settle<T>(law: &str, probe: impl FnMut() -> anyhow::Result<T>) -> T {
    add(&mut ledger().report.checks, law, 1);
    retry(law, probe)
}
