//! The reconnect backoff of a gateway whose session was replaced by another session with the same credentials. Does no
//! I/O.
//!
//! The node accepts the box that connected last. So two boxes with the same credentials, such as an old box that is
//! plugged in again beside its replacement, would take all of their site's devices from each other for ever. **To limit
//! this flapping,** a displaced gateway doubles its reconnect delay each time. Once the other box is gone, the gateway
//! waits at most about as long as the two boxes ran together.

use std::time::Duration;

use twin_backoff::Backoff;

use crate::limits::{DISPLACED_PAUSE_MAX, DISPLACED_SETTLED_PAUSES};

/// The backoff state after displacements.
#[derive(Debug, Default)]
pub(crate) struct DisplacementBackoff {
    /// The most recent reconnect delay.
    pause: Duration,
    /// The time at which the most recent delay ends. May be in the past.
    back_at: Duration,
}

impl DisplacementBackoff {
    /// Records another displacement and returns the reconnect delay, which is at least `least`, the delay that the node
    /// requested.
    pub(crate) fn again(&mut self, least: Duration, now: Duration) -> Duration {
        let stayed = now.saturating_sub(self.back_at);
        if stayed > DISPLACED_SETTLED_PAUSES * self.pause {
            self.pause = Duration::ZERO;
        }
        self.pause = Backoff::new(least, DISPLACED_PAUSE_MAX).after(self.pause);
        self.back_at = now + self.pause;
        self.pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEAST: Duration = Duration::from_secs(5);
    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn boxes_with_the_same_credentials_displace_each_other_rarely() {
        let mut boxes = [DisplacementBackoff::default(), DisplacementBackoff::default()];
        let (mut now, mut times) = (Duration::ZERO, 0);
        while now < 24 * HOUR {
            now += boxes[times % 2].again(LEAST, now);
            times += 1;
        }
        assert!(times < 24 * 6 + 20, "{times} times in a day");
    }

    #[test]
    fn backoff_resets_after_a_long_session_and_is_capped() {
        let mut displaced = DisplacementBackoff::default();
        for hour in 1..10 {
            assert_eq!(displaced.again(LEAST, hour * HOUR), LEAST);
        }
        assert_eq!(displaced.again(10 * HOUR, 10 * HOUR), DISPLACED_PAUSE_MAX, "a node is not believed without bound");
    }
}
