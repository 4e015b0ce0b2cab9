//! Exponential backoff and jitter. The caller supplies the random bits, stores the previous delay, and sleeps.

use std::time::Duration;

/// The bounds of a delay that grows with each failure.
///
/// The only state of a backoff is the previous delay or the number of failures, so keeping one for each device costs
/// little memory.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
}

impl Backoff {
    /// Creates a backoff from `min` to `max`, both inclusive. If `min` exceeds `max`, every delay is `max`.
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max }
    }

    /// The delay that follows `previous`: twice as long, clamped to the bounds. Returns the minimum if `previous` is
    /// zero.
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.min).min(self.max)
    }

    /// The minimum delay, doubled `doublings` times, up to the maximum.
    pub fn nth(self, doublings: u32) -> Duration {
        self.min.saturating_mul(2_u32.saturating_pow(doublings)).min(self.max)
    }

    /// The delay that follows `previous`, with decorrelated jitter: a random number of whole milliseconds between the
    /// minimum and three times `previous`, capped at the maximum. This keeps clients that failed together from retrying
    /// together. A `previous` of zero counts as the minimum.
    pub fn decorrelated(self, previous: Duration, random: u64) -> Duration {
        let spread = previous.max(self.min).saturating_mul(3).saturating_sub(self.min);
        (self.min + random_below(spread, random)).min(self.max)
    }
}

/// Lengthens a delay by up to half.
pub fn jitter_up(delay: Duration, random: u64) -> Duration {
    delay + random_below(delay / 2, random)
}

/// Shortens a delay by up to half.
pub fn jitter_down(delay: Duration, random: u64) -> Duration {
    delay.mul_f64(0.5 + (random % 1024) as f64 / 2048.0)
}

fn random_below(limit: Duration, random: u64) -> Duration {
    Duration::from_millis(random % (limit.as_millis() as u64).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN: Duration = Duration::from_millis(50);
    const MAX: Duration = Duration::from_millis(500);
    const BACKOFF: Backoff = Backoff::new(MIN, MAX);

    #[test]
    fn delays_double_from_the_minimum_to_the_maximum() {
        let mut delay = Duration::ZERO;
        for (doublings, expected_ms) in (0..).zip([50, 100, 200, 400, 500, 500]) {
            delay = BACKOFF.after(delay);
            assert_eq!(delay.as_millis(), expected_ms);
            assert_eq!(BACKOFF.nth(doublings), delay);
        }
        assert_eq!(BACKOFF.after(Duration::MAX), MAX);
        assert_eq!(BACKOFF.nth(u32::MAX), MAX);
        assert_eq!(Backoff::new(2 * MAX, MAX).after(Duration::ZERO), MAX);
    }

    #[test]
    fn jittered_delays_stay_within_their_bounds() {
        for random in (0..2048).chain([u64::MAX]) {
            for previous in (0..=500).map(Duration::from_millis) {
                let delay = BACKOFF.decorrelated(previous, random);
                assert!((MIN..=MAX).contains(&delay) && delay < 3 * previous.max(MIN), "{previous:?}, {random}");
            }
            assert!((MAX..MAX * 3 / 2).contains(&jitter_up(MAX, random)));
            assert!((MAX / 2..MAX).contains(&jitter_down(MAX, random)));
            assert_eq!(jitter_up(Duration::ZERO, random), Duration::ZERO);
        }
        assert_eq!(BACKOFF.decorrelated(Duration::ZERO, 99).as_millis(), 149);
    }
}
