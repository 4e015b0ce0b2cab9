//! Measures how long a store is unavailable after the active node fails.

use std::time::{Duration, Instant};

use crate::measure::MedianWithRange;

/// Time allowed after a fault for the old active node's last acks to reach the journals. No other node can lead this
/// early, since followers wait 600 ms for a leader.
const SETTLED_AFTER: Duration = Duration::from_millis(300);

/// A takeover, as the gateways saw it.
pub(super) struct ObservedTakeover {
    ended_at: Instant,
    /// Each gateway's count of acknowledgements before the takeover.
    before: Vec<u64>,
    first: Option<Duration>,
    last: Option<Duration>,
}

impl ObservedTakeover {
    /// Starts timing. Call this when the active node fails.
    pub(super) fn begin() -> Self {
        Self { ended_at: Instant::now(), before: Vec::new(), first: None, last: None }
    }

    /// Records each gateway's current count of acknowledged reports.
    pub(super) fn record(&mut self, acks: &[u64]) {
        self.record_after(self.ended_at.elapsed(), acks);
    }

    fn record_after(&mut self, elapsed: Duration, acks: &[u64]) {
        if elapsed < SETTLED_AFTER || self.before.is_empty() {
            acks.clone_into(&mut self.before);
            return;
        }
        let mut gateways = acks.iter().zip(&self.before).map(|(now, before)| now > before);
        if self.first.is_none() && gateways.clone().any(|goes_on| goes_on) {
            self.first = Some(elapsed);
        }
        if self.last.is_none() && gateways.all(|goes_on| goes_on) {
            self.last = Some(elapsed);
        }
    }

    /// Returns whether every gateway receives acknowledgements again.
    pub(super) fn is_over(&self) -> bool {
        self.last.is_some()
    }
}

/// The durations of takeovers of one kind, in seconds: from the fault to the first acknowledged write, and from there
/// until every gateway has an acknowledged write.
#[derive(Clone, Debug, Default)]
pub(crate) struct TakeoverDurations {
    first_s: Vec<f64>,
    last_s: Vec<f64>,
    /// The longest stall of the machine during each takeover.
    still: Vec<Duration>,
}

impl TakeoverDurations {
    /// Records a completed takeover. `stood_still` returns the machine's longest stall within an interval.
    pub(super) fn add(&mut self, takeover: &ObservedTakeover, stood_still: impl FnOnce(Instant, Instant) -> Duration) {
        if let (Some(first), Some(last)) = (takeover.first, takeover.last) {
            self.first_s.push(first.as_secs_f64());
            self.last_s.push(last.saturating_sub(first).as_secs_f64());
            self.still.push(stood_still(takeover.ended_at, takeover.ended_at + last));
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.first_s.len()
    }

    /// Counts the takeovers whose time to the first ack, minus the machine's longest stall, exceeded `goal`.
    pub(crate) fn later_than(&self, goal: Duration) -> usize {
        self.first_s
            .iter()
            .zip(&self.still)
            .filter(|(first_s, still)| **first_s > (goal + **still).as_secs_f64())
            .count()
    }

    pub(crate) fn first_s(&self) -> MedianWithRange {
        MedianWithRange::of(self.first_s.iter().copied())
    }

    pub(crate) fn last_s(&self) -> MedianWithRange {
        MedianWithRange::of(self.last_s.iter().copied())
    }

    /// Returns a note on how many takeovers coincided with a stall of the test machine; empty if none did.
    pub(crate) fn disturbed(&self) -> String {
        let disturbed = self.still.iter().filter(|still| !still.is_zero()).count();
        match self.still.iter().max() {
            Some(longest) if disturbed > 0 => {
                format!("; the machine itself stood still in {disturbed} of them, for up to {} ms", longest.as_millis())
            }
            _ => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takeover_ends_with_the_last_gateway_and_ignores_late_acks_of_the_old_node() {
        let mut takeover = ObservedTakeover::begin();
        for (ms, acks) in [(0, [5, 5]), (200, [6, 5]), (1500, [6, 5]), (1600, [6, 9]), (1900, [7, 9]), (2500, [8, 10])]
        {
            assert_eq!(takeover.is_over(), ms > 1900);
            takeover.record_after(Duration::from_millis(ms), &acks);
        }
        let mut takeovers = TakeoverDurations::default();
        takeovers.add(&takeover, |from, to| (to - from).saturating_sub(Duration::from_millis(1900)));
        assert_eq!((takeovers.first_s().median, takeovers.last_s().median), (1.6, 0.3));
        assert_eq!(takeovers.disturbed(), "");
        takeovers.add(&takeover, |_, _| Duration::from_millis(70));
        assert!(takeovers.disturbed().ends_with("stood still in 1 of them, for up to 70 ms"));
        assert_eq!([1500, 1590, 1610].map(|ms| takeovers.later_than(Duration::from_millis(ms))), [2, 1, 0]);
    }
}
