//! The state machine of one device's stays. A `Stay` is a period in which this gateway serves the device. This module
//! does no I/O, and the caller passes in the time.
//!
//! A stay is opened locally, and assigns sequence numbers to ("stamps") messages immediately. Only sending waits until
//! the node has attached the stay. The protocol's rules, and where they are enforced:
//!
//! - A stay never takes a device back from another gateway. On a conflict, a stay that was attached before is
//!   superseded ([`DeviceStays::attach_refused`]). So is a stay of an earlier boot, whose messages may be weeks old.
//! - [`DeviceContention`] decides when to try to attach a device that another gateway serves.
//! - Sequence numbers increase by one within a stay. A stay is never opened twice, because its boot number is durable
//!   before the first message is stamped ([`DeviceStays::stamp`]).

use std::time::Duration;

use twin_core::numbers::{AttachmentNo, Boot, Seq, Stay};
use twin_core::refusal::Refusal;

use crate::contest::DeviceContention;
use crate::limits::{REATTACH_AFTER, RETRY_AFTER_MAX, UNREGISTERED_RETRY};

/// A device's attachment state in the current session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum AttachState {
    /// No attach has been requested.
    #[default]
    Idle,
    /// An attach request for this stay is in flight.
    Attaching(Stay),
    /// This stay is attached.
    Attached(Stay),
    /// Another gateway serves the device.
    Conflict {
        /// The monotonic time of the next attach attempt.
        until: Duration,
    },
    /// The device belongs to another site. It may still be moved to this site, so the attach is retried at `until`, or
    /// as soon as the application sends a report for the device or attaches it.
    Refused {
        /// The monotonic time of the next attach attempt.
        until: Duration,
    },
    /// The attach failed temporarily, and is retried at `until`.
    Waiting {
        /// The monotonic time of the next attach attempt.
        until: Duration,
        /// Whether the node reported that the twin does not exist.
        unregistered: bool,
    },
}

/// What the caller must do after the node has refused a stay's attach or message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StayOutcome {
    /// Retry when the attach is due.
    Wait,
    /// The node will never accept the stay: its messages become dead letters with this reason.
    Abandon(Stay, Refusal),
}

/// The state of one device's stays on this gateway.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeviceStays {
    /// The `Stay` under which new messages are stamped, and its next sequence number.
    current: Option<(Stay, Seq)>,
    /// The sequence number of the current stay's next alarm.
    next_alarm: Seq,
    /// The number of stays opened in this boot.
    opened: u32,
    /// The current boot number; set when the first stay is opened.
    boot: Boot,
    /// The number of this gateway's last attachment.
    saw: AttachmentNo,
    /// The attachment number that this gateway sent in its last attach request.
    named: AttachmentNo,
    /// This gateway's last attached stay, and its attachment number.
    attached: Option<(Stay, AttachmentNo)>,
    /// The device's attachment state in this session.
    link: AttachState,
    /// Whether the node has reported the attachment as unknown, and has accepted no message of the device since.
    forgotten: bool,
    contest: DeviceContention,
}

impl DeviceStays {
    /// Restores the state from the outbox file. A stored `saw` may be another gateway's attachment number. Presenting
    /// such a number would take the device over, so `saw` is capped at this gateway's own attachment number.
    pub(crate) fn load(saw: AttachmentNo, attached: Option<(Stay, AttachmentNo)>) -> Self {
        let ours = attached.map_or(AttachmentNo::default(), |(_, number)| number);
        Self { saw: saw.min(ours), attached, ..Self::default() }
    }

    /// Returns the current stay, and opens one if there is none.
    pub(crate) fn open(&mut self, boot: Boot) -> Stay {
        if let Some((stay, _)) = self.current {
            return stay;
        }
        self.opened += 1;
        self.boot = boot;
        let stay = Stay { boot, counter: self.opened };
        self.current = Some((stay, Seq::new(1)));
        self.next_alarm = Seq::new(1);
        stay
    }

    /// Returns the stay and the sequence number for the next message. Numbers have no gaps within a stay.
    pub(crate) fn stamp(&mut self, boot: Boot) -> (Stay, Seq) {
        let stay = self.open(boot);
        let number = self.current.map_or(Seq::new(1), |(_, next)| next);
        self.current = Some((stay, number.next()));
        (stay, number)
    }

    /// Returns the stay and the next number for an alarm; alarms are numbered separately.
    pub(crate) fn stamp_alarm(&mut self, boot: Boot) -> (Stay, Seq) {
        let stay = self.open(boot);
        let number = self.next_alarm;
        self.next_alarm = number.next();
        (stay, number)
    }

    /// Returns true if the node is expected to accept the alarms of `stay`. The node accepts them for as long as it
    /// remembers that attachment: even after another gateway has attached the device, and in a new session before any
    /// attach.
    pub(crate) fn accepts_alarms_of(&self, stay: Stay) -> bool {
        let was_attached = self.attached.is_some_and(|(attached, _)| attached == stay);
        self.link == AttachState::Attached(stay) || (was_attached && !self.forgotten)
    }

    /// Handles an alarm that was refused because the node does not know the stay, which must then be attached again.
    pub(crate) fn alarm_refused(&mut self, stay: Stay, refusal: &Refusal, now: Duration) -> StayOutcome {
        let outcome = self.refused(stay, refusal, now);
        self.forgotten = true;
        outcome
    }

    /// Records that a message from the device has arrived. If another gateway serves the device, a takeover starts as
    /// soon as any backoff from losing the device has expired.
    pub(crate) fn heard(&mut self, now: Duration) {
        self.contest.heard(now);
        self.ask_soon(now);
    }

    fn ask_soon(&mut self, now: Duration) {
        match &mut self.link {
            AttachState::Conflict { until } => *until = (*until).min(self.contest.yields_until()),
            AttachState::Refused { until } => *until = now,
            _ => {}
        }
    }

    /// Handles the application's request to serve the device. The request counts as hearing from the device only in the
    /// `Conflict` and `Refused` states, because an application may attach all of its devices at startup.
    pub(crate) fn claimed(&mut self, now: Duration) {
        if matches!(self.link, AttachState::Conflict { .. } | AttachState::Refused { .. }) {
            self.contest.claimed(now);
            self.ask_soon(now);
        }
    }

    /// Handles the node's notice that another gateway has attached the device, with attachment number `last`. Returns
    /// this gateway's stay, if the other attachment supersedes it.
    pub(crate) fn roamed(&mut self, last: AttachmentNo) -> Option<Stay> {
        match self.link {
            AttachState::Attached(stay) if last > self.saw => {
                self.contest.learn(last);
                Some(stay)
            }
            _ => None,
        }
    }

    /// Records that another gateway has taken the device from `stay`. No more messages are stamped under `stay`, and
    /// the next `Stay` waits for the backoff. If `is_drained` is set, meaning that `stay` has no queued state messages,
    /// the device enters the conflict state.
    pub(crate) fn lost(&mut self, stay: Stay, is_drained: bool, now: Duration) {
        let until = self.contest.lost(now);
        if is_drained {
            self.link = AttachState::Conflict { until };
        }
        if self.current.is_some_and(|(current, _)| current == stay) {
            self.current = None;
        }
    }

    /// Ends the current stay, as on a detach. Its queued messages are still sent, and the next message opens a new
    /// stay.
    pub(crate) fn retire(&mut self) -> Option<Stay> {
        self.current.take().map(|(stay, _)| stay)
    }

    /// If the device is attached, schedules its attach to be sent again, so that the node sends the missing desired
    /// changes.
    pub(crate) fn renew(&mut self) {
        if matches!(self.link, AttachState::Attached(_)) {
            self.link = AttachState::Idle;
        }
    }

    /// Returns whether any message was stamped after sequence number `number` of `stay`. Returns `true` if that is no
    /// longer known.
    pub(crate) fn stamped_after(&self, stay: Stay, number: Seq) -> bool {
        let attached = self.attached.map(|(attached, _)| attached);
        match self.current {
            Some((current, next)) if current == stay => next > number.next(),
            Some((current, next)) if current > stay && next > Seq::new(1) => true,
            _ => attached >= Some(stay),
        }
    }

    pub(crate) fn current(&self) -> Option<Stay> {
        self.current.map(|(stay, _)| stay)
    }

    /// Returns whether no stay has been opened in this boot.
    pub(crate) fn is_unused(&self) -> bool {
        self.opened == 0
    }

    /// The number of this gateway's last attachment.
    pub(crate) fn saw(&self) -> AttachmentNo {
        self.saw
    }

    /// Returns whether the backoff after losing the device to another gateway is still running.
    pub(crate) fn yields(&self, now: Duration) -> bool {
        self.contest.yields_until() > now
    }

    /// The highest known attachment number, of any gateway.
    pub(crate) fn latest(&self) -> AttachmentNo {
        self.saw.max(self.contest.newest())
    }

    pub(crate) fn last_attached(&self) -> Option<(Stay, AttachmentNo)> {
        self.attached
    }

    pub(crate) fn link(&self) -> AttachState {
        self.link
    }

    /// Returns when to attach `stay`; `None` if it is already attached or an attach is in flight.
    pub(crate) fn attach_at(&self, stay: Stay) -> Option<Duration> {
        match self.link {
            AttachState::Attaching(_) => None,
            AttachState::Attached(attached) if attached == stay => None,
            // A stay older than the current stay skips the takeover backoff, because sending its backlog does not
            // disturb another gateway.
            AttachState::Idle | AttachState::Attached(_) if self.current() != Some(stay) => Some(Duration::ZERO),
            AttachState::Idle | AttachState::Attached(_) => Some(self.contest.yields_until()),
            AttachState::Waiting { until, .. } | AttachState::Conflict { until } | AttachState::Refused { until } => {
                Some(until)
            }
        }
    }

    /// Returns whether an attach request for this stay is due.
    pub(crate) fn wants_attach(&self, stay: Stay, now: Duration) -> bool {
        self.attach_at(stay).is_some_and(|at| at <= now)
    }

    /// Records that an attach request for this stay is being sent. Returns the attachment number to put in the request.
    pub(crate) fn attaching(&mut self, stay: Stay, now: Duration) -> AttachmentNo {
        self.link = AttachState::Attaching(stay);
        self.named = if stay.boot == self.boot { self.contest.names(self.saw, now) } else { self.saw };
        self.named
    }

    /// Records that the node attached the stay.
    pub(crate) fn attach_accepted(&mut self, stay: Stay, number: AttachmentNo) {
        self.saw = number;
        self.attached = Some((stay, number));
        self.link = AttachState::Attached(stay);
        self.contest.won();
    }

    /// Records that the node accepted a message of the device.
    pub(crate) fn taken(&mut self) {
        self.forgotten = false;
    }

    /// Handles the node's refusal to attach the stay.
    pub(crate) fn attach_refused(&mut self, stay: Stay, refusal: &Refusal, now: Duration) -> StayOutcome {
        if let Refusal::Conflict { last } = refusal {
            if stay.boot != self.boot || self.attached.is_some_and(|(attached, _)| attached == stay) {
                // The stay was attached before, or belongs to an earlier boot, so its messages may be older than the
                // other gateway's. Such a stay must not take the device over.
                self.contest.learn(*last);
                return self.abandon(stay, Refusal::Superseded);
            }
            self.link = AttachState::Conflict { until: self.contest.refused(self.named, *last, now) };
            return StayOutcome::Wait;
        }
        self.refused(stay, refusal, now)
    }

    /// Handles the node's refusal of a message for a reason that applies to all messages of `stay`.
    pub(crate) fn refused(&mut self, stay: Stay, refusal: &Refusal, now: Duration) -> StayOutcome {
        match refusal {
            Refusal::NotAttached if self.forgotten => self.wait_until(now + REATTACH_AFTER, false),
            Refusal::NotAttached => {
                self.forgotten = true;
                self.link = AttachState::Idle;
                StayOutcome::Wait
            }
            // The twin was just deleted. With open enrolment, a new attach recreates it. Otherwise the response to that
            // attach reports the device as unregistered.
            Refusal::NotFound { .. } if self.link == AttachState::Attached(stay) && !self.forgotten => {
                self.forgotten = true;
                self.link = AttachState::Idle;
                StayOutcome::Wait
            }
            Refusal::NotFound { .. } => self.wait_until(now + UNREGISTERED_RETRY, true),
            refusal => {
                if let Some(after) = refusal.retry_after() {
                    return self.wait_until(now + after.min(RETRY_AFTER_MAX), false);
                }

                let outcome = self.abandon(stay, refusal.clone());
                match refusal {
                    Refusal::Superseded if stay.boot == self.boot => {
                        self.link = AttachState::Conflict { until: self.contest.lost(now) };
                    }
                    Refusal::OtherSite { .. } => self.link = AttachState::Refused { until: now + RETRY_AFTER_MAX },
                    _ => {}
                }
                outcome
            }
        }
    }

    fn wait_until(&mut self, until: Duration, unregistered: bool) -> StayOutcome {
        self.link = AttachState::Waiting { until, unregistered };
        StayOutcome::Wait
    }

    fn abandon(&mut self, stay: Stay, refusal: Refusal) -> StayOutcome {
        if self.current.is_some_and(|(current, _)| current == stay) {
            self.current = None;
        }
        self.link = AttachState::Idle;
        StayOutcome::Abandon(stay, refusal)
    }

    /// Handles the start of a session.
    pub(crate) fn reconnected(&mut self, now: Duration) {
        self.contest.reconnected(now);
    }

    /// Handles the end of a session. Retry delays are not reset, because reconnecting does not count as hearing from
    /// the device.
    pub(crate) fn disconnected(&mut self) {
        if matches!(self.link, AttachState::Attaching(_) | AttachState::Attached(_)) {
            self.link = AttachState::Idle;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::CONTEST_PAUSE_MIN;

    const BOOT: Boot = Boot::new(2);
    const NOW: Duration = Duration::from_secs(100);

    fn stay(counter: u32) -> Stay {
        Stay { boot: BOOT, counter }
    }

    fn conflict(last: u64) -> Refusal {
        Refusal::Conflict { last: AttachmentNo::new(last) }
    }

    #[test]
    fn device_of_another_site_is_retried_after_a_delay_or_when_heard() {
        let mut stays = DeviceStays::default();
        let first = stays.open(BOOT);
        stays.attaching(first, NOW);
        let refusal = Refusal::OtherSite { site: twin_core::ids::SiteId::default_site() };
        assert_eq!(stays.attach_refused(first, &refusal, NOW), StayOutcome::Abandon(first, refusal));
        let next = stays.open(BOOT);
        assert!(!stays.wants_attach(next, NOW) && stays.wants_attach(next, NOW + RETRY_AFTER_MAX));
        stays.heard(NOW);
        assert!(stays.wants_attach(next, NOW));
    }

    #[test]
    fn sequence_numbers_increase_within_a_stay_and_restart_in_the_next() {
        let mut stays = DeviceStays::default();
        assert_eq!(stays.stamp(BOOT), (stay(1), Seq::new(1)));
        assert_eq!(stays.stamp(BOOT), (stay(1), Seq::new(2)));
        stays.retire();
        assert_eq!(stays.stamp(BOOT), (stay(2), Seq::new(1)));
    }

    #[test]
    fn attach_requests_a_takeover_only_after_a_message_from_the_device() {
        let mut stays = DeviceStays::default();
        let first = stays.open(BOOT);
        assert_eq!(stays.attaching(first, NOW), AttachmentNo::new(0));
        assert_eq!(stays.attach_refused(first, &conflict(7), NOW), StayOutcome::Wait);
        stays.disconnected();
        assert!(!stays.wants_attach(first, NOW), "a reconnect is no hearing");
        let later = NOW + CONTEST_PAUSE_MIN;
        assert!(stays.wants_attach(first, later));
        assert_eq!(stays.attaching(first, later), AttachmentNo::new(0), "the node may give it; it is not taken");
        assert_eq!(stays.attach_refused(first, &conflict(7), later), StayOutcome::Wait);
        assert!(!stays.wants_attach(first, later));
        stays.heard(later);
        assert!(stays.wants_attach(first, later));
        assert_eq!(stays.attaching(first, later), AttachmentNo::new(7));
    }

    #[test]
    fn stay_of_an_earlier_boot_is_superseded_on_conflict() {
        // A stored state with another gateway's attachment number in `saw`.
        let mut stays = DeviceStays::load(
            AttachmentNo::new(7),
            Some((Stay { boot: Boot::new(1), counter: 1 }, AttachmentNo::new(3))),
        );
        let older = Stay { boot: Boot::new(1), counter: 2 };
        let current = stays.open(BOOT);
        stays.heard(NOW);
        assert_eq!(stays.attaching(older, NOW), AttachmentNo::new(3), "heard now, which says nothing of then");
        assert_eq!(stays.attach_refused(older, &conflict(7), NOW), StayOutcome::Abandon(older, Refusal::Superseded));
        assert!(stays.wants_attach(current, NOW));
        assert_eq!(stays.attaching(current, NOW), AttachmentNo::new(7));
    }

    #[test]
    fn stay_opened_after_losing_a_device_waits_for_the_backoff() {
        let mut stays = DeviceStays::default();
        let first = stays.open(BOOT);
        stays.attach_accepted(first, AttachmentNo::new(3));
        assert_eq!(stays.roamed(AttachmentNo::new(2)), None, "old news");
        assert_eq!(stays.roamed(AttachmentNo::new(4)), Some(first));
        stays.lost(first, true, NOW);
        let next = stays.open(BOOT);
        assert_eq!(next, stay(2));
        stays.heard(NOW);
        assert!(!stays.wants_attach(next, NOW), "heard by both, it would go to and fro");
        assert!(stays.wants_attach(next, NOW + CONTEST_PAUSE_MIN));
    }

    #[test]
    fn previously_attached_stay_is_abandoned_if_its_reattach_conflicts() {
        let mut stays = DeviceStays::default();
        let first = stays.open(BOOT);
        stays.attach_accepted(first, AttachmentNo::new(3));
        stays.disconnected();
        stays.attaching(first, NOW);
        assert_eq!(stays.attach_refused(first, &conflict(4), NOW), StayOutcome::Abandon(first, Refusal::Superseded));
        assert_eq!(stays.open(BOOT), stay(2));
        assert_eq!(stays.latest(), AttachmentNo::new(4));
    }

    #[test]
    fn attached_stay_is_reattached_after_a_disconnect() {
        let mut stays = DeviceStays::default();
        let first = stays.open(BOOT);
        stays.attach_accepted(first, AttachmentNo::new(1));
        assert!(!stays.wants_attach(first, NOW));
        stays.disconnected();
        assert!(stays.wants_attach(first, NOW));
    }

    #[test]
    fn current_stay_attaches_while_an_older_one_is_attached() {
        let mut stays = DeviceStays::load(AttachmentNo::new(5), None);
        let older = Stay { boot: Boot::new(1), counter: 1 };
        stays.attach_accepted(older, AttachmentNo::new(5));
        let current = stays.open(BOOT);
        assert!(stays.wants_attach(current, NOW));
    }

    #[test]
    fn unregistered_device_keeps_its_stay_and_is_retried_after_a_delay() {
        let mut stays = DeviceStays::default();
        let first = stays.open(BOOT);
        let outcome = stays.attach_refused(first, &Refusal::NotFound { twin: "d".into() }, NOW);
        assert_eq!(outcome, StayOutcome::Wait);
        assert!(!stays.wants_attach(first, NOW));
        assert!(stays.wants_attach(first, NOW + UNREGISTERED_RETRY));
        assert_eq!(stays.current(), Some(first));
    }

    #[test]
    fn reattach_is_immediate_after_one_not_attached_refusal_and_delayed_after_a_second() {
        let mut stays = DeviceStays::default();
        let first = stays.open(BOOT);
        stays.attach_accepted(first, AttachmentNo::new(1));
        stays.refused(first, &Refusal::NotAttached, NOW);
        assert!(stays.wants_attach(first, NOW));
        stays.attach_accepted(first, AttachmentNo::new(1));
        stays.refused(first, &Refusal::NotAttached, NOW);
        assert!(!stays.wants_attach(first, NOW));
        assert!(stays.wants_attach(first, NOW + REATTACH_AFTER));
    }

    #[test]
    fn stay_of_another_sites_device_is_abandoned() {
        let mut stays = DeviceStays::default();
        let first = stays.open(BOOT);
        let refusal = Refusal::OtherSite { site: twin_core::ids::SiteId::default_site() };
        assert_eq!(stays.attach_refused(first, &refusal, NOW), StayOutcome::Abandon(first, refusal));
    }

    #[test]
    fn deleted_twin_is_reattached_immediately_and_then_after_a_delay() {
        let mut stays = DeviceStays::default();
        let first = stays.open(BOOT);
        stays.attach_accepted(first, AttachmentNo::new(1));
        let gone = Refusal::NotFound { twin: "label".into() };
        assert_eq!(stays.refused(first, &gone, NOW), StayOutcome::Wait);
        assert!(stays.wants_attach(first, NOW));
        stays.attaching(first, NOW);
        assert_eq!(stays.attach_refused(first, &gone, NOW), StayOutcome::Wait);
        assert!(!stays.wants_attach(first, NOW));
        assert!(stays.wants_attach(first, NOW + UNREGISTERED_RETRY));
    }
}
