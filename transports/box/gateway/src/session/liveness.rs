//! Detects a silent node from a connection's packet counters. Does no I/O.
//!
//! QUIC probes a silent peer at growing intervals, and gives up only after the idle timeout, so a node that was killed
//! and quickly restarted would go unnoticed for seconds. The gateway therefore checks that packets arrive when
//! expected. A packet is expected if the gateway has sent anything since it last received a packet, because any packet
//! with content is acknowledged within a round trip.

use std::time::Duration;

use twin_transports::link::Link;

use crate::limits::{CROWD_SPREADS, SILENCE_FALSE_ALARMS_MAX, SILENCE_MAX, SILENCE_ROUND_TRIPS, SILENCE_TICK};
use crate::session::retry::crowd_delay;

/// A snapshot of a connection's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TrafficCounters {
    /// Packets sent.
    pub(crate) sent: u64,
    /// Packets received.
    pub(crate) received: u64,
    /// The link's estimated round-trip time.
    pub(crate) round_trip: Duration,
}

impl TrafficCounters {
    /// Reads the link's current counters.
    pub(crate) fn of(link: &Link) -> Self {
        let path = link.path();
        Self { sent: path.sent, received: path.received, round_trip: path.round_trip }
    }
}

/// The verdict on whether the node is responding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LivenessVerdict {
    /// No packet from the node is expected.
    Quiet,
    /// A packet from the node is expected, or has just arrived.
    Waiting,
    /// A response is overdue. The gateway should send a probe, which the node answers immediately.
    Overdue,
    /// The node has not responded within the silence timeout.
    Silent,
}

/// Monitors one connection for a silent node.
#[derive(Debug)]
pub(crate) struct LivenessMonitor {
    received: u64,
    /// The value of the sent-packet counter at the last check that found a newly received packet.
    sent_then: u64,
    waiting_since: Option<Duration>,
    was_silent: bool,
    false_alarms: u32,
    /// Added to the silence timeout, so that the gateways of a failed node do not all reconnect at the same moment.
    jitter: Duration,
    crowd: Option<ReconnectingCrowd>,
}

/// A grace period at the start of a session, during which the node's other gateways may still be reconnecting.
#[derive(Clone, Copy, Debug)]
struct ReconnectingCrowd {
    until: Duration,
    /// Extra time added to the silence timeout if the gateway starts waiting for a packet before `until`.
    delay: Duration,
}

impl LivenessMonitor {
    /// Creates a monitor from a connection's current counters and 64 random bits.
    pub(crate) fn new(now: TrafficCounters, random: u64) -> Self {
        let jitter = Duration::from_millis(random % (SILENCE_MAX.as_millis() as u64 / 2));
        Self {
            received: now.received,
            sent_then: now.sent,
            waiting_since: None,
            was_silent: false,
            false_alarms: 0,
            jitter,
            crowd: None,
        }
    }

    /// Lengthens the silence timeout while other gateways may still be reconnecting. `spread` is the period over which
    /// the node asks gateways to spread their reconnects. A node that is busy with reconnects responds late, and a
    /// second connection would only add to its load.
    pub(crate) fn expect_crowd(&mut self, spread: Duration, now: Duration) {
        self.crowd = Some(ReconnectingCrowd { until: now + spread * CROWD_SPREADS, delay: crowd_delay(spread) });
    }

    /// Ends the grace period set by `expect_crowd` if the outbox holds an alarm. `holds_alarm` is called only during
    /// that period.
    pub(crate) fn hurry_for_alarm(&mut self, holds_alarm: impl FnOnce() -> bool) {
        self.crowd = self.crowd.filter(|_| !holds_alarm());
    }

    /// Returns a verdict on whether the node is responding, based on the current counters.
    pub(crate) fn check(&mut self, counters: TrafficCounters, now: Duration) -> LivenessVerdict {
        self.crowd = self.crowd.filter(|crowd| self.waiting_since.unwrap_or(now) < crowd.until);
        if counters.received != self.received {
            if std::mem::take(&mut self.was_silent) {
                // The node was slow, not down. Lengthen the timeout: new connections would only add load to an
                // overloaded node or network.
                self.false_alarms = (self.false_alarms + 1).min(SILENCE_FALSE_ALARMS_MAX);
            }
            self.received = counters.received;
            self.sent_then = counters.sent;
            self.waiting_since = None;
            return LivenessVerdict::Waiting;
        }
        if counters.sent == self.sent_then {
            return LivenessVerdict::Quiet;
        }

        let waited = now.saturating_sub(*self.waiting_since.get_or_insert(now));
        let crowd_delay = self.crowd.map_or(Duration::ZERO, |crowd| crowd.delay);
        let usual = counters.round_trip * SILENCE_ROUND_TRIPS;
        let silent_after = (SILENCE_MAX + self.jitter).max(usual) * (1 << self.false_alarms) + crowd_delay;
        if waited >= silent_after {
            self.was_silent = true;
            LivenessVerdict::Silent
        } else if waited >= SILENCE_TICK.max(counters.round_trip * 2) + crowd_delay {
            LivenessVerdict::Overdue
        } else {
            LivenessVerdict::Waiting
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(sent: u64, received: u64) -> TrafficCounters {
        TrafficCounters { sent, received, round_trip: Duration::from_millis(1) }
    }

    /// Simulates a period in which no packet arrives, and returns each change of verdict with its time in milliseconds.
    fn verdicts(
        liveness: &mut LivenessMonitor,
        counters: TrafficCounters,
        from_ms: u64,
    ) -> Vec<(u64, LivenessVerdict)> {
        let mut seen: Vec<(u64, LivenessVerdict)> = Vec::new();
        for ms in (0..20_000).step_by(100) {
            let sign = liveness.check(counters, Duration::from_millis(from_ms + ms));
            if seen.last().is_none_or(|(_, last)| *last != sign) {
                seen.push((ms, sign));
            }
        }
        seen
    }

    #[test]
    fn idle_connection_is_not_judged_unresponsive() {
        let mut liveness = LivenessMonitor::new(counters(9, 5), 0);
        assert_eq!(verdicts(&mut liveness, counters(9, 5), 0), [(0, LivenessVerdict::Quiet)]);
    }

    #[test]
    fn missing_response_becomes_overdue_and_then_silent() {
        let mut liveness = LivenessMonitor::new(counters(9, 5), 0);
        let seen = verdicts(&mut liveness, counters(10, 5), 0);
        assert_eq!(
            seen,
            [(0, LivenessVerdict::Waiting), (200, LivenessVerdict::Overdue), (500, LivenessVerdict::Silent)]
        );
    }

    #[test]
    fn silence_timeout_is_longer_while_other_gateways_reconnect_unless_an_alarm_waits() {
        let silent_after_ms = |from_ms, holds_alarm| {
            let mut liveness = LivenessMonitor::new(counters(9, 5), 0);
            liveness.expect_crowd(Duration::from_millis(400), Duration::ZERO);
            liveness.hurry_for_alarm(|| holds_alarm);
            verdicts(&mut liveness, counters(10, 5), from_ms).pop().unwrap().0
        };
        assert_eq!(
            [silent_after_ms(3_199, false), silent_after_ms(3_200, false), silent_after_ms(0, true)],
            [3_700, 500, 500]
        );
    }

    #[test]
    fn silence_timeout_scales_with_the_round_trip_time() {
        let mut liveness = LivenessMonitor::new(counters(9, 5), 0);
        let slow = TrafficCounters { round_trip: Duration::from_secs(1), ..counters(10, 5) };
        let seen = verdicts(&mut liveness, slow, 0);
        assert_eq!(
            seen,
            [(0, LivenessVerdict::Waiting), (2_000, LivenessVerdict::Overdue), (6_000, LivenessVerdict::Silent)]
        );
    }

    #[test]
    fn silence_timeout_doubles_up_to_a_limit_each_time_a_silent_link_recovers() {
        let mut liveness = LivenessMonitor::new(counters(0, 0), 0);
        let mut silent_after_ms = Vec::new();
        for round in 1..=6 {
            let seen = verdicts(&mut liveness, counters(round * 2, round - 1), round * 100_000);
            silent_after_ms.extend(seen.iter().filter(|(_, sign)| *sign == LivenessVerdict::Silent).map(|(ms, _)| *ms));
            liveness.check(counters(round * 2, round), Duration::from_millis(round * 100_000 + 50_000));
        }
        assert_eq!(silent_after_ms, [500, 1_000, 2_000, 4_000, 8_000, 8_000]);
    }
}
