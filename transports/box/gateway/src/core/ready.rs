//! Decides the next possible action for a device. The check runs after every step that affects the device, so all
//! conditions are in one place.
//!
//! Messages of a newer `Stay` are held back until the removal of an older `Stay`'s messages is durable. Two crashes in
//! a row would otherwise turn acknowledged messages into dead letters.

use std::cmp::Reverse;
use std::time::Duration;

use crate::core::{CLASSES, GatewayCore, TwinIndex, lane_of};
use crate::outbox::format::Class;
use crate::stay::AttachState;

/// Whether a device's next message of a class can be sent.
enum SendReadiness {
    /// The message with this key can be sent now.
    Now(u64),
    /// The message may be sent at this time.
    At(Duration),
    /// The message is held until a disk write is durable.
    Held,
    /// There is no message, or it is blocked until something else, such as an attach, re-evaluates the device.
    No,
}

impl GatewayCore {
    /// Re-evaluates a device: queues it for sending, attaching or detaching, or makes it wait for a commit or a timer.
    pub(crate) fn refresh(&mut self, index: TwinIndex, now: Duration) {
        if self.session.is_none() {
            return;
        }
        self.refresh_attach(index, now);
        for class in CLASSES {
            self.refresh_class(index, class, now);
        }
        self.refresh_detach(index);
    }

    fn refresh_class(&mut self, index: TwinIndex, class: Class, now: Duration) {
        if self.twins[index as usize].queued[lane_of(class)] {
            return;
        }
        match self.sendable(index, class, now) {
            SendReadiness::Now(key) => {
                self.twin_mut(index).queued[lane_of(class)] = true;
                let rank = self.rank(index, class, key);
                self.ready[lane_of(class)].push(Reverse((rank, index)));
                self.wakes.of(class);
            }
            SendReadiness::At(time) => self.set_timer(index, time),
            SendReadiness::Held => self.hold(index),
            SendReadiness::No => {}
        }
    }

    /// Returns a message's sort key in the ready queue. Messages that block an alarm sort first, and all others oldest
    /// first.
    pub(crate) fn rank(&self, index: TwinIndex, class: Class, key: u64) -> u64 {
        let blocks_alarm = class != Class::Alarm && self.twins[index as usize].is_urgent();
        if blocks_alarm { 0 } else { key }
    }

    /// Moves the attach and the messages that block the device's new alarm to the front of their queues. The device's
    /// old queue entries remain, which is harmless.
    pub(crate) fn expedite(&mut self, index: TwinIndex) {
        let twin = &self.twins[index as usize];
        if !twin.is_urgent() {
            return;
        }
        if twin.attach_queued {
            self.attach_queue.push_front(index);
        }
        for class in [Class::State, Class::Event] {
            if twin.queued[lane_of(class)] {
                self.ready[lane_of(class)].push(Reverse((0, index)));
            }
        }
    }

    fn sendable(&self, index: TwinIndex, class: Class, now: Duration) -> SendReadiness {
        let twin = &self.twins[index as usize];
        let Some(next) = twin.lanes[lane_of(class)].next_unsent() else { return SendReadiness::No };
        if twin.oldest_boot() != Some(next.stay.boot) {
            return SendReadiness::No;
        }
        if class == Class::State && twin.stays.link() != AttachState::Attached(next.stay) {
            return SendReadiness::No;
        }
        if class == Class::Alarm && !twin.stays.accepts_alarms_of(next.stay) {
            return SendReadiness::No;
        }
        let durable = self.writes.durable();
        if next.hold > durable || (class == Class::Event && twin.fence > durable) {
            return SendReadiness::Held;
        }
        match twin.not_before[lane_of(class)] {
            time if time > now => SendReadiness::At(time),
            _ => SendReadiness::Now(next.key),
        }
    }

    /// Returns the key of the device's next message of this class, if it can be sent now.
    pub(crate) fn next_key_to_send(&self, index: TwinIndex, class: Class, now: Duration) -> Option<u64> {
        match self.sendable(index, class, now) {
            SendReadiness::Now(key) => Some(key),
            _ => None,
        }
    }

    fn refresh_attach(&mut self, index: TwinIndex, now: Duration) {
        let durable = self.writes.durable();
        let twin = &mut self.twins[index as usize];
        twin.attach_deferred = twin.attach_deferred && twin.may_defer_attach();
        let Some(stay) = twin.wanted_stay() else { return };
        if twin.attach_queued || twin.attach_deferred || twin.must_wait(stay) {
            return;
        }

        if twin.stays.wants_attach(stay, now) {
            if twin.fence > durable {
                self.hold(index);
                return;
            }
            let twin = self.twin_mut(index);
            twin.attach_queued = true;
            if twin.is_urgent() {
                self.attach_queue.push_front(index);
            } else {
                self.attach_queue.push_back(index);
            }
            self.wakes.control = true;
        } else if let Some(at) = twin.stays.attach_at(stay) {
            self.set_timer(index, at);
        }
    }

    fn refresh_detach(&mut self, index: TwinIndex) {
        let twin = self.twin_mut(index);
        let drained = twin.lanes.iter().all(crate::outbox::lane::SendQueue::is_empty);
        if drained && let Some(stay) = twin.detaching.take() {
            let id = twin.id.clone();
            self.detach_queue.push_back((id, stay));
            self.wakes.control = true;
        }
    }

    /// Requests an immediate commit, and re-evaluates the device after it.
    fn hold(&mut self, index: TwinIndex) {
        self.writes.urge();
        self.wakes.writer = true;
        if !std::mem::replace(&mut self.twin_mut(index).held, true) {
            self.held.push(index);
        }
    }

    /// Sets a timer to re-evaluate the device.
    pub(crate) fn set_timer(&mut self, index: TwinIndex, time: Duration) {
        let twin = &mut self.twins[index as usize];
        if twin.timer.is_some_and(|timer| timer <= time) {
            return;
        }
        twin.timer = Some(time);
        let earliest = self.timers.peek().is_none_or(|Reverse((first, _))| time < *first);
        self.timers.push(Reverse((time, index)));
        // Wake the control loop, which runs the timers, if this timer is now the earliest.
        self.wakes.control |= earliest;
    }

    /// Re-evaluates the devices whose timers have expired. Returns the time of the next timer.
    pub(crate) fn tick(&mut self, now: Duration) -> Option<Duration> {
        while let Some(Reverse((time, index))) = self.timers.peek().copied() {
            if time > now {
                return Some(time);
            }
            self.timers.pop();
            let twin = self.twin_mut(index);
            if twin.timer == Some(time) {
                twin.timer = None;
            }
            self.refresh(index, now);
        }
        None
    }
}
