//! Counts a cell's recent elections. A cell with repeated elections looks healthy most of the time, but each election
//! disconnects its gateways.

use std::collections::VecDeque;
use std::time::Duration;

use crate::limits::ELECTIONS_COUNTED_FOR;

/// The completed elections that this node has observed. Timestamps are monotonic.
#[derive(Debug, Default)]
pub(super) struct RecentElections {
    /// The latest term that had a leader.
    term: Option<u64>,
    /// When each election was observed, oldest first.
    seen_at: VecDeque<Duration>,
}

impl RecentElections {
    /// Notes that `term` has a leader. The first leader after the node's start was elected at an unknown time, and does
    /// not count.
    pub(super) fn note_leader(&mut self, term: u64, now: Duration) {
        if self.term.replace(term).is_some_and(|before| before != term) {
            self.forget_old(now);
            self.seen_at.push_back(now);
        }
    }

    /// Counts the elections within the last [`ELECTIONS_COUNTED_FOR`].
    pub(super) fn count(&mut self, now: Duration) -> u64 {
        self.forget_old(now);
        self.seen_at.len() as u64
    }

    fn forget_old(&mut self, now: Duration) {
        while self.seen_at.front().is_some_and(|at| now.saturating_sub(*at) >= ELECTIONS_COUNTED_FOR) {
            self.seen_at.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_election_counts_once_and_expires_after_five_minutes() {
        let second = Duration::from_secs;
        let mut elections = RecentElections::default();
        elections.note_leader(7, second(0));
        assert_eq!(elections.count(second(1)), 0, "the leader that the node found at its start");
        for (term, at) in [(7, 5), (8, 10), (8, 11), (11, 100)] {
            elections.note_leader(term, second(at));
        }
        assert_eq!([309, 310, 400].map(|at| elections.count(second(at))), [2, 1, 0]);
    }
}
