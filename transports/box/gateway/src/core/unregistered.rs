//! Limits the outbox space and device table entries of devices that the node has refused, because they are not
//! registered or belong to another site.
//!
//! **Invariant:** refused devices use at most their share of the outbox, and are evicted from a full device table in
//! favour of new devices.
//!
//! **Invariant:** a device counts as refused only while the gateway keeps retrying it, so that the gateway notices when
//! the device gets registered.

use std::time::Duration;

use twin_core::refusal::Refusal;

use crate::core::append::{MessageDraft, MessageDrafts, MessageStamp};
use crate::core::twin::DeviceState;
use crate::core::{CLASSES, GatewayCore, TwinIndex, lane_of};
use crate::limits::{REFUSED_DEVICES_MAX, REFUSED_PART, TWINS_MAX, UNCONFIRMED_BYTES_MAX};
use crate::outbox::format::{Class, TwinRow};
use crate::outbox::lane::{PendingMessage, SendQueue};
use crate::outbox::queue::OutboxWrite;
use crate::stay::{AttachState, DeviceStays};

/// How the application has referred to a device: implicitly, by attaching it, or by detaching it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Interest {
    /// The application has only sent messages or declarations for the device.
    #[default]
    Implied,
    /// The application has attached the device explicitly. Such a device may never send a message, so once evicted from
    /// the device table, it would never be added again.
    Attached,
    /// The application has detached the device. `next_key` was the next message key at that time.
    Released { next_key: u64 },
}

/// A device's registration state: whether the node has accepted or refused it.
#[derive(Debug, Default)]
pub(crate) struct Registration {
    pub(crate) interest: Interest,
    /// Whether the node has accepted the device or one of its messages in this boot.
    is_confirmed: bool,
    refused: Option<Box<Refused>>,
}

#[derive(Debug)]
struct Refused {
    why: Refusal,
    /// An upper bound on the size of the device's backlog, in bytes.
    bytes: u64,
}

impl Registration {
    /// Why the node refuses the device.
    pub(crate) fn refusal(&self) -> Option<&Refusal> {
        self.refused.as_ref().map(|refused| &refused.why)
    }
}

/// The number of refused devices, and their total backlog.
#[derive(Debug, Default)]
pub(crate) struct RefusedDevices {
    count: usize,
    bytes: u64,
}

impl DeviceState {
    fn backlog(&self) -> impl Iterator<Item = &PendingMessage> {
        self.lanes.iter().flat_map(SendQueue::iter)
    }

    fn is_confirmed(&self) -> bool {
        self.registration.is_confirmed || self.stays.last_attached().is_some()
    }

    fn needs_attach(&self) -> bool {
        self.wanted_stay().is_some_and(|stay| self.stays.link() != AttachState::Attached(stay))
    }

    /// Returns whether the gateway keeps retrying the device, with an attach or an event.
    fn is_retried(&self) -> bool {
        self.needs_attach() || !self.lanes[lane_of(Class::Event)].is_empty()
    }

    /// Returns true if the device is about to be attached, which creates its twin under open enrolment. A report to a
    /// deleted twin also causes an attach.
    pub(super) fn expects_attach(&self) -> bool {
        let is_due = self.needs_attach() || self.front_stay(Class::State).is_some();
        is_due && self.wanted_stay().is_some_and(|stay| !self.must_wait(stay))
    }

    /// Returns whether the application has detached the device, and has neither attached it nor sent a message for it
    /// since.
    fn is_released(&self) -> bool {
        let Interest::Released { next_key } = self.registration.interest else { return false };
        !self.serving && self.lanes.iter().filter_map(|lane| lane.iter().next_back()).all(|last| last.key < next_key)
    }

    /// Returns whether the device can be removed from the table, which restarts its sequence numbers. That is safe if
    /// the node has accepted nothing from the device, and nothing is in flight.
    fn can_be_forgotten(&self) -> bool {
        !self.is_confirmed()
            && !matches!(self.stays.link(), AttachState::Attaching(_))
            && self.lanes.iter().all(|lane| lane.unsent() == lane.len())
    }

    /// Returns whether the device is unused in this boot and has no queued messages.
    fn is_leftover(&self) -> bool {
        self.stays.is_unused() && self.last_event.get() == 0 && self.backlog().next().is_none()
    }

    /// Returns whether the node has never accepted the device and its backlog exceeds `UNCONFIRMED_BYTES_MAX`.
    fn has_unconfirmed_backlog(&self) -> bool {
        let mut bytes = 0;
        !self.is_confirmed()
            && self.backlog().any(|pending| {
                bytes += pending.weight();
                bytes > UNCONFIRMED_BYTES_MAX
            })
    }
}

impl GatewayCore {
    fn refused_bytes_max(&self) -> u64 {
        self.rules.cap_bytes / REFUSED_PART
    }

    /// Notes that the node has accepted a device or one of its messages.
    pub(super) fn confirm_registered(&mut self, index: TwinIndex) {
        self.twin_mut(index).registration.is_confirmed = true;
        self.take_refusal(index);
    }

    /// Handles a refusal that concerns the device itself, rather than one of its messages.
    pub(super) fn device_refused(&mut self, index: TwinIndex, refusal: &Refusal, now: Duration) {
        match refusal {
            Refusal::NotFound { .. } | Refusal::OtherSite { .. } => self.apply_budget(index, refusal.clone(), now),
            // These refusals imply that the twin exists in this site.
            Refusal::Conflict { .. } | Refusal::Superseded => self.confirm_registered(index),
            _ => {}
        }
    }

    pub(crate) const fn has_refused_devices(&self) -> bool {
        self.refused.count > 0
    }

    /// Returns the node's refusal if all of the new messages belong to refused devices, and would exceed those devices'
    /// share of the outbox. If any message belongs to a device that is not refused, all are admitted.
    pub(crate) fn admit_refused(&mut self, drafts: &mut MessageDrafts, now: Duration) -> Result<(), Refusal> {
        if self.refused.count == 0 || self.refused.bytes + drafts.weight() <= self.refused_bytes_max() {
            return Ok(());
        }
        self.find_devices(drafts);
        let refusals = drafts.items.iter().map(|draft| {
            let twin = &self.twins[draft.index()? as usize];
            // Even if the device's events were refused, its first report may still create the twin.
            let is_refused = if draft.class == Class::Event { twin.is_retried() } else { twin.needs_attach() };
            twin.registration.refusal().filter(|_| is_refused)
        });
        let Some(refusal) = refusals.reduce(|first, other| other.and(first)).flatten().cloned() else { return Ok(()) };
        self.heard(drafts, now);
        Err(refusal)
    }

    /// Counts new messages of refused devices against those devices' share of the outbox.
    pub(super) fn charge_refused(&mut self, stamped: &[MessageStamp], now: Duration) {
        if self.refused.count == 0 {
            return;
        }
        for stamp in stamped {
            let twin = &mut self.twins[stamp.twin as usize];
            let Some(refused) = &mut twin.registration.refused else { continue };
            let lane = &twin.lanes[lane_of(stamp.class)];
            let message = lane.iter().rev().find(|pending| pending.first <= stamp.number);
            let bytes = message.map_or(0, PendingMessage::weight);
            refused.bytes += bytes;
            self.refused.bytes += bytes;
            if self.refused.bytes > self.refused_bytes_max() {
                self.enforce_budget(stamp.twin, now);
            }
        }
    }

    /// Returns the outbox size limit for these drafts. The limit is lower for devices that have a backlog and that the
    /// node has never accepted, because an offline gateway cannot tell a mistyped id from a new device. This reserves a
    /// share of the outbox for other devices.
    pub(super) fn cap_for(&self, drafts: &MessageDrafts, size_bytes: u64, cap_bytes: u64) -> u64 {
        let reduced = cap_bytes - self.refused_bytes_max();
        let is_suspect = |draft: &MessageDraft| {
            let twin = draft.index().map(|index| &self.twins[index as usize]);
            // A monitored device is exempt: a rule or a series reads it, so its twin exists.
            twin.is_some_and(|twin| twin.has_unconfirmed_backlog() && !self.monitored.contains_key(&twin.id))
        };
        let is_reduced =
            self.held_bytes() + size_bytes > reduced && !drafts.are_alarms() && drafts.items.iter().all(is_suspect);
        if is_reduced { reduced } else { cap_bytes }
    }

    /// Makes room in the device table for `devices` new devices, evicting refused or unused devices if necessary, but
    /// not the devices of `drafts`. Returns whether there is enough room.
    pub(super) fn make_room(&mut self, devices: usize, drafts: &[MessageDraft]) -> bool {
        for index in 0..self.twins.len() as TwinIndex {
            if self.by_id.len() + devices <= TWINS_MAX {
                break;
            }
            let twin = &self.twins[index as usize];
            if twin.can_be_forgotten()
                && (twin.registration.refused.is_some() || twin.is_leftover())
                && self.by_id.get(&twin.id) == Some(&index)
                && drafts.iter().all(|draft| draft.index() != Some(index))
            {
                if let Some(why) = self.take_refusal(index) {
                    self.trim(index, 0, &why);
                }
                self.forget_device(index);
            }
        }
        self.by_id.len() + devices <= TWINS_MAX
    }

    /// If the node refuses the device, trims its backlog to fit the refused devices' share of the outbox.
    pub(super) fn enforce_budget(&mut self, index: TwinIndex, now: Duration) {
        if let Some(why) = self.take_refusal(index) {
            self.apply_budget(index, why, now);
        }
    }

    fn apply_budget(&mut self, index: TwinIndex, why: Refusal, now: Duration) {
        self.take_refusal(index);

        let twin = &self.twins[index as usize];
        let can_be_forgotten = twin.can_be_forgotten();
        let is_surplus = can_be_forgotten
            && self.refused.count >= REFUSED_DEVICES_MAX
            && twin.registration.interest != Interest::Attached;
        let room = if is_surplus || twin.is_released() {
            0
        } else {
            self.refused_bytes_max().saturating_sub(self.refused.bytes)
        };

        let mut bytes = twin.backlog().map(PendingMessage::weight).sum();
        if bytes > room {
            // Leave half of the remaining budget free, so that the next message does not need another scan of the
            // backlog.
            bytes = self.trim(index, room / 2, &why);
        }

        if !is_surplus && self.twins[index as usize].is_retried() {
            self.twin_mut(index).registration.refused = Some(Box::new(Refused { why, bytes }));
            self.refused.count += 1;
            self.refused.bytes += bytes;
        } else if can_be_forgotten {
            self.forget_device(index);
        }

        self.refresh(index, now);
    }

    /// Clears and returns a device's refusal, and subtracts the device from the count and backlog of refused devices.
    fn take_refusal(&mut self, index: TwinIndex) -> Option<Refusal> {
        let refused = self.twin_mut(index).registration.refused.take()?;
        self.refused.count -= 1;
        self.refused.bytes -= refused.bytes;
        Some(refused.why)
    }

    /// Keeps the newest messages that fit in `room` bytes, preferring alarms, then reports, then events. The others
    /// become dead letters. Returns the bytes kept.
    fn trim(&mut self, index: TwinIndex, room: u64, why: &Refusal) -> u64 {
        let mut kept = 0;
        for class in CLASSES {
            let exceeds = |pending: &&PendingMessage| {
                let fits = kept + pending.weight() <= room;
                kept += if fits { pending.weight() } else { 0 };
                !fits
            };
            let lane = &self.twins[index as usize].lanes[lane_of(class)];
            let last_key = lane.iter().rev().find(exceeds).map(|pending| pending.key);
            if let Some(last_key) = last_key {
                self.dead_letter_where(index, class, why, |_, pending| pending.key <= last_key);
            }
        }
        kept
    }

    /// Removes a device that has no messages. Its receipts keep working until another device reuses the index.
    fn forget_device(&mut self, index: TwinIndex) {
        let twin = &mut self.twins[index as usize];
        if twin.row() != TwinRow::default() {
            // Delete the device's row. If the device returned, the row would wrongly mark its new messages as settled.
            self.writes.push(OutboxWrite::ForgetTwin { id: twin.id.clone() });
            self.wakes.writer = true;
        }
        twin.lanes = Default::default();
        twin.stays = DeviceStays::default();
        twin.serving = false;
        twin.detaching = None;
        self.by_id.remove(&twin.id);
        self.vacant.push_back(index);
    }
}
