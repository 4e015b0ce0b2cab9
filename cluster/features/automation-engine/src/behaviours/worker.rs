//! The actor that submits turns to one runner, and the suspension of code that repeatedly exceeds its limits.

use std::mem::DropGuard;
use std::time::Duration;

use foldhash::HashMap;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;
use twin_consensus::boxed_future;
use twin_core::ids::SiteId;

use super::round::{self, RoundEnd};
use crate::jobs::{Leader, pause};
use crate::limits::{OVERRUN_WINDOW, OVERRUNS_MAX, ROUND_TWINS_MAX, ROUNDS_IN_FLIGHT, RUNNER_RETRY_PAUSE};

/// Runs concurrent rounds on one runner. Never returns. While one round holds the runner, the other rounds read their
/// items or wait for their commits.
pub(crate) async fn run(leader: &Leader, runner: usize) {
    // Dropping the waiting calls when the leadership ends tells their callers that the outcome is unknown.
    let _calls = DropGuard::new((), |()| leader.runtime.behaviours.calls.clear());
    join_all((0..ROUNDS_IN_FLIGHT).map(|_| run_rounds(leader, runner))).await;
}

#[boxed_future]
async fn run_rounds(leader: &Leader, runner: usize) {
    loop {
        let mut claim = leader.runtime.behaviours.mailboxes.claim(ROUND_TWINS_MAX).await;
        let end = round::run(leader, runner, &mut claim).await;
        drop(claim);
        match end {
            Ok(RoundEnd::Done) => {}
            Ok(RoundEnd::NoRunner(failure)) => {
                tracing::error!(%failure, "failed to run behaviours (user scripts); their input stays queued, retrying");
                pause(RUNNER_RETRY_PAUSE).await;
            }
            Err(refusal) => {
                tracing::debug!(%refusal, "failed to read the queued input of behaviours (user scripts); retrying");
            }
        }
    }
}

/// The key under which overruns are counted: a site and a code hash. An upload or a rollback therefore ends a
/// suspension.
type Offender = (SiteId, [u8; 32]);

/// Counts, per offender, the turns that exhausted their time or memory, or crashed. Each count is stored with the time
/// at which it expires.
#[derive(Default)]
pub(super) struct Overruns(Mutex<HashMap<Offender, (u32, Instant)>>);

impl Overruns {
    pub(super) fn add(&self, offender: Offender, now: Instant) {
        let mut all = self.0.lock();
        all.retain(|_, (_, until)| now < *until);
        let (count, until) = all.entry(offender).or_insert((0, now + OVERRUN_WINDOW));
        *count += 1;
        if *count == OVERRUNS_MAX {
            *until = now + OVERRUN_WINDOW;
        }
    }

    /// The remaining time for which the code is suspended in the site; `None` if it is not suspended.
    pub(super) fn suspension(&self, offender: &Offender, now: Instant) -> Option<Duration> {
        let (count, until) = *self.0.lock().get(offender)?;
        (count >= OVERRUNS_MAX && now < until).then(|| until - now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_that_keeps_overrunning_is_suspended_in_its_site_for_a_minute() {
        let (overruns, start) = (Overruns::default(), Instant::now());
        let offender = |site: &str, hash| (SiteId::new(site).unwrap(), [hash; 32]);
        for _ in 1..OVERRUNS_MAX {
            overruns.add(offender("a", 1), start);
        }
        let later = start + OVERRUN_WINDOW / 2;
        assert_eq!(overruns.suspension(&offender("a", 1), later), None);
        overruns.add(offender("a", 1), later);
        assert_eq!(overruns.suspension(&offender("a", 1), later), Some(OVERRUN_WINDOW));
        assert_eq!(overruns.suspension(&offender("b", 1), later), None);
        assert_eq!(overruns.suspension(&offender("a", 2), later), None);
        assert_eq!(overruns.suspension(&offender("a", 1), later + OVERRUN_WINDOW), None);
    }
}
