//! Makes a batch wait, for a bounded time, while the cell is busy or has no leader.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

/// The items to retry after a `Busy` refusal, and the deadline after which the batch stops waiting.
#[derive(Debug, Default)]
pub(super) struct BusyRetry {
    waiting: BTreeSet<u64>,
    retry_at: Option<Instant>,
    give_up_at: Option<Instant>,
}

impl BusyRetry {
    /// Resets the timeout, because the cell accepts commands again.
    pub(super) fn reset_timeout(&mut self) {
        self.give_up_at = None;
    }

    /// Whether the batch may still wait for a busy cell. The timeout starts at the first call after a reset.
    pub(super) fn may_wait(&mut self, now: Instant, timeout: Duration) -> bool {
        now < *self.give_up_at.get_or_insert(now + timeout)
    }

    /// Schedules the item for a retry, no earlier than `at`. Returns true if no other item was waiting.
    pub(super) fn add(&mut self, item: u64, at: Instant) -> bool {
        let is_first = self.waiting.is_empty();
        self.waiting.insert(item);
        self.retry_at = Some(self.retry_at.map_or(at, |known| known.max(at)));
        is_first
    }

    /// Whether any item is waiting for a retry. No other item may be submitted meanwhile, because it would overtake the
    /// waiting items.
    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// When the waiting items are due for their retry.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.retry_at.filter(|_| self.is_waiting())
    }

    /// Removes and returns the waiting items, in order, if their retry is due.
    pub(super) fn take_due(&mut self, now: Instant) -> BTreeSet<u64> {
        if self.retry_at().is_none_or(|at| now < at) {
            return BTreeSet::new();
        }
        self.retry_at = None;
        std::mem::take(&mut self.waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn items_are_retried_in_order_when_due() {
        let now = Instant::now();
        let mut stall = BusyRetry::default();
        assert!(stall.take_due(now).is_empty());
        assert!(stall.add(7, now + 50 * MS));
        assert!(!stall.add(3, now + 40 * MS));
        assert!(stall.take_due(now + 49 * MS).is_empty());
        assert_eq!(stall.take_due(now + 50 * MS).into_iter().collect::<Vec<_>>(), [3, 7]);
        assert!(!stall.is_waiting());
    }

    #[test]
    fn busy_timeout_stays_expired_until_it_is_reset() {
        let now = Instant::now();
        let mut stall = BusyRetry::default();
        assert!(stall.may_wait(now, 10 * MS));
        assert!(stall.may_wait(now + 9 * MS, 10 * MS));
        assert!(!stall.may_wait(now + 10 * MS, 10 * MS));
        assert!(!stall.may_wait(now + 99 * MS, 10 * MS), "it is not given twice");
        stall.reset_timeout();
        assert!(stall.may_wait(now + 99 * MS, 10 * MS));
    }
}
