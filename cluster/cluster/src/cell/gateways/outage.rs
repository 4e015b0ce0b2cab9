//! After an outage, a device stays with its gateway until that gateway has delivered its backlog.
//!
//! When another gateway takes over a device, the reports that the former gateway still has queued for the device become
//! dead letters. The gateways of a site reconnect at different times, so the first to reconnect must not take devices
//! from gateways that are still offline.
//!
//! This module does not compare report timestamps, since a gateway's wall clock may be wrong.

use std::time::Duration;

use twin_core::limits::TAKEOVER_AFTER;

/// A session's progress in recovering from an outage. All times use the node's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct OutageRecovery {
    opened: Duration,
    /// When the gateway's previous session ended, or zero if that is unknown. `None` if there was no outage: the
    /// gateway has a new outbox, and connected without delay.
    offline_since: Option<Duration>,
    /// The time of the last heartbeat, and the backlog size that it reported.
    heartbeat: Option<(Duration, u64)>,
    is_draining: bool,
}

/// The connection state of the gateway that currently serves a device.
#[derive(Clone, Copy, Debug)]
pub(super) enum Holder {
    Connected(OutageRecovery),
    OfflineSince(Duration),
    /// The gateway has had no session with this node.
    Unseen,
}

impl OutageRecovery {
    pub(super) fn new(opened: Duration, offline_since: Option<Duration>) -> Self {
        Self { opened, offline_since, heartbeat: None, is_draining: offline_since.is_some() }
    }

    /// Records a heartbeat. Draining ends once the backlog is empty or stops shrinking, since any remaining backlog is
    /// then new traffic or undeliverable messages.
    pub(super) fn heartbeat(&mut self, now: Duration, backlog: u64) {
        self.is_draining &= backlog > 0 && self.heartbeat.is_none_or(|(_, before)| backlog < before);
        self.heartbeat = Some((now, backlog));
    }

    /// Whether this session must delay its takeover of a device from `holder`. `since` is the start of this node's
    /// leadership.
    pub(super) fn waits_for(&self, holder: Holder, since: Duration, now: Duration) -> bool {
        // Use the time of the holder's last heartbeat even if the holder is connected: its session may still look open
        // although the outage has broken its link.
        let heard_at = match holder {
            Holder::Connected(holder) => holder.heartbeat.map_or(holder.opened, |(at, _)| at),
            Holder::OfflineSince(ended) => ended.max(since),
            // Even a gateway that had no outage must wait until the site's other gateways have had time to find this
            // new leader.
            Holder::Unseen if now < since + TAKEOVER_AFTER => return true,
            Holder::Unseen => since,
        };
        if matches!(holder, Holder::Connected(holder) if holder.is_draining) {
            return now < heard_at + TAKEOVER_AFTER;
        }
        let shared_the_outage = |offline_since: Duration| offline_since.max(since) < heard_at + TAKEOVER_AFTER;
        heard_at <= self.opened
            && now < self.opened + TAKEOVER_AFTER
            && self.offline_since.is_some_and(shared_the_outage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn device_takeover_waits_a_minute_for_a_gateway_that_was_in_the_same_outage() {
        let first_back = OutageRecovery::new(at(1080), Some(at(1000)));
        let waits = |holder, now| first_back.waits_for(holder, at(0), at(now));
        assert!(waits(Holder::OfflineSince(at(1001)), 1139));
        assert!(!waits(Holder::OfflineSince(at(1001)), 1140));
        assert!(!waits(Holder::OfflineSince(at(900)), 1081), "it was gone before the outage");
        assert!(!waits(Holder::OfflineSince(at(1090)), 1091), "it has been back since");
        let mut cut = OutageRecovery::new(at(0), None);
        cut.heartbeat(at(999), 0);
        assert!(waits(Holder::Connected(cut), 1081));
        cut.heartbeat(at(1082), 0);
        assert!(!waits(Holder::Connected(cut), 1082));
    }

    #[test]
    fn device_takeover_waits_a_minute_for_a_gateway_that_a_new_leader_has_not_seen() {
        let waits = |offline_since, now| {
            OutageRecovery::new(at(5000), offline_since).waits_for(Holder::Unseen, at(4990), at(now))
        };
        assert_eq!([5001, 5059, 5060].map(|now| waits(Some(at(0)), now)), [true, true, false]);
        assert_eq!([5001, 5049, 5050].map(|now| waits(None, now)), [true, true, false], "a new box");
    }

    #[test]
    fn new_gateway_delays_a_takeover_from_an_offline_one_only_after_starting_in_an_outage() {
        let waits = |offline_since| {
            OutageRecovery::new(at(5000), offline_since).waits_for(Holder::OfflineSince(at(1000)), at(0), at(5001))
        };
        assert!(waits(Some(at(0))));
        assert!(!waits(None));
    }

    #[test]
    fn a_reconnected_gateway_keeps_its_devices_while_its_backlog_shrinks() {
        let other = OutageRecovery::new(at(0), None);
        for (backlogs, expected) in [([90, 0, 5], [true, false, false]), ([90, 40, 40], [true, true, false])] {
            let mut back = OutageRecovery::new(at(1000), Some(at(900)));
            assert!(other.waits_for(Holder::Connected(back), at(0), at(1000)));
            let waits = backlogs.map(|backlog| {
                back.heartbeat(at(1100), backlog);
                other.waits_for(Holder::Connected(back), at(0), at(1100))
            });
            assert_eq!(waits, expected);
        }
    }
}
