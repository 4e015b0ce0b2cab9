//! Decides which neighbours a gateway without a link tries as relays, and when. No I/O.

use std::time::Duration;

use tokio::time::Instant;
use twin_backoff::Backoff;

use crate::limits::{NEIGHBOURS_AGAIN_MAX, NEIGHBOURS_AGAIN_MIN, NEIGHBOURS_ASKED_MAX};

/// Tries a few neighbours per round, so that the gateways of a large site do not all contact each other during an
/// outage.
#[derive(Debug, Default)]
pub(super) struct NeighbourPolling {
    /// The time of the next round; `None` means immediately.
    pub(super) next_at: Option<Instant>,
    pause: Duration,
    /// The number of neighbours tried in the current pass over the list.
    asked: usize,
    /// The value of [`LanState::relay_recoveries`](super::state::LanState::relay_recoveries) at the start of the last
    /// round.
    pub(super) relay_recoveries: u64,
}

impl NeighbourPolling {
    /// Returns the addresses for this round: all `likely` relays, then `others` in round-robin order, up to
    /// `NEIGHBOURS_ASKED_MAX` in total.
    pub(super) fn next(
        &mut self,
        likely: Vec<String>,
        others: Vec<String>,
        relay_recoveries: u64,
        now: Instant,
    ) -> Vec<String> {
        let others: Vec<String> = others.into_iter().filter(|other| !likely.contains(other)).collect();
        let count = others.len().min(NEIGHBOURS_ASKED_MAX.saturating_sub(likely.len()));
        let mut asked = likely;
        asked.extend(others.iter().cycle().skip(self.asked).take(count).cloned());
        self.asked += count;
        self.pause = self.pause.max(NEIGHBOURS_AGAIN_MIN);
        (self.next_at, self.relay_recoveries) = (Some(now + self.pause), relay_recoveries);
        if self.asked >= others.len() {
            self.asked = 0;
            self.pause = Backoff::new(NEIGHBOURS_AGAIN_MIN, NEIGHBOURS_AGAIN_MAX).after(self.pause);
        }
        asked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(numbers: std::ops::Range<usize>) -> Vec<String> {
        numbers.map(|number| format!("g{number}:1")).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn likely_relay_is_tried_every_round_and_the_others_round_robin() {
        let (mut rounds, others, likely) = (NeighbourPolling::default(), names(0..63), names(7..8));
        let mut asked = Vec::new();
        while asked.len() < others.len() - 1 {
            let round = rounds.next(likely.clone(), others.clone(), 0, Instant::now());
            assert!(round.len() <= NEIGHBOURS_ASKED_MAX && round[0] == likely[0]);
            asked.extend(round.into_iter().skip(1));
        }
        assert_eq!(asked[..7], names(0..7));
        asked.sort();
        asked.dedup();
        assert_eq!(asked.len(), others.len() - 1, "nobody twice before all were asked");
    }

    #[tokio::test(start_paused = true)]
    async fn rounds_back_off_while_no_neighbour_relays() {
        let (mut rounds, now, mut pauses) = (NeighbourPolling::default(), Instant::now(), Vec::new());
        for _ in 0..10 {
            assert_eq!(rounds.next(Vec::new(), names(0..2), 0, now).len(), 2);
            pauses.push(rounds.next_at.unwrap() - now);
        }
        assert!(pauses.windows(2).all(|pair| pair[0] <= pair[1]), "{pauses:?}");
        assert_eq!((pauses[0], pauses[9]), (NEIGHBOURS_AGAIN_MIN, NEIGHBOURS_AGAIN_MAX));
        assert!(rounds.next(Vec::new(), Vec::new(), 0, now).is_empty());
    }
}
