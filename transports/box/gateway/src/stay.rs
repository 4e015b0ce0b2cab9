//! The state machine of one device's stays: plain data and step functions, no I/O and no clock of its own.
//!
//! A stay is opened without asking anyone and stamps messages at once; only sending waits until the node has attached it. The
//! protocol's rules, and where they are kept here:
//! - a stay attaches once: a conflict about a stay that was attached before means that it is superseded ([`DeviceStays::refused`]), and so is
//!   one of an earlier boot: what it holds may be weeks old;
//! - when a device of another gateway is asked for is up to [`DeviceContention`];
//! - numbers rise by one within a stay, and a stay is never opened twice: its boot is durable before it stamps
//!   ([`DeviceStays::stamp`]).

use std::time::Duration;

use twin_core::numbers::{AttachmentNo, Boot, Seq, Stay};
use twin_core::refusal::Refusal;

use crate::contest::DeviceContention;
use crate::limits::{REATTACH_AFTER, RETRY_AFTER_MAX, UNREGISTERED_RETRY};

/// How a device stands with the node, in this session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum AttachState {
    /// Nothing asked yet.
    #[default]
    Idle,
    /// An attach of this stay is on its way.
    Attaching(Stay),
    /// This stay is attached.
    Attached(Stay),
    /// Another gateway serves the device.
    Conflict {
        /// The monotonic time at which the device is asked for again.
        until: Duration,
    },
    /// The node refused the device for good. It may still be made this gateway's, so it is asked for again at this time, and as soon as
    /// something is said of it.
    Refused {
        /// When, as monotonic time.
        until: Duration,
    },
    /// Asks again at this time.
    Waiting {
        /// When, as monotonic time.
        until: Duration,
        /// The node knows no such twin.
        unregistered: bool,
    },
}

/// The action required by the node's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StayOutcome {
    /// Nothing but asking again when it is time.
    Wait,
    /// The stay will never be taken: its messages are dead letters, for this reason.
    Abandon(Stay, Refusal),
}

/// Stays of one device on this gateway.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeviceStays {
    /// The stay that stamps new messages, and the number of the next.
    current: Option<(Stay, Seq)>,
    /// The number of the current stay's next alarm.
    next_alarm: Seq,
    /// Stays opened in this boot.
    opened: u32,
    /// This boot, once a stay was opened in it.
    boot: Boot,
    /// Number of the last attachment that was ours.
    saw: AttachmentNo,
    /// The number that the device was last asked for with.
    named: AttachmentNo,
    /// The last stay of ours that was attached.
    attached: Option<(Stay, AttachmentNo)>,
    /// The device's attachment state in this session.
    link: AttachState,
    /// The node forgot the attachment since the last message that it took.
    forgotten: bool,
    contest: DeviceContention,
}

impl DeviceStays {
    /// Restores the stays from what the file remembers. Earlier releases wrote down the numbers of others, too: by those the device
    /// would be taken from them.
    pub(crate) fn load(saw: AttachmentNo, attached: Option<(Stay, AttachmentNo)>) -> Self {
        let ours = attached.map_or(AttachmentNo::default(), |(_, number)| number);
        Self { saw: saw.min(ours), attached, ..Self::default() }
    }

    /// The stay of this boot, opened if there is none.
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

    /// The next stay and number; gapless within the stay.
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

    /// Does the node take alarms of this stay, as far as is known? It does for as long as it knows that the stay was attached, also after
    /// another gateway attached the device, and in a new session before that attaches anything.
    pub(crate) fn is_marked(&self, stay: Stay) -> bool {
        let was_attached = self.attached.is_some_and(|(attached, _)| attached == stay);
        self.link == AttachState::Attached(stay) || (was_attached && !self.forgotten)
    }

    /// The node refused an alarm of the stay, as it does not know it (any more): the stay has to be attached again.
    pub(crate) fn alarm_refused(&mut self, stay: Stay, refusal: &Refusal, now: Duration) -> StayOutcome {
        let outcome = self.refused(stay, refusal, now);
        self.forgotten = true;
        outcome
    }

    /// The device was heard: another gateway's is taken over, unless it has just been lost to it.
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

    /// The application says that it serves the device. That is no hearing, as it may say so of all devices at its start; where it knows
    /// of another gateway it means that.
    pub(crate) fn claimed(&mut self, now: Duration) {
        if matches!(self.link, AttachState::Conflict { .. } | AttachState::Refused { .. }) {
            self.contest.claimed(now);
            self.ask_soon(now);
        }
    }

    /// The latest attachment is another gateway's. Gives the stay that has lost the device by it, if one had it.
    pub(crate) fn roamed(&mut self, last: AttachmentNo) -> Option<Stay> {
        match self.link {
            AttachState::Attached(stay) if last > self.saw => {
                self.contest.learn(last);
                Some(stay)
            }
            _ => None,
        }
    }

    /// Notes that this stay has lost the device. It stamps nothing more, and the next one waits; if it is drained, its
    /// time is over.
    pub(crate) fn lost(&mut self, stay: Stay, is_drained: bool, now: Duration) {
        let until = self.contest.lost(now);
        if is_drained {
            self.link = AttachState::Conflict { until };
        }
        if self.current.is_some_and(|(current, _)| current == stay) {
            self.current = None;
        }
    }

    /// The stay ends (detached): what it stamped still goes, the next message opens another.
    pub(crate) fn retire(&mut self) -> Option<Stay> {
        self.current.take().map(|(stay, _)| stay)
    }

    /// Asks for the attached stay once more, to hear what is new.
    pub(crate) fn renew(&mut self) {
        if matches!(self.link, AttachState::Attached(_)) {
            self.link = AttachState::Idle;
        }
    }

    /// Was anything stamped after this number of this stay? Where that is no longer known, it may have been.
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

    /// Has no stay been opened in this boot?
    pub(crate) fn is_unused(&self) -> bool {
        self.opened == 0
    }

    /// Number of the last attachment that was ours.
    pub(crate) fn saw(&self) -> AttachmentNo {
        self.saw
    }

    /// The device was lost to another gateway a moment ago, and is left to it for now.
    pub(crate) fn yields(&self, now: Duration) -> bool {
        self.contest.yields_until() > now
    }

    /// The latest attachment that the node named.
    pub(crate) fn latest(&self) -> AttachmentNo {
        self.saw.max(self.contest.newest())
    }

    pub(crate) fn last_attached(&self) -> Option<(Stay, AttachmentNo)> {
        self.attached
    }

    pub(crate) fn link(&self) -> AttachState {
        self.link
    }

    /// When this stay is to be attached; `None`: it is, or is about to be.
    pub(crate) fn attach_at(&self, stay: Stay) -> Option<Duration> {
        match self.link {
            AttachState::Attaching(_) => None,
            AttachState::Attached(attached) if attached == stay => None,
            // What an older stay holds is in nobody's way.
            AttachState::Idle | AttachState::Attached(_) if self.current() != Some(stay) => Some(Duration::ZERO),
            AttachState::Idle | AttachState::Attached(_) => Some(self.contest.yields_until()),
            AttachState::Waiting { until, .. } | AttachState::Conflict { until } | AttachState::Refused { until } => {
                Some(until)
            }
        }
    }

    /// Should this stay be attached now?
    pub(crate) fn wants_attach(&self, stay: Stay, now: Duration) -> bool {
        self.attach_at(stay).is_some_and(|at| at <= now)
    }

    /// The attach of this stay goes out. Gives the attachment number to ask with.
    pub(crate) fn attaching(&mut self, stay: Stay, now: Duration) -> AttachmentNo {
        self.link = AttachState::Attaching(stay);
        self.named = if stay.boot == self.boot { self.contest.names(self.saw, now) } else { self.saw };
        self.named
    }

    /// Notes that the node attached the stay.
    pub(crate) fn attach_accepted(&mut self, stay: Stay, number: AttachmentNo) {
        self.saw = number;
        self.attached = Some((stay, number));
        self.link = AttachState::Attached(stay);
        self.contest.won();
    }

    /// Messages of the attached stay were taken.
    pub(crate) fn taken(&mut self) {
        self.forgotten = false;
    }

    /// The node refused to attach the stay.
    pub(crate) fn attach_refused(&mut self, stay: Stay, refusal: &Refusal, now: Duration) -> StayOutcome {
        if let Refusal::Conflict { last } = refusal {
            if stay.boot != self.boot || self.attached.is_some_and(|(attached, _)| attached == stay) {
                // It was the current one once and is no more: it never comes back, whatever number we name.
                self.contest.learn(*last);
                return self.abandon(stay, Refusal::Superseded);
            }
            self.link = AttachState::Conflict { until: self.contest.refused(self.named, *last, now) };
            return StayOutcome::Wait;
        }
        self.refused(stay, refusal, now)
    }

    /// The node refused a message of the stay for a reason that concerns the whole stay.
    pub(crate) fn refused(&mut self, stay: Stay, refusal: &Refusal, now: Duration) -> StayOutcome {
        match refusal {
            Refusal::NotAttached if self.forgotten => self.wait_until(now + REATTACH_AFTER, false),
            Refusal::NotAttached => {
                self.forgotten = true;
                self.link = AttachState::Idle;
                StayOutcome::Wait
            }
            // It was there a moment ago, and is deleted: it is made again by an attach where enrolment is open, and elsewhere the
            // answer to the attach says that it is not registered.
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

    /// A session begins.
    pub(crate) fn reconnected(&mut self, now: Duration) {
        self.contest.reconnected(now);
    }

    /// The session is over. What waits goes on waiting: a reconnect is no hearing of the device.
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
    fn a_device_of_another_site_is_asked_for_again_in_a_while_and_as_soon_as_it_says_something() {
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
    fn numbers_rise_by_one_within_a_stay_and_start_at_one_in_the_next() {
        let mut stays = DeviceStays::default();
        assert_eq!(stays.stamp(BOOT), (stay(1), Seq::new(1)));
        assert_eq!(stays.stamp(BOOT), (stay(1), Seq::new(2)));
        stays.retire();
        assert_eq!(stays.stamp(BOOT), (stay(2), Seq::new(1)));
    }

    #[test]
    fn a_device_of_another_gateway_is_asked_for_under_its_number_only_when_it_is_heard() {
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
    fn a_stay_of_an_earlier_boot_gives_way_to_another_gateway() {
        // As an earlier release wrote it down, which had seen the other's number.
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
    fn who_loses_a_device_opens_another_stay_that_waits() {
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
    fn a_conflict_about_a_stay_that_was_attached_abandons_it() {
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
    fn an_attached_stay_is_asked_for_again_only_in_a_new_session() {
        let mut stays = DeviceStays::default();
        let first = stays.open(BOOT);
        stays.attach_accepted(first, AttachmentNo::new(1));
        assert!(!stays.wants_attach(first, NOW));
        stays.disconnected();
        assert!(stays.wants_attach(first, NOW));
    }

    #[test]
    fn an_older_stay_gives_way_to_the_next_one() {
        let mut stays = DeviceStays::load(AttachmentNo::new(5), None);
        let older = Stay { boot: Boot::new(1), counter: 1 };
        stays.attach_accepted(older, AttachmentNo::new(5));
        let current = stays.open(BOOT);
        assert!(stays.wants_attach(current, NOW));
    }

    #[test]
    fn an_unregistered_device_waits_and_loses_nothing() {
        let mut stays = DeviceStays::default();
        let first = stays.open(BOOT);
        let outcome = stays.attach_refused(first, &Refusal::NotFound { twin: "d".into() }, NOW);
        assert_eq!(outcome, StayOutcome::Wait);
        assert!(!stays.wants_attach(first, NOW));
        assert!(stays.wants_attach(first, NOW + UNREGISTERED_RETRY));
        assert_eq!(stays.current(), Some(first));
    }

    #[test]
    fn a_forgotten_attachment_is_renewed_at_once_but_then_with_a_pause() {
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
    fn another_sites_device_is_given_up_for_good() {
        let mut stays = DeviceStays::default();
        let first = stays.open(BOOT);
        let refusal = Refusal::OtherSite { site: twin_core::ids::SiteId::default_site() };
        assert_eq!(stays.attach_refused(first, &refusal, NOW), StayOutcome::Abandon(first, refusal));
    }

    #[test]
    fn a_twin_that_was_deleted_is_attached_again_at_once_and_then_waited_for() {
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
