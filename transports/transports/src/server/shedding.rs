//! Refuses new connections before their TLS handshake while the node is overloaded.
//!
//! A node that accepts more handshakes than it can process responds late on its sessions. Their gateways then consider
//! it dead and open further connections, which worsens the overload. Overload is measured by how late a timer fires.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::limits::{OVERLOAD_ADMISSION_INTERVAL, OVERLOAD_HANDSHAKES, OVERLOAD_LATENESS, OVERLOAD_PROBE_INTERVAL};

/// Decides whether a new connection may begin its handshake.
#[derive(Default)]
pub(super) struct LoadShedder(Arc<Mutex<Overload>>);

impl LoadShedder {
    /// Whether to admit a new connection while `handshakes` other handshakes are in progress. Starts a probe (the timer
    /// whose lateness is measured) unless one is running.
    pub(super) fn admits(&self, handshakes: usize) -> bool {
        let now = Instant::now();
        let mut overload = self.0.lock();
        if overload.probe_due.is_none() {
            tokio::spawn(probe(Arc::clone(&self.0), overload.start_probe(now)));
        }
        overload.admits(handshakes, now)
    }
}

/// Repeats the probe timer until it fires on time.
async fn probe(overload: Arc<Mutex<Overload>>, first_due: Instant) {
    let mut next_due = Some(first_due);
    while let Some(due) = next_due {
        sleep_until(due).await;
        next_due = overload.lock().end_probe(Instant::now());
    }
}

#[derive(Default)]
struct Overload {
    /// When the running probe's timer should fire.
    probe_due: Option<Instant>,
    /// Whether the last finished probe was late.
    was_late: bool,
    admitted_at: Option<Instant>,
}

impl Overload {
    fn start_probe(&mut self, now: Instant) -> Instant {
        *self.probe_due.insert(now + OVERLOAD_PROBE_INTERVAL)
    }

    /// Records that the timer has fired. If it was late, starts the next probe and returns when that is due.
    fn end_probe(&mut self, now: Instant) -> Option<Instant> {
        self.was_late = self.is_probe_overdue(now);
        self.probe_due = None;
        self.was_late.then(|| self.start_probe(now))
    }

    fn is_probe_overdue(&self, now: Instant) -> bool {
        self.probe_due.is_some_and(|due| now > due + OVERLOAD_LATENESS)
    }

    fn admits(&mut self, handshakes: usize, now: Instant) -> bool {
        let is_overloaded = self.was_late || self.is_probe_overdue(now);
        let is_below_minimum = handshakes < OVERLOAD_HANDSHAKES
            || self.admitted_at.is_none_or(|admitted_at| now >= admitted_at + OVERLOAD_ADMISSION_INTERVAL);

        let admits = !is_overloaded || is_below_minimum;
        if admits {
            self.admitted_at = Some(now);
        }
        admits
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const MANY: usize = 500;

    #[tokio::test(start_paused = true)]
    async fn late_timer_limits_admissions_to_a_minimum_until_a_timer_is_on_time() {
        let shedder = LoadShedder::default();
        assert!((0..100).all(|_| shedder.admits(MANY)));

        // Advance the clock while the probe sleeps, to simulate a lagging runtime.
        tokio::time::advance(Duration::from_millis(200)).await;
        tokio::task::yield_now().await;
        assert_eq!([MANY, MANY, OVERLOAD_HANDSHAKES - 1].map(|open| shedder.admits(open)), [true, false, true]);

        sleep_until(Instant::now() + 3 * OVERLOAD_PROBE_INTERVAL).await;
        assert_eq!(shedder.0.lock().probe_due, None, "an idle node runs no timer");
        assert!((0..100).all(|_| shedder.admits(MANY)));
    }

    #[test]
    fn overdue_timer_counts_before_it_fires() {
        let mut overload = Overload::default();
        let due = overload.start_probe(Instant::now());
        let after = |ms| due + Duration::from_millis(ms);
        assert_eq!(
            [90, 100, 101, 199, 200, 201].map(|ms| overload.admits(MANY, after(ms))),
            [true, true, false, false, true, false]
        );
    }
}
