//! Tracks the availability declarations of all devices: leases, flap damping, and the changes that the node has not
//! confirmed. No I/O.

use std::collections::HashMap;
use std::time::Duration;

use twin_core::availability::{AvailabilityState, Declaration, DeviceAvailability, UnknownValue};
use twin_core::ids::TwinId;
use twin_core::numbers::AttachmentNo;

use super::Availability;
use crate::core::attaching::TwinLink;
use crate::limits::{AVAILABILITY_CHANGES_MAX, FLAPPING_HOLD, FLAPPING_OUTAGES, FLAPPING_QUIET};

/// The default offline cause of devices whose lease has expired.
const LAPSED_CAUSE: &str = "Polling";

#[derive(Debug)]
struct Change {
    number: u64,
    at: Duration,
    availability: DeviceAvailability,
}

#[derive(Debug, Default)]
struct Device {
    /// The application's latest declaration. `wanted_since` is the time at which the declared state last changed.
    wanted: DeviceAvailability,
    wanted_since: Duration,
    lease_until: Option<Duration>,
    lapse_cause: Option<Box<str>>,
    /// The changes that the node has not confirmed, oldest first. The last change is the current state, and is kept
    /// even after it is confirmed.
    changes: Vec<Change>,
    /// The session number and the attachment number under which the node confirmed the latest change; `None` while that
    /// change is unconfirmed.
    confirmed: Option<(u64, AttachmentNo)>,
    /// The number of times in quick succession that the device has gone offline. `outage_at` is when it last went
    /// offline.
    outages: u32,
    outage_at: Duration,
}

impl Device {
    fn want(&mut self, mut wanted: DeviceAvailability, now: Duration) {
        wanted.unknown = std::mem::take(&mut self.wanted.unknown);
        if wanted.is_offline() && !self.wanted.is_offline() {
            self.outages = if now < self.outage_at + FLAPPING_QUIET { self.outages.saturating_add(1) } else { 1 };
            self.outage_at = now;
        }
        if wanted.state != self.wanted.state {
            self.wanted_since = now;
        }
        // Keep the old reason: a reason that varies from poll to poll must not count as a change.
        if wanted.state.is_some() && (wanted.state, &wanted.cause) == (self.wanted.state, &self.wanted.cause) {
            wanted.reason = std::mem::take(&mut self.wanted.reason);
        }
        self.wanted = wanted;
    }

    /// Expires the lease if it has run out, and records a state change if one is due. Returns whether a change was
    /// recorded.
    fn step(&mut self, last_number: &mut u64, now: Duration) -> bool {
        if self.lease_until.take_if(|until| *until <= now).is_some() {
            let reason = "the driver or program has stopped polling the device";
            let cause = self.lapse_cause.take();
            let cause = cause.as_deref().unwrap_or(LAPSED_CAUSE);
            self.want(DeviceAvailability::new(Some(AvailabilityState::Offline), cause, reason), now);
        }

        let current = self.changes.last().map(|change| &change.availability);
        let is_flapping = self.outages > FLAPPING_OUTAGES && self.wanted.state.is_some();
        let is_held = is_flapping
            && current.is_some_and(DeviceAvailability::is_offline)
            && now < self.wanted_since + FLAPPING_HOLD;
        // After a power cut, the twin may still record a device outage that the gateway has forgotten. Send nothing
        // before the device's first poll, because an empty declaration would end that outage.
        let awaits_first_poll = current.is_none() && self.lease_until.is_some() && self.wanted.is_empty();
        if is_held || awaits_first_poll || current == Some(&self.wanted) {
            return false;
        }

        if self.confirmed.take().is_some() {
            self.changes.clear();
        }
        *last_number += 1;
        self.changes.push(Change { number: *last_number, at: now, availability: self.wanted.clone() });

        if self.changes.len() > AVAILABILITY_CHANGES_MAX {
            let lasted = |at: &usize| self.changes[at + 1].at.saturating_sub(self.changes[*at].at);
            self.changes.remove((0..AVAILABILITY_CHANGES_MAX).min_by_key(lasted).unwrap_or(0));
        }

        true
    }
}

/// The declarations of a gateway's devices.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    devices: HashMap<TwinId, Device>,
    last_number: u64,
}

impl Tracker {
    pub(super) fn is_empty(&self) -> bool {
        self.devices.is_empty()
    }

    pub(super) fn is_pending(&self, twin: &TwinId) -> bool {
        self.devices.get(twin).is_some_and(|device| {
            device.changes.last().is_some_and(|sent| device.confirmed.is_none() || sent.availability != device.wanted)
        })
    }

    pub(super) fn set_lapse_cause(&mut self, twin: &TwinId, cause: Option<Box<str>>) {
        self.devices.entry(twin.clone()).or_default().lapse_cause = cause;
    }

    /// Records a device's declared state. Returns whether there is a change to send.
    pub(super) fn declare(
        &mut self,
        twin: &TwinId,
        state: DeviceAvailability,
        lease: Option<Duration>,
        now: Duration,
    ) -> bool {
        let device = self.devices.entry(twin.clone()).or_default();
        device.lease_until = lease.map(|lease| now.saturating_add(lease));
        device.want(state, now);
        device.step(&mut self.last_number, now)
    }

    /// Returns a device's latest declared state, without flap damping.
    pub(super) fn current(&mut self, twin: &TwinId, now: Duration) -> Availability {
        let Some(device) = self.devices.get_mut(twin) else { return Availability::default() };
        device.step(&mut self.last_number, now);
        let declared = DeviceAvailability::new(device.wanted.state, &device.wanted.cause, &device.wanted.reason);
        let lease = device.lease_until.map(|until| until.saturating_sub(now));
        Availability { declared, lease, lapse_cause: device.lapse_cause.clone() }
    }

    /// Records a device's unknown values. Returns whether there is a change to send.
    pub(super) fn declare_unknown(&mut self, twin: &TwinId, unknown: Vec<UnknownValue>, now: Duration) -> bool {
        let device = self.devices.entry(twin.clone()).or_default();
        device.wanted.unknown = unknown;
        device.step(&mut self.last_number, now)
    }

    /// Expires leases and flap-damping delays, and removes devices that are no longer served. Returns the changes not
    /// yet confirmed in this session, oldest first.
    pub(super) fn due(
        &mut self,
        session: u64,
        link: impl Fn(&TwinId) -> TwinLink,
        now: Duration,
    ) -> Vec<(TwinId, Declaration)> {
        let mut due = Vec::new();
        self.devices.retain(|twin, device| {
            device.step(&mut self.last_number, now);
            match link(twin) {
                TwinLink::NotServed => return false,
                TwinLink::Attached(attachment) if device.confirmed != Some((session, attachment)) => {
                    let ends = device.changes.iter().skip(1).map(|next| next.at).chain([now]);
                    for (change, end) in device.changes.iter().zip(ends) {
                        let ms_until = |time: Duration| time.saturating_sub(change.at).as_millis() as u64;
                        let declaration = Declaration {
                            attachment,
                            number: change.number,
                            age_ms: ms_until(now),
                            lasted_ms: ms_until(end),
                            availability: change.availability.clone(),
                        };
                        due.push((twin.clone(), declaration));
                    }
                }
                // Drop all unsent changes but the latest. If another gateway serves the device, that gateway reports
                // the earlier changes.
                TwinLink::Conflict { .. } | TwinLink::NotRegistered => {
                    device.changes.drain(..device.changes.len().saturating_sub(1));
                }
                TwinLink::Attached(_) | TwinLink::Pending => {}
            }
            true
        });

        due.sort_unstable_by_key(|(_, declaration)| declaration.number);
        due
    }

    /// Records that the node has accepted a declaration.
    pub(super) fn confirm(&mut self, session: u64, twin: &TwinId, declaration: &Declaration) {
        let Some(device) = self.devices.get_mut(twin) else { return };
        let current = device.changes.last().map(|change| change.number);
        device.changes.retain(|change| change.number > declaration.number || Some(change.number) == current);
        if current == Some(declaration.number) {
            device.confirmed = Some((session, declaration.attachment));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn twin() -> TwinId {
        TwinId::new("fridge").unwrap()
    }

    fn declare(tracker: &mut Tracker, state: AvailabilityState, at_s: u64) {
        let lease = (state == AvailabilityState::Polled).then_some(s(30));
        tracker.declare(&twin(), DeviceAvailability::new(Some(state), "", &format!("at {at_s}")), lease, s(at_s));
    }

    /// Confirms the due changes, and returns each as its state, age in seconds and duration in seconds.
    fn send(tracker: &mut Tracker, session: u64, at_s: u64) -> Vec<(&'static str, u64, u64)> {
        let due = tracker.due(session, |_| TwinLink::Attached(AttachmentNo::new(1)), s(at_s));
        let sent = due.iter().map(|(twin, sent)| {
            tracker.confirm(session, twin, sent);
            (sent.availability.state.unwrap().name(), sent.age_ms / 1000, sent.lasted_ms / 1000)
        });
        sent.collect()
    }

    #[test]
    fn only_transitions_are_sent_and_the_current_state_again_in_each_session() {
        let mut tracker = Tracker::default();
        declare(&mut tracker, AvailabilityState::Offline, 0);
        assert_eq!(send(&mut tracker, 1, 0), [("offline", 0, 0)]);
        declare(&mut tracker, AvailabilityState::Offline, 5);
        assert_eq!(send(&mut tracker, 1, 5), []);
        assert_eq!(send(&mut tracker, 2, 9), [("offline", 9, 9)]);
    }

    #[test]
    fn a_lease_that_is_not_renewed_makes_the_device_offline() {
        let mut tracker = Tracker::default();
        declare(&mut tracker, AvailabilityState::Polled, 0);
        declare(&mut tracker, AvailabilityState::Polled, 20);
        assert_eq!(send(&mut tracker, 1, 49), [("polled", 49, 49)]);
        assert_eq!(send(&mut tracker, 1, 50), [("offline", 0, 0)]);
    }

    #[test]
    fn a_restarted_gateway_declares_nothing_until_a_poll_or_the_end_of_the_lease() {
        let mut tracker = Tracker::default();
        assert!(!tracker.declare(&twin(), DeviceAvailability::default(), Some(s(30)), s(0)));
        assert!(!tracker.is_pending(&twin()));
        assert_eq!(send(&mut tracker, 1, 29), []);
        assert_eq!(send(&mut tracker, 1, 30), [("offline", 0, 0)]);
    }

    #[test]
    fn changes_made_while_disconnected_are_sent_later_with_their_age_and_duration() {
        let mut tracker = Tracker::default();
        declare(&mut tracker, AvailabilityState::Online, 0);
        send(&mut tracker, 1, 0);
        declare(&mut tracker, AvailabilityState::Offline, 100);
        declare(&mut tracker, AvailabilityState::Online, 700);
        assert!(tracker.due(1, |_| TwinLink::Pending, s(800)).is_empty());
        assert_eq!(send(&mut tracker, 2, 1000), [("offline", 900, 600), ("online", 300, 300)]);
    }

    #[test]
    fn unsent_changes_are_capped_and_cut_to_the_latest_if_another_gateway_serves_the_device() {
        let mut tracker = Tracker::default();
        declare(&mut tracker, AvailabilityState::Offline, 0);
        for hour in 1..100 {
            declare(&mut tracker, AvailabilityState::Online, hour * 3600);
            declare(&mut tracker, AvailabilityState::Offline, hour * 3600 + 3590);
        }
        let due = tracker.due(1, |_| TwinLink::Attached(AttachmentNo::new(1)), s(360_000));
        assert_eq!((due.len(), due[0].1.lasted_ms >= 3_600_000), (AVAILABILITY_CHANGES_MAX, true));
        tracker.due(1, |_| TwinLink::Conflict { last: AttachmentNo::new(2) }, s(360_000));
        assert_eq!(send(&mut tracker, 1, 360_000), [("offline", 10, 10)]);
    }

    #[test]
    fn a_flapping_device_stays_offline_until_it_is_stable() {
        let mut tracker = Tracker::default();
        let mut sent = Vec::new();
        for at_s in 0..200 {
            let state = if at_s % 2 == 0 { AvailabilityState::Offline } else { AvailabilityState::Online };
            declare(&mut tracker, state, at_s);
            sent.extend(send(&mut tracker, 1, at_s));
        }
        assert_eq!((sent.len(), sent.last().unwrap().0), (2 * FLAPPING_OUTAGES as usize + 1, "offline"));
        assert_eq!(send(&mut tracker, 1, 198 + FLAPPING_HOLD.as_secs()), []);
        assert_eq!(send(&mut tracker, 1, 199 + FLAPPING_HOLD.as_secs()), [("online", 0, 0)]);
    }
}
