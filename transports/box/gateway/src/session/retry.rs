//! The reconnect policy: the delay and the timeout of the next attempt after a failure or a lost session. No I/O.

use std::time::Duration;

use twin_backoff::{Backoff, jitter_up};
use twin_transports::limits::RECONNECT_SPREAD_MAX;
use twin_transports::refuse::RefusalCode;

use crate::limits::{
    ATTEMPT_SPREADS, ATTEMPT_TIMEOUT_MIN, CONNECT_TIMEOUT, NEXT_NODE_AFTER, RETRY_AFTER_MAX, SESSION_GOOD_AFTER,
    STANDBY_PAUSE_MIN,
};
use crate::session::displaced::DisplacementBackoff;
use crate::session::end::SessionEnd;
use crate::session::order::AddressPreference;
use crate::session::pause::{OutageDuration, longest_after, pause, standby_pause};

/// The history of earlier connection attempts, which determines the next attempt's delay, timeout and address order.
#[derive(Debug)]
pub(crate) struct ReconnectState {
    /// The previous delay of the reconnect backoff, or zero.
    backoff: Duration,
    displaced: DisplacementBackoff,
    /// The start of the current outage, if there is one.
    offline_since: Option<Duration>,
    /// When a node last announced a leadership transfer.
    handed_over_at: Option<Duration>,
    /// The timeout of the next attempt.
    attempt_timeout: Duration,
    /// The timeout of the first attempt in an outage: twice the duration of the last successful attempt, within limits.
    initial_timeout: Duration,
    /// The period over which the most recent node asked its gateways to spread their reconnect attempts.
    pub(crate) spread: Duration,
    /// Whether the outbox holds an alarm. If so, the gateway ignores `spread` when it delays its attempts, so that it
    /// reconnects sooner.
    pub(crate) holds_alarm: bool,
    /// The order in which addresses are tried.
    pub(crate) order: AddressPreference,
}

impl ReconnectState {
    pub(crate) fn new() -> Self {
        Self {
            backoff: Duration::ZERO,
            displaced: DisplacementBackoff::default(),
            offline_since: None,
            handed_over_at: None,
            attempt_timeout: ATTEMPT_TIMEOUT_MIN,
            initial_timeout: ATTEMPT_TIMEOUT_MIN,
            spread: Duration::ZERO,
            holds_alarm: false,
            order: AddressPreference::default(),
        }
    }

    /// Returns the timeout of the next attempt, including the welcome. It doubles with each attempt, so a slow network
    /// or an overloaded node eventually gets enough time, while a restarted node is retried soon.
    pub(crate) fn attempt_timeout(&self) -> Duration {
        // When many gateways reconnect at once, an abandoned handshake only adds to the node's load.
        self.attempt_timeout.max(self.spread * ATTEMPT_SPREADS).min(CONNECT_TIMEOUT)
    }

    /// Sets the period over which the node asks its gateways to spread their reconnects. A lower value takes effect
    /// only gradually, because a new leader sends a near-zero period to the first gateways that connect.
    pub(crate) fn set_spread(&mut self, spread: Duration) {
        self.spread = spread.min(RECONNECT_SPREAD_MAX).max(self.spread * 3 / 4);
    }

    /// Returns how long a search waits for one address before it also tries the next. Random jitter keeps the gateways
    /// of a silent node from all trying the next node at once.
    pub(crate) fn next_node_after(&self, random: u64) -> Duration {
        NEXT_NODE_AFTER + Duration::from_millis(random % (self.own_spread().as_millis() as u64 + 1))
    }

    /// Returns the extra time allowed for a handshake while many gateways reconnect, before QUIC counts as blocked or
    /// another node is preferred.
    pub(crate) fn crowd_delay(&self) -> Duration {
        crowd_delay(self.spread)
    }

    /// Returns an estimate of the typical duration of a connection attempt.
    pub(crate) fn usual(&self) -> Duration {
        self.initial_timeout / 2
    }

    /// Starts an outage, unless one is already in progress.
    pub(crate) fn lost(&mut self, now: Duration) {
        self.offline_since.get_or_insert(now);
    }

    /// Ends the outage, and resets the attempt timeout.
    pub(crate) fn found(&mut self) {
        self.offline_since = None;
        self.order.searched(None);
        self.attempt_timeout = self.initial_timeout;
    }

    /// Records that an attempt opened a session after `took`.
    pub(crate) fn connected(&mut self, took: Duration) {
        self.initial_timeout = (took * 2).clamp(ATTEMPT_TIMEOUT_MIN, CONNECT_TIMEOUT);
        self.found();
    }

    /// Returns the delay after a failed attempt, or after a session that lasted for `lived`.
    pub(crate) fn pause(&mut self, end: &SessionEnd, lived: Duration, now: Duration, random: u64) -> Duration {
        self.lost(now);
        self.attempt_timeout = Backoff::new(ATTEMPT_TIMEOUT_MIN, CONNECT_TIMEOUT).after(self.attempt_timeout);
        if end.is(RefusalCode::Unavailable) && !lived.is_zero() {
            self.handed_over_at = Some(now);
        }
        if end.is(RefusalCode::Replaced)
            && let SessionEnd::Refused { retry_after: Some(least), .. } = end.decisive()
        {
            return jitter_up(self.displaced.again(*least, now), random);
        }
        let pause = pause(end, lived, self.absence(now), &mut self.backoff, random);
        let is_sent_on = end.is(RefusalCode::Unavailable) && lived >= SESSION_GOOD_AFTER;
        if self.holds_alarm && is_sent_on { pause.min(STANDBY_PAUSE_MIN) } else { pause }
    }

    /// Returns the delay before retrying a node within a search, while other nodes have not responded yet. Returns
    /// `None` if the node is not to be retried in this search.
    pub(crate) fn repeat_after(&self, end: &SessionEnd, now: Duration, random: u64) -> Option<Duration> {
        let mut absence = self.absence(now);
        let least = match end {
            SessionEnd::Standby(_) => Duration::ZERO,
            SessionEnd::Refused { retry_after, .. } if end.is(RefusalCode::Unavailable) => (*retry_after)?,
            SessionEnd::Refused { retry_after, .. } if end.is(RefusalCode::Busy) => {
                // A busy node is the active node, so its retry delay grows more slowly than the delay for a cluster
                // without a leader.
                absence.longest = longest_after(self.offline_for(now) / 4).max(self.own_spread());
                (*retry_after)?
            }
            // If the node spreads reconnects over a long period, attempt timeouts are long too, so the search may
            // continue for seconds after this handshake failed. Retry the address within this search.
            SessionEnd::Failed(_) if self.spread > ATTEMPT_TIMEOUT_MIN => Duration::ZERO,
            _ => return None,
        };
        Some(standby_pause(absence, random).max(least.min(RETRY_AFTER_MAX)))
    }

    fn own_spread(&self) -> Duration {
        if self.holds_alarm { Duration::ZERO } else { self.spread }
    }

    /// The duration of the current outage.
    pub(crate) fn offline_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.offline_since.unwrap_or(now))
    }

    fn absence(&self, now: Duration) -> OutageDuration {
        let longest = longest_after(self.offline_for(now)).max(self.own_spread());
        OutageDuration { longest, handed_over: self.handed_over_at.map(|at| now.saturating_sub(at)) }
    }
}

/// Returns the extra time that a node may need to respond while its gateways reconnect. `spread` is the period over
/// which they spread their reconnects.
pub(crate) fn crowd_delay(spread: Duration) -> Duration {
    (spread * ATTEMPT_SPREADS).min(CONNECT_TIMEOUT) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the start times of the attempts while no node responds.
    fn attempts(until: Duration) -> Vec<Duration> {
        let mut retry = ReconnectState::new();
        retry.lost(Duration::ZERO);
        let (mut now, mut begun) = (Duration::ZERO, Vec::new());
        while now < until {
            begun.push(now);
            now += retry.attempt_timeout();
            now += retry.pause(&SessionEnd::Failed("no answer".into()), Duration::ZERO, now, u64::MAX / 3);
        }
        begun
    }

    #[test]
    fn attempt_timeout_shrinks_slowly_after_a_new_leader_lowers_the_spread() {
        let mut retry = ReconnectState::new();
        retry.set_spread(2 * SECOND);
        retry.set_spread(Duration::ZERO);
        assert_eq!(retry.attempt_timeout(), CONNECT_TIMEOUT);
        (0..20).for_each(|_| retry.set_spread(Duration::ZERO));
        assert_eq!(retry.attempt_timeout(), ATTEMPT_TIMEOUT_MIN);
    }

    #[test]
    fn retries_are_spread_unless_an_alarm_is_queued() {
        let busy = SessionEnd::Refused {
            code: "busy".into(),
            message: String::new(),
            retry_after: Some(SECOND / 2),
            next: None,
        };
        let mut retry = ReconnectState::new();
        retry.lost(Duration::ZERO);
        let longest_s = |retry: &ReconnectState, end, now| {
            (0..20_000).filter_map(|random| retry.repeat_after(end, now, random)).max().map(|pause| pause.as_secs())
        };
        assert_eq!([16, 160].map(|away_s| longest_s(&retry, &busy, away_s * SECOND)), [Some(1), Some(9)]);
        assert_eq!(retry.repeat_after(&SessionEnd::Failed(String::new()), SECOND, 0), None);
        retry.set_spread(8 * SECOND);
        let standby = SessionEnd::Standby(String::new());
        for (holds_alarm, seconds) in [(false, 7), (true, 1)] {
            retry.holds_alarm = holds_alarm;
            assert_eq!([&busy, &standby].map(|end| longest_s(&retry, end, SECOND)), [Some(seconds); 2]);
            assert_eq!(retry.next_node_after(5_000) == NEXT_NODE_AFTER, holds_alarm);
        }
    }

    #[test]
    fn unreachable_node_is_retried_often_at_first_and_rarely_later() {
        assert!(attempts(4 * SECOND).len() >= 3, "{:?}", attempts(4 * SECOND));
        let day = attempts(24 * 3600 * SECOND).len();
        assert!((24 * 3600 / 45..24 * 3600 / 12).contains(&day), "{day}");
    }

    #[test]
    fn displacement_backoff_grows_despite_good_sessions_in_between() {
        let (mut retry, mut now, mut pauses) = (ReconnectState::new(), Duration::ZERO, Vec::new());
        let refused = |code: RefusalCode| SessionEnd::Refused {
            code: code.as_str().into(),
            message: String::new(),
            retry_after: code.retry_after(),
            next: None,
        };
        for _ in 0..6 {
            let pause = retry.pause(&refused(RefusalCode::Replaced), 15 * SECOND, now, 0);
            // The node has since seen the other box's outbox, so the next attempt is refused as stale.
            now += pause + retry.pause(&refused(RefusalCode::StaleBoot), Duration::ZERO, now + pause, 0) + 15 * SECOND;
            pauses.push(pause.as_secs());
        }
        assert_eq!(pauses, [5, 10, 20, 40, 80, 160]);
    }

    #[test]
    fn attempt_timeout_adapts_to_the_last_connection_time() {
        let mut retry = ReconnectState::new();
        retry.connected(3 * SECOND);
        assert_eq!(retry.attempt_timeout(), 6 * SECOND);
        retry.connected(Duration::from_millis(5));
        assert_eq!(retry.attempt_timeout(), ATTEMPT_TIMEOUT_MIN);
    }
}
