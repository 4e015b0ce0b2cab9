//! Decides when this gateway tries to attach a device that another gateway serves. A pure state machine: the caller
//! passes in the time.
//!
//! - A device is in reach if this gateway has heard it (received a message from it) within the last minute. The attach
//!   request then carries the other gateway's attachment number, which makes the node allow the takeover.
//! - For a device that is not in reach, the node decides, based on whether the other gateway is still connected. The
//!   attach is retried with exponential backoff, at least once a minute.
//! - When this gateway reconnects after an outage, messages that it received long before the reconnect cause no
//!   takeover, even if the application repeats `attach`: they would overwrite newer reports.
//! - **No ping-pong:** a gateway that loses a device backs off, twice as long each time. So two gateways that both hear
//!   a device swap it less and less often. The backoff resets if the device returns much later.

use std::time::Duration;

use twin_backoff::Backoff;
use twin_core::limits::TAKEOVER_AFTER;
use twin_core::numbers::AttachmentNo;

use crate::limits::{
    ASK_PAUSE_MAX, CONTEST_PAUSE_MAX, CONTEST_PAUSE_MIN, CONTEST_SETTLED_PAUSES, OUTAGE_HEARING_AGE_MAX,
};

/// The state of this gateway's competition with other gateways for one device.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeviceContention {
    /// The highest attachment number of another gateway that the node has reported.
    newest: AttachmentNo,
    /// When this gateway last heard the device.
    heard_at: Option<Duration>,
    last_message: LastMessage,
    /// After losing the device, the gateway does not ask to attach it before this time.
    yields_until: Duration,
    /// The most recent backoff delay that was applied after losing the device to another gateway.
    loss_pause: Duration,
    /// The most recent backoff delay that was applied after the node refused an attach.
    ask_pause: Duration,
}

/// When this gateway last received a message from the device. Reset when the gateway attaches or loses the device.
#[derive(Clone, Copy, Debug, Default)]
enum LastMessage {
    #[default]
    None,
    At(Duration),
    /// The gateway reconnected long after it received the message, so the message must not cause a takeover.
    Outdated,
}

impl DeviceContention {
    /// Records that this gateway received a message from the device.
    pub(crate) fn heard(&mut self, now: Duration) {
        (self.heard_at, self.last_message) = (Some(now), LastMessage::At(now));
    }

    /// Records that the application has attached the device again.
    pub(crate) fn claimed(&mut self, now: Duration) {
        self.heard_at = Some(now);
    }

    /// Handles a new session: marks the device's last message as outdated if it is too old.
    pub(crate) fn reconnected(&mut self, now: Duration) {
        if matches!(self.last_message, LastMessage::At(at) if now.saturating_sub(at) > OUTAGE_HEARING_AGE_MAX) {
            self.last_message = LastMessage::Outdated;
        }
    }

    /// The highest attachment number of another gateway that the node has reported.
    pub(crate) fn newest(&self) -> AttachmentNo {
        self.newest
    }

    /// The end of the backoff after losing the device.
    pub(crate) fn yields_until(&self) -> Duration {
        self.yields_until
    }

    /// Returns the attachment number to put in an attach request. This is normally `saw`, the number of this gateway's
    /// last attachment. If the device was heard recently, it is the newest known number, which makes the node allow a
    /// takeover.
    pub(crate) fn names(&self, saw: AttachmentNo, now: Duration) -> AttachmentNo {
        if self.is_in_reach(now) { saw.max(self.newest) } else { saw }
    }

    fn is_in_reach(&self, now: Duration) -> bool {
        !matches!(self.last_message, LastMessage::Outdated)
            && self.heard_at.is_some_and(|heard_at| now.saturating_sub(heard_at) < TAKEOVER_AFTER)
    }

    /// Records the latest attachment number, as reported by the node.
    pub(crate) fn learn(&mut self, last: AttachmentNo) {
        self.newest = self.newest.max(last);
    }

    /// Handles the refusal of an attach request that carried the attachment number `named`. `last` is the latest
    /// attachment number, as reported by the node. Returns when to retry.
    pub(crate) fn refused(&mut self, named: AttachmentNo, last: AttachmentNo, now: Duration) -> Duration {
        let was_overtaken = named.get() > 0 && named == self.newest;
        self.learn(last);
        if !self.is_in_reach(now) {
            self.ask_pause = Backoff::new(CONTEST_PAUSE_MIN, ASK_PAUSE_MAX).after(self.ask_pause);
            return now + self.ask_pause;
        }
        if was_overtaken { self.lost(now) } else { self.yields_until }
    }

    /// Records that another gateway took the device over, and returns when to retry. Losing the device again during the
    /// backoff does not extend the backoff.
    pub(crate) fn lost(&mut self, now: Duration) -> Duration {
        if now >= self.yields_until {
            let kept = now.saturating_sub(self.yields_until);
            if kept > CONTEST_SETTLED_PAUSES * self.loss_pause {
                self.loss_pause = Duration::ZERO;
            }
            self.loss_pause = Backoff::new(CONTEST_PAUSE_MIN, CONTEST_PAUSE_MAX).after(self.loss_pause);
            self.yields_until = now + self.loss_pause;
            // Forget when the device was last heard here: the other gateway has heard it more recently.
            (self.heard_at, self.last_message) = (None, LastMessage::None);
        }
        self.yields_until
    }

    /// Records that this gateway has attached the device.
    pub(crate) fn won(&mut self) {
        (self.ask_pause, self.last_message) = (Duration::ZERO, LastMessage::None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn n(number: u64) -> AttachmentNo {
        AttachmentNo::new(number)
    }

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn attach_is_retried_with_backoff_until_a_message_from_the_device_allows_a_takeover() {
        let mut contest = DeviceContention::default();
        let (mut now, mut pauses) = (at(100), Vec::new());
        for _ in 0..12 {
            assert_eq!(contest.names(n(3), now), n(3));
            let next = contest.refused(n(3), n(7), now);
            pauses.push(next.saturating_sub(now));
            now = next;
        }
        assert!(pauses.windows(2).all(|pair| pair[1] == (2 * pair[0]).min(ASK_PAUSE_MAX)), "{pauses:?}");
        assert_eq!(*pauses.last().unwrap(), ASK_PAUSE_MAX);
        contest.heard(now);
        assert!(contest.yields_until() <= now, "it never had the device, so it has nothing to wait for");
        assert_eq!(contest.names(n(3), now), n(7));
        assert_eq!(contest.names(n(3), now + TAKEOVER_AFTER), n(3), "it may be in another's reach by now");
    }

    #[test]
    fn two_gateways_hearing_one_device_swap_it_less_and_less_often() {
        let mut gateways = [DeviceContention::default(), DeviceContention::default()];
        let (mut now, mut taken) = (Duration::ZERO, 0);
        while now < at(24 * 3600) {
            // Each gateway takes the device over as soon as its backoff ends.
            let (loser, winner) = (taken % 2, (taken + 1) % 2);
            gateways[loser].lost(now);
            gateways[winner].won();
            now = now.max(gateways[loser].yields_until());
            taken += 1;
        }
        let at_the_longest = 24 * 3600 / CONTEST_PAUSE_MAX.as_secs() as usize;
        assert!(taken <= at_the_longest + 20, "{taken} times in a day");
    }

    #[test]
    fn backoff_resets_when_a_device_roams_back_much_later() {
        let mut contest = DeviceContention::default();
        for hour in 1..20 {
            let lost_at = at(hour * 3600);
            assert_eq!(contest.lost(lost_at), lost_at + CONTEST_PAUSE_MIN);
            assert_eq!(contest.lost(lost_at + at(1)), lost_at + CONTEST_PAUSE_MIN, "told twice");
        }
    }

    #[test]
    fn device_lost_to_another_gateway_is_not_taken_back_without_a_new_message() {
        let mut contest = DeviceContention::default();
        contest.heard(at(9));
        contest.learn(n(2));
        let until = contest.lost(at(10));
        assert_eq!(contest.names(n(1), until), n(1));
        contest.heard(at(11));
        assert_eq!(contest.lost(at(11)), until, "told twice");
        assert_eq!(contest.names(n(1), until), n(2), "it is heard here again");
    }

    #[test]
    fn message_from_early_in_an_outage_causes_no_takeover_but_a_new_message_does() {
        let mut contest = DeviceContention::default();
        contest.learn(n(2));
        contest.heard(at(2));
        contest.reconnected(at(4));
        assert_eq!(contest.names(n(0), at(4)), n(2), "a failover is too short");
        contest.reconnected(at(20));
        contest.claimed(at(21));
        assert_eq!(contest.names(n(0), at(21)), n(0));
        contest.heard(at(22));
        assert_eq!(contest.names(n(0), at(22)), n(2));
    }

    #[test]
    fn losing_an_attach_race_starts_the_backoff() {
        let mut contest = DeviceContention::default();
        contest.heard(at(10));
        assert_eq!(contest.refused(n(0), n(1), at(10)), Duration::ZERO, "now it knows the number: at once");
        assert_eq!(contest.refused(n(1), n(2), at(10)), at(10) + CONTEST_PAUSE_MIN);
    }
}
