//! Tracks the typical latency of a node's log writes, and decides when a disk is slow.
//!
//! A disk is slow if its writes take much longer than another node's. The typical latency is a median, so a single
//! pause of the machine does not affect it.
//!
//! **Invariant:** leadership does not flap between two slow disks, because a node keeps reporting its highest typical
//! latency for a while.

use std::collections::VecDeque;
use std::iter::repeat_n;
use std::time::Duration;

use crate::limits::{
    ROUNDS_SAMPLE_INTERVAL, ROUNDS_SAMPLES_MIN, ROUNDS_WINDOW, SLOW_DISK_PENALTY, SLOW_ROUND_MIN, SLOWER_TIMES,
};

/// Limits the weight of a long log write in the median. The write counts as one sample for each sampling interval that
/// it spans, up to `ROUNDS_SAMPLES_MIN / LONG_ROUND_PART` samples.
const LONG_ROUND_PART: usize = 3;

/// Returns true if a node whose typical write latency is `own` is too slow to lead, compared with a node whose latency
/// is `other`.
pub(super) fn is_slow_compared_to(own: Duration, other: Duration) -> bool {
    own >= SLOW_ROUND_MIN && own >= other * SLOWER_TIMES
}

/// The recent latencies of a node's log writes. Timestamps are monotonic.
#[derive(Debug, Default)]
pub(super) struct LogWriteLatencies {
    /// The cumulative number of log writes at the time of the last sample. `took` is their total duration.
    rounds: u64,
    took: Duration,
    /// The sample time and mean write latency of each interval that had a write.
    samples: VecDeque<(Duration, Duration)>,
    /// The median of the samples.
    usual: Option<Duration>,
    /// The time and value of the highest recent median.
    slowest: Option<(Duration, Duration)>,
}

impl LogWriteLatencies {
    /// Records a sample, given the cumulative count and duration of log writes.
    pub(super) fn sample(&mut self, rounds: u64, took: Duration, now: Duration) {
        let new = u32::try_from(rounds.saturating_sub(self.rounds)).unwrap_or(u32::MAX);
        if let Some(round) = took.saturating_sub(self.took).checked_div(new) {
            let lasted = 1 + (round.as_millis() / ROUNDS_SAMPLE_INTERVAL.as_millis()) as usize;
            self.samples.extend(repeat_n((now, round), lasted.min(ROUNDS_SAMPLES_MIN / LONG_ROUND_PART)));
            (self.rounds, self.took) = (rounds, took);
        }
        self.samples.retain(|(at, _)| now.saturating_sub(*at) < ROUNDS_WINDOW);
        self.usual = self.median();
        let is_over = |at| now.saturating_sub(at) >= SLOW_DISK_PENALTY;
        if let Some(usual) = self.usual
            && self.slowest.is_none_or(|(at, slowest)| usual >= slowest || is_over(at))
        {
            self.slowest = Some((now, usual));
        }
    }

    fn median(&self) -> Option<Duration> {
        let mut rounds: Vec<Duration> = self.samples.iter().map(|(_, round)| *round).collect();
        rounds.sort_unstable();
        rounds.get(rounds.len() / 2).copied().filter(|_| rounds.len() >= ROUNDS_SAMPLES_MIN)
    }

    /// The current median write latency; `None` if there are too few samples.
    pub(super) fn usual(&self) -> Option<Duration> {
        self.usual
    }

    /// The highest recent median, which is reported to the other nodes.
    pub(super) fn slowest(&self) -> Option<Duration> {
        self.usual.and(self.slowest).map(|(_, slowest)| slowest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Duration = Duration::from_micros(300);
    const SLOW: Duration = Duration::from_millis(100);

    /// A simulated node whose write latency is sampled once a second.
    #[derive(Default)]
    struct Node {
        times: LogWriteLatencies,
        rounds: u64,
        took: Duration,
        now: Duration,
    }

    impl Node {
        /// Simulates `seconds` seconds, each with `rounds` log writes of latency `round`.
        fn pass(&mut self, seconds: u64, rounds: u32, round: Duration) -> &mut Self {
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                self.rounds += u64::from(rounds);
                self.took += round * rounds;
                self.times.sample(self.rounds, self.took, self.now);
            }
            self
        }

        fn hands_over_to(&self, other: &Self) -> bool {
            self.times.usual().zip(other.times.slowest()).is_some_and(|(own, other)| is_slow_compared_to(own, other))
        }
    }

    #[test]
    fn leadership_moves_from_a_persistently_slow_disk_to_a_fast_one() {
        let (mut leader, mut other) = (Node::default(), Node::default());
        leader.pass(60, 20, QUICK).pass(10, 8, SLOW);
        other.pass(70, 20, QUICK);
        assert!(!leader.hands_over_to(&other), "it may be for a moment");
        leader.pass(10, 8, SLOW);
        assert!(leader.hands_over_to(&other) && !other.hands_over_to(&leader));
    }

    #[test]
    fn leadership_stays_if_all_disks_are_slow_the_disk_is_fast_enough_or_samples_are_missing() {
        let (mut slow, mut other) = (Node::default(), Node::default());
        slow.pass(60, 8, SLOW);
        assert!(!slow.hands_over_to(&other), "it has written nothing");
        other.pass(60, 8, SLOW / 5);
        assert!(!slow.hands_over_to(&other), "they share a disk that is busy");
        let (mut disk, mut flash) = (Node::default(), Node::default());
        disk.pass(60, 20, 30 * QUICK);
        flash.pass(60, 20, QUICK);
        assert!(!disk.hands_over_to(&flash), "a hard disk is quick enough");
        slow.pass(60, 0, SLOW);
        assert!(!slow.hands_over_to(&flash), "nothing is written");
    }

    #[test]
    fn occasional_pauses_are_ignored_but_consistently_long_writes_count_as_slow() {
        let (mut leader, mut other) = (Node::default(), Node::default());
        other.pass(60, 20, QUICK);
        leader.pass(30, 20, QUICK);
        for _ in 0..10 {
            leader.pass(3, 0, QUICK).pass(1, 1, Duration::from_secs(4)).pass(8, 20, QUICK);
            assert!(!leader.hands_over_to(&other));
        }
        for _ in 0..8 {
            leader.pass(3, 0, QUICK).pass(1, 1, Duration::from_secs(4));
        }
        assert!(leader.hands_over_to(&other));
    }

    #[test]
    fn leadership_does_not_flap_between_alternately_slow_disks() {
        let (mut first, mut second) = (Node::default(), Node::default());
        first.pass(60, 8, SLOW);
        second.pass(60, 20, QUICK);
        assert!(first.hands_over_to(&second));
        // As soon as the second node leads, its disk becomes slow, and the first node's disk becomes fast.
        let mut kept = 0;
        while !second.hands_over_to(&first) {
            first.pass(1, 20, QUICK);
            second.pass(1, 8, SLOW);
            kept += 1;
        }
        assert!(kept >= SLOW_DISK_PENALTY.as_secs(), "{kept} s");
    }
}
