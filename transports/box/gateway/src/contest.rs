//! When this gateway asks for a device that another one serves: plain data and step functions, no clock of its own.
//!
//! - A device that was heard here within the last minute is in reach: it is asked for under the other's attachment number, and so taken
//!   over.
//! - Of any other device the node decides, by whether the other gateway is still there: it is asked for ever more seldom, at least once a minute.
//! - Messages from early in an outage take no device over, even if the application repeats `attach`: they would overwrite newer reports.
//! - **No ping-pong:** who loses a device leaves it to the other for a while, twice as long each time. So two gateways that both hear a
//!   device pass it on ever more seldom, and one to which it comes back later begins anew.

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
    /// The latest attachment of another gateway that the node named.
    newest: AttachmentNo,
    /// When the device was heard here.
    heard_at: Option<Duration>,
    last_message: LastMessage,
    /// After losing the device, the gateway does not ask to attach it before this time.
    yields_until: Duration,
    /// The last pause after a loss.
    loss_pause: Duration,
    /// The last pause after a refusal.
    ask_pause: Duration,
}

/// The device's last message since it was won or lost.
#[derive(Clone, Copy, Debug, Default)]
enum LastMessage {
    #[default]
    None,
    At(Duration),
    /// An outage ended long after it.
    Outdated,
}

impl DeviceContention {
    /// The device was heard here.
    pub(crate) fn heard(&mut self, now: Duration) {
        (self.heard_at, self.last_message) = (Some(now), LastMessage::At(now));
    }

    /// The application says again that it serves the device.
    pub(crate) fn claimed(&mut self, now: Duration) {
        self.heard_at = Some(now);
    }

    /// The gateway has a session again.
    pub(crate) fn reconnected(&mut self, now: Duration) {
        if matches!(self.last_message, LastMessage::At(at) if now.saturating_sub(at) > OUTAGE_HEARING_AGE_MAX) {
            self.last_message = LastMessage::Outdated;
        }
    }

    /// The latest attachment of another gateway that the node named.
    pub(crate) fn newest(&self) -> AttachmentNo {
        self.newest
    }

    /// The time before which the device is not asked for again.
    pub(crate) fn yields_until(&self) -> Duration {
        self.yields_until
    }

    /// The number to ask with: `saw` is that of our own last attachment.
    pub(crate) fn names(&self, saw: AttachmentNo, now: Duration) -> AttachmentNo {
        if self.is_in_reach(now) { saw.max(self.newest) } else { saw }
    }

    fn is_in_reach(&self, now: Duration) -> bool {
        !matches!(self.last_message, LastMessage::Outdated)
            && self.heard_at.is_some_and(|heard_at| now.saturating_sub(heard_at) < TAKEOVER_AFTER)
    }

    /// The latest attachment, as the node says.
    pub(crate) fn learn(&mut self, last: AttachmentNo) {
        self.newest = self.newest.max(last);
    }

    /// The node refused the device, asked for under the number `named`. When to ask again.
    pub(crate) fn refused(&mut self, named: AttachmentNo, last: AttachmentNo, now: Duration) -> Duration {
        let was_overtaken = named.get() > 0 && named == self.newest;
        self.learn(last);
        if !self.is_in_reach(now) {
            self.ask_pause = Backoff::new(CONTEST_PAUSE_MIN, ASK_PAUSE_MAX).after(self.ask_pause);
            return now + self.ask_pause;
        }
        if was_overtaken { self.lost(now) } else { self.yields_until }
    }

    /// Notes that another gateway took the device over, and returns when to ask again. A loss within a pause counts as
    /// the one that began it.
    pub(crate) fn lost(&mut self, now: Duration) -> Duration {
        if now >= self.yields_until {
            let kept = now.saturating_sub(self.yields_until);
            if kept > CONTEST_SETTLED_PAUSES * self.loss_pause {
                self.loss_pause = Duration::ZERO;
            }
            self.loss_pause = Backoff::new(CONTEST_PAUSE_MIN, CONTEST_PAUSE_MAX).after(self.loss_pause);
            self.yields_until = now + self.loss_pause;
            // The other heard it later.
            (self.heard_at, self.last_message) = (None, LastMessage::None);
        }
        self.yields_until
    }

    /// The device is attached here.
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
    fn a_device_that_was_heard_is_taken_over_at_once_and_another_asked_for_ever_more_seldom() {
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
    fn two_gateways_that_both_hear_a_device_pass_it_on_ever_more_seldom() {
        let mut gateways = [DeviceContention::default(), DeviceContention::default()];
        let (mut now, mut taken) = (Duration::ZERO, 0);
        while now < at(24 * 3600) {
            // Each takes it as soon as it may.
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
    fn a_device_that_roams_back_after_a_while_finds_no_long_pause() {
        let mut contest = DeviceContention::default();
        for hour in 1..20 {
            let lost_at = at(hour * 3600);
            assert_eq!(contest.lost(lost_at), lost_at + CONTEST_PAUSE_MIN);
            assert_eq!(contest.lost(lost_at + at(1)), lost_at + CONTEST_PAUSE_MIN, "told twice");
        }
    }

    #[test]
    fn a_device_that_left_is_not_claimed_back_for_having_been_heard_before() {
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
    fn a_message_from_early_in_an_outage_takes_no_device_over_until_it_is_heard_again() {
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
    fn who_is_overtaken_while_asking_yields() {
        let mut contest = DeviceContention::default();
        contest.heard(at(10));
        assert_eq!(contest.refused(n(0), n(1), at(10)), Duration::ZERO, "now it knows the number: at once");
        assert_eq!(contest.refused(n(1), n(2), at(10)), at(10) + CONTEST_PAUSE_MIN);
    }
}
