//! Estimates how many of a site's unconfirmed twins are overdue, so that a store that comes online late does not halt a
//! rollout.
//!
//! Twins do not record when a value was delivered. But a twin that has been unconfirmed for the whole settle time
//! appears in every count during that time, so the lowest of those counts is an upper bound on the overdue twins.
//!
//! Storing a delivery time in each twin would enlarge the row of every price. After a failover the elapsed time is
//! unknown, and the settle time is assumed to be over, which at worst pauses a rollout.

use std::time::Duration;

/// The recent counts of one site's unconfirmed twins in one change.
#[derive(Debug)]
pub(crate) struct UnconfirmedHistory {
    /// Pairs of a monotonic time and the number of twins that are overdue from that time on. The twin counts are
    /// strictly increasing, so the list's length is at most the number of twins plus one.
    steps: Vec<(Duration, u64)>,
    /// The numbers of pending and of unconfirmed twins in the previous count.
    previous: (u64, u64),
    /// The number of twins that had confirmed the change, but are unconfirmed again.
    fallen_back: u64,
}

impl Default for UnconfirmedHistory {
    /// Nothing is known about the time before the first count, so the twins in that count are treated as overdue.
    fn default() -> Self {
        Self { steps: vec![(Duration::ZERO, u64::MAX)], previous: (0, 0), fallen_back: 0 }
    }
}

impl UnconfirmedHistory {
    /// Records a count of unconfirmed twins, and returns how many of them may have been unconfirmed for the whole
    /// `settle` time.
    pub(crate) fn record(&mut self, unconfirmed: u64, now: Duration, settle: Duration) -> u64 {
        let lower = self.steps.partition_point(|(_, twins)| *twins < unconfirmed);
        let due = self.steps.get(lower).map_or(now.saturating_add(settle), |(due, _)| *due);
        self.steps.truncate(lower);
        self.steps.push((due, unconfirmed));
        self.steps.iter().rfind(|(due, _)| *due <= now).map_or(0, |(_, twins)| *twins)
    }

    /// Records a count, and returns the number of fallbacks: twins that had confirmed the change, but became
    /// unconfirmed again while their wave was at a gate. No twin is patched at a gate, so any increase in unconfirmed
    /// twins that deliveries do not explain is due to fallbacks. Fallbacks count as overdue at once.
    pub(crate) fn record_fallbacks(&mut self, pending: u64, unconfirmed: u64, is_at_gate: bool) -> u64 {
        let (was_pending, was_unconfirmed) = std::mem::replace(&mut self.previous, (pending, unconfirmed));
        let delivered = was_pending.saturating_sub(pending);
        let rise = unconfirmed.saturating_sub(was_unconfirmed + delivered);
        self.fallen_back = if is_at_gate { unconfirmed.min(self.fallen_back + rise) } else { 0 };
        self.fallen_back
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records each `(minute, unconfirmed twins)` count with a settle time of 30 minutes, and returns the number of
    /// overdue twins after each count.
    fn overdue<const N: usize>(counts: [(u64, u64); N]) -> [u64; N] {
        let (mut history, minutes) = (UnconfirmedHistory::default(), |count: u64| Duration::from_secs(60 * count));
        counts.map(|(minute, unconfirmed)| history.record(unconfirmed, minutes(minute), minutes(30)))
    }

    #[test]
    fn a_store_that_comes_online_late_gets_the_whole_settle_time() {
        assert_eq!(overdue([(0, 0), (100, 200), (110, 20), (129, 20), (130, 20), (131, 0)]), [0, 0, 0, 0, 20, 0]);
    }

    #[test]
    fn a_late_gateway_does_not_excuse_the_silent_devices_of_another() {
        assert_eq!(overdue([(0, 0), (1, 8), (31, 8), (40, 58), (50, 10), (70, 10)]), [0, 0, 8, 8, 8, 10]);
    }

    #[test]
    fn at_a_gate_only_late_deliveries_get_time() {
        let mut history = UnconfirmedHistory::default();
        let counts = [(5, 9, false), (5, 0, false), (5, 2, true), (1, 6, true), (1, 7, true), (1, 0, true)];
        let fallen_back =
            counts.map(|(pending, unconfirmed, is_at_gate)| history.record_fallbacks(pending, unconfirmed, is_at_gate));
        assert_eq!(fallen_back, [0, 0, 2, 2, 3, 0]);
    }

    #[test]
    fn twins_of_unknown_age_get_no_extra_time() {
        assert_eq!(overdue([(0, 8), (1, 9)]), [8, 8]);
    }
}
