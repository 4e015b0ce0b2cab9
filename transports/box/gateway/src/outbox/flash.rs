//! The flash write budget: a token bucket on the monotonic clock, whose balance survives restarts.
//!
//! The bucket holds at most one day's budget, and refills evenly over a day. It counts the bytes that redb writes to
//! the file, in whole blocks ([`super::space`]), but not the overhead of the file system or the flash. Some writes are
//! mandatory: removals of acked messages, dead letters, device rows, and messages already accepted. So the balance can
//! become negative, and must recover before new messages that need a write are accepted.
//!
//! **A restart does not raise the balance.** The file stores a lower bound: the balance minus one step, where a step is
//! the daily budget divided by `FLASH_STEP_PART`. The bound is written as part of a commit that happens anyway. It is
//! updated when the balance falls below it, or has refilled to four steps above it. So a crash lowers the balance by up
//! to one step, plus the amount refilled since the bound was written. A crash can raise the balance only if the latest
//! commits, usually just one, took it below the stored bound, and only by that difference. The budget does not refill
//! while the gateway is off, because no clock measures that time.

use std::time::Duration;

use crate::limits::{FLASH_RESERVE_PART, FLASH_RETRY_AFTER_MIN, FLASH_SCARCE_PART, FLASH_STEP_PART};

const DAY_MS: u128 = 24 * 60 * 60 * 1000;

/// The daily budget of bytes written to flash, which may be unlimited.
#[derive(Debug)]
pub(crate) struct FlashWriteBudget {
    /// The daily budget; 0 means unlimited.
    day_bytes: i64,
    left_bytes: i64,
    /// The remaining budget as recorded in the file.
    stored_bytes: Option<i64>,
    /// The bytes written since the gateway started that have already been deducted from the budget.
    paid_bytes: u64,
    /// The time up to which refills have been added to the balance.
    refilled: Option<Duration>,
}

impl FlashWriteBudget {
    /// Builds the budget from the balance stored in the file. Without a stored balance, it starts full.
    pub(crate) fn load(day_bytes: Option<u64>, stored_bytes: Option<i64>) -> Self {
        let day_bytes = day_bytes.map_or(0, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX));
        let left_bytes = stored_bytes.unwrap_or(day_bytes).min(day_bytes);
        Self { day_bytes, left_bytes, stored_bytes, paid_bytes: 0, refilled: None }
    }

    /// Updates the balance to time `now`. `written_bytes` is the total written since the gateway started.
    pub(crate) fn advance(&mut self, now: Duration, written_bytes: u64) {
        if self.day_bytes == 0 {
            return;
        }
        self.left_bytes -= written_bytes.saturating_sub(self.paid_bytes).cast_signed();
        self.paid_bytes = written_bytes;
        let since = *self.refilled.get_or_insert(now);
        let day_bytes = self.day_bytes.cast_unsigned();
        let gained = now.saturating_sub(since).as_millis() * u128::from(day_bytes) / DAY_MS;
        if gained == 0 {
            return;
        }
        self.left_bytes = self.left_bytes.saturating_add(i64::try_from(gained).unwrap_or(i64::MAX)).min(self.day_bytes);
        // Advance `refilled` only by the time needed to refill the `gained` whole bytes, so that the remainder carries
        // over.
        let took_ms = (gained * DAY_MS).div_ceil(u128::from(day_bytes));
        self.refilled = Some(since + Duration::from_millis(u64::try_from(took_ms).unwrap_or(u64::MAX)));
    }

    /// The remaining budget, or zero if it is overdrawn; `None` if there is no budget.
    pub(crate) fn left_bytes(&self) -> Option<u64> {
        (self.day_bytes > 0).then_some(self.left_bytes.max(0).cast_unsigned())
    }

    /// How close the budget is to exhaustion: 0 until half of it is used, rising to 1 when only the reserve is left.
    pub(crate) fn scarcity(&self) -> f64 {
        let from = self.day_bytes / FLASH_SCARCE_PART;
        let to = self.reserve_bytes();
        if self.left_bytes >= from {
            return 0.0;
        }
        (((from - self.left_bytes) as f64) / ((from - to).max(1) as f64)).min(1.0)
    }

    fn reserve_bytes(&self) -> i64 {
        self.day_bytes / FLASH_RESERVE_PART
    }

    /// Returns whether the budget allows a write. If `reserve` is set, the write may use the reserve.
    pub(crate) fn allows(&self, reserve: bool) -> bool {
        self.day_bytes == 0 || self.left_bytes > if reserve { 0 } else { self.reserve_bytes() }
    }

    /// Time until the budget allows a write again, if nothing is written meanwhile.
    pub(crate) fn retry_after(&self, reserve: bool) -> Duration {
        let missing = (if reserve { 0 } else { self.reserve_bytes() }) + 1 - self.left_bytes;
        let ms =
            u128::from(missing.max(0).cast_unsigned()) * DAY_MS / u128::from(self.day_bytes.max(1).cast_unsigned()) + 1;
        Duration::from_millis(u64::try_from(ms).unwrap_or(u64::MAX)).max(FLASH_RETRY_AFTER_MIN)
    }

    /// Returns the balance to store with the next commit, or `None` if the stored value is still a close lower bound.
    pub(crate) fn next_stored_balance(&mut self) -> Option<i64> {
        if self.day_bytes == 0 {
            return None;
        }
        let step = self.day_bytes / FLASH_STEP_PART;
        let told = self.left_bytes - step;
        if self.stored_bytes.is_some_and(|filed| (filed..filed.saturating_add(4 * step)).contains(&self.left_bytes)) {
            return None;
        }
        self.stored_bytes = Some(told);
        Some(told)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn budget_refills_evenly_up_to_one_day() {
        let mut flash = FlashWriteBudget::load(Some(24_000), None);
        flash.advance(HOUR, 0);
        flash.advance(HOUR, 20_000);
        assert_eq!(flash.left_bytes(), Some(4_000));
        // Refilling in many small time steps adds as much as refilling in one large step.
        for second in 1..=3600 {
            flash.advance(HOUR + Duration::from_secs(second), 20_000);
        }
        assert_eq!(flash.left_bytes(), Some(5_000));
        flash.advance(100 * HOUR, 20_000);
        assert_eq!(flash.left_bytes(), Some(24_000));
    }

    #[test]
    fn overdraft_is_repaid_before_writes_are_allowed() {
        let mut flash = FlashWriteBudget::load(Some(24_000), None);
        flash.advance(HOUR, 30_000);
        assert!(!flash.allows(true) && flash.left_bytes() == Some(0));
        let after = flash.retry_after(true);
        assert!(after > 6 * HOUR && after < 7 * HOUR, "{after:?}");
        flash.advance(HOUR + after, 30_000);
        assert!(flash.allows(true) && !flash.allows(false));
        let after = flash.retry_after(false);
        flash.advance(8 * HOUR + after, 30_000);
        assert!(flash.allows(false));
    }

    #[test]
    fn stored_balance_is_a_lower_bound_and_rarely_written() {
        let mut flash = FlashWriteBudget::load(Some(64_000), None);
        let (mut filed, mut told) = (None, 0);
        for written in 0..500u64 {
            flash.advance(HOUR, written * 100);
            if let Some(left) = flash.next_stored_balance() {
                (filed, told) = (Some(left), told + 1);
            }
            assert!(filed.unwrap() <= flash.left_bytes, "{filed:?} of {}", flash.left_bytes);
        }
        assert!((45..60).contains(&told), "{told}");
        let restarted = FlashWriteBudget::load(Some(64_000), filed);
        assert!(restarted.left_bytes <= flash.left_bytes && restarted.left_bytes > flash.left_bytes - 2_000);
    }

    #[test]
    fn unlimited_budget_is_never_scarce() {
        let mut flash = FlashWriteBudget::load(None, None);
        flash.advance(HOUR, u64::MAX);
        assert!(flash.allows(false) && flash.left_bytes().is_none() && flash.next_stored_balance().is_none());
        assert!(flash.scarcity().abs() < f64::EPSILON);
    }
}
