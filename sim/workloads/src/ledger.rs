//! The record of this process's run: the injected faults, the checks performed, and the failures. A process has exactly
//! one run.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::{LazyLock, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Maximum number of violations described in the report. Further violations are only counted.
const FINDINGS_MAX: usize = 10;
/// Number of most recent timeline entries that are printed on failure.
pub const TIMELINE_SHOWN: usize = 15;

static SETTINGS: OnceLock<Settings> = OnceLock::new();
/// The run's report. No thread blocks while it holds this lock or `DEADLINE`, so a killed simulated process never holds
/// either lock.
static REPORT: LazyLock<Mutex<Report>> = LazyLock::new(Mutex::default);
static DEADLINE: Mutex<Deadline> = Mutex::new(Deadline::Never);

/// The settings that differ between drivers.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Returns the time since the run began.
    pub clock: fn() -> Duration,
    /// The pause between two attempts of a request or a probe.
    pub retry_pause: Duration,
    /// Whether the first violation causes a panic. Otherwise violations are only counted.
    pub stops_at_violation: bool,
    /// Called for each rare event, on the thread that records the event.
    pub on_event: fn(),
}

/// The time at which retries give up.
#[derive(Clone, Copy, Debug)]
pub enum Deadline {
    /// No deadline, because faults may stall the cluster indefinitely.
    Never,
    /// An absolute time on the run's clock.
    At(Duration),
    /// A timeout that applies to each wait separately.
    After(Duration),
}

/// The outcome of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// A description of the run.
    pub plan: String,
    /// The injected faults, by kind.
    pub faults: Counts,
    /// The checks, by law.
    pub checks: Counts,
    /// The violations, by law.
    pub violations: Counts,
    /// Descriptions of the first `FINDINGS_MAX` violations.
    pub findings: Vec<String>,
    /// Counts of the clients' operations, such as reports and transfers, by name.
    pub totals: Counts,
    /// The rare events, by kind.
    pub events: Counts,
    /// The faults and milestones, each with its time.
    pub timeline: Vec<String>,
    /// The first panic.
    pub failure: Option<String>,
}

/// Counts by name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Counts(pub BTreeMap<String, u64>);

impl Counts {
    /// Adds to a count.
    pub fn add(&mut self, name: &str, count: u64) {
        match self.0.get_mut(name) {
            Some(sum) => *sum += count,
            None => _ = self.0.insert(name.to_owned(), count),
        }
    }

    /// Returns a count.
    pub fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// Returns the sum of all counts.
    pub fn sum(&self) -> u64 {
        self.0.values().sum()
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.plan)?;
        let shown = &self.timeline[self.timeline.len().saturating_sub(TIMELINE_SHOWN)..];
        shown.iter().chain(&self.failure).try_for_each(|line| writeln!(f, "{line}"))
    }
}

/// Begins the run. Call it once, before anything else in this crate.
pub fn open(settings: Settings) {
    SETTINGS.set(settings).expect("a process has one run");
}

pub(crate) fn settings() -> &'static Settings {
    SETTINGS.get().expect("the ledger is open")
}

/// Returns the time since the run began.
pub fn now() -> Duration {
    (settings().clock)()
}

/// Locks the report.
pub fn report() -> MutexGuard<'static, Report> {
    REPORT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Prefixes a text with the time since the run began.
pub fn timestamped(text: impl Display) -> String {
    format!("{:>10.3} s  {text}", now().as_secs_f64())
}

/// Adds an entry to the timeline, and to the log.
pub fn note(text: impl Display) {
    tracing::info!("{text}");
    let entry = timestamped(text);
    report().timeline.push(entry);
}

/// Counts a rare event.
pub fn event(name: &str) {
    report().events.add(name, 1);
    (settings().on_event)();
}

/// Adds `count` to the named total of the clients' operations.
pub(crate) fn tally(name: &str, count: u64) {
    report().totals.add(name, count);
}

/// Counts a check of a law, and a violation if the law does not hold.
#[track_caller]
pub fn check(law: &str, holds: bool, evidence: impl FnOnce() -> String) {
    check_count(law, u64::from(!holds), evidence);
}

/// Records one check of `law`, and the number of violations that the check found.
#[track_caller]
pub fn check_count(law: &str, violations: u64, evidence: impl FnOnce() -> String) {
    report().checks.add(law, 1);
    if violations > 0 {
        let finding = format!("violated: {law}: {}", evidence());
        assert!(!settings().stops_at_violation, "{finding}");
        let finding = timestamped(finding);
        let mut report = report();
        report.violations.add(law, violations);
        if report.findings.len() < FINDINGS_MAX {
            report.findings.push(finding);
        }
    }
}

/// Sets the deadline of all waits, including waits that are already in progress.
pub fn set_deadline(deadline: Deadline) {
    *DEADLINE.lock().unwrap_or_else(PoisonError::into_inner) = deadline;
}

/// Repeats `attempt` until it succeeds. Returns the last error if the deadline passes first.
pub(crate) fn poll<T, E>(mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let first = now();
    loop {
        let began = now();
        let result = attempt();
        let is_late = match *DEADLINE.lock().unwrap_or_else(PoisonError::into_inner) {
            Deadline::Never => false,
            Deadline::At(time) => began >= time,
            Deadline::After(timeout) => began >= first + timeout,
        };
        if result.is_ok() || is_late {
            return result;
        }
        std::thread::sleep(settings().retry_pause);
    }
}

/// Repeats `attempt` until it succeeds. Panics if the deadline passes first.
#[track_caller]
pub fn retry<T, E: Display>(what: &str, attempt: impl FnMut() -> Result<T, E>) -> T {
    match poll(attempt) {
        Ok(value) => value,
        Err(error) => panic!("timed out: {what}: {error:#}"),
    }
}

/// Polls `probe`, and counts a violation of the law unless it succeeds by the deadline.
#[track_caller]
pub fn settle(law: &str, probe: impl FnMut() -> anyhow::Result<()>) {
    let error = poll(probe).err();
    check_count(law, u64::from(error.is_some()), || format!("{:#}", error.expect("the probe has failed")));
}
