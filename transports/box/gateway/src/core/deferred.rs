//! Defers the attaches of idle devices in a new session until the node grants a quota, so that other gateways' reports
//! go first.
//!
//! The deferred attaches are queued on the gateway, at the cost of one round trip. If the node queued them instead, an
//! attach could take effect after its device's detach, and a device that starts reporting would need a second attach.

use std::collections::VecDeque;
use std::time::Duration;

use twin_core::ids::TwinId;
use twin_transports::frames::device::{Attach, AttachQuota};
use twin_transports::limits::ATTACH_ITEMS_MAX;

use crate::core::twin::DeviceState;
use crate::core::{GatewayCore, TwinIndex};
use crate::outbox::format::Class;
use crate::stay::AttachState;

/// The deferred attaches of one session.
#[derive(Default)]
pub(crate) struct DeferredAttaches {
    /// The deferred devices. May also contain devices that are no longer deferred.
    queue: VecDeque<TwinIndex>,
    quota: QuotaState,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum QuotaState {
    #[default]
    None,
    Requested,
    Granted(u32),
}

impl DeviceState {
    /// Returns whether the attach may be deferred. The device must have been attached before, have no queued state
    /// message, and have received its `desired`. It must also have no availability declaration, because the node
    /// accepts declarations only while the device is attached.
    pub(super) fn may_defer_attach(&self) -> bool {
        self.stays.link() == AttachState::Idle
            && self.wanted_stay().is_some_and(|stay| self.stays.accepts_alarms_of(stay) && !self.must_wait(stay))
            && self.front_stay(Class::State).is_none()
            && self.desired.version().get() > 0
            && !self.is_declared
    }
}

impl GatewayCore {
    /// At the start of a session, defers the device's attach if the device is idle and not monitored.
    pub(super) fn defer_if_idle(&mut self, index: TwinIndex) {
        let twin = &mut self.twins[index as usize];
        twin.attach_deferred = twin.may_defer_attach() && !self.monitored.contains_key(&twin.id);
        if twin.attach_deferred {
            self.deferred.queue.push_back(index);
        }
    }

    pub(crate) fn has_deferred_attaches(&self) -> bool {
        !self.deferred.queue.is_empty()
    }

    /// Attaches a deferred device at once.
    pub(crate) fn bring_forward(&mut self, id: &TwinId, now: Duration) {
        if let Some(index) = self.by_id.get(id).copied()
            && std::mem::take(&mut self.twin_mut(index).attach_deferred)
        {
            self.refresh(index, now);
        }
    }

    /// Notes that the application declares a device's availability, so that its attach is never deferred.
    pub(crate) fn mark_declared(&mut self, id: &TwinId, now: Duration) {
        if let Some(index) = self.by_id.get(id).copied() {
            self.twin_mut(index).is_declared = true;
            self.bring_forward(id, now);
        }
    }

    pub(super) fn take_quota_request(&mut self) -> Option<AttachQuota> {
        let DeferredAttaches { queue, quota } = &mut self.deferred;
        (*quota == QuotaState::None && !queue.is_empty()).then(|| {
            *quota = QuotaState::Requested;
            AttachQuota { devices: queue.len().min(ATTACH_ITEMS_MAX) as u32 }
        })
    }

    pub(crate) fn quota_granted(&mut self, quota: AttachQuota) {
        self.deferred.quota = QuotaState::Granted(quota.devices);
        self.wakes.control = true;
    }

    /// Builds an attach frame within the granted quota. An empty frame gives the quota back to the node.
    pub(super) fn take_background_attach(&mut self, now: Duration) -> Option<Attach> {
        let QuotaState::Granted(devices) = self.deferred.quota else { return None };
        self.deferred.quota = QuotaState::None;
        let mut asked = Vec::new();
        while asked.len() < devices as usize
            && let Some(index) = self.deferred.queue.pop_front()
        {
            let twin = &mut self.twins[index as usize];
            let is_due = std::mem::take(&mut twin.attach_deferred) && twin.fence <= self.writes.durable();
            match twin.wanted_stay().filter(|stay| is_due && twin.stays.wants_attach(*stay, now)) {
                Some(stay) => asked.push((index, twin.attach_item(stay, now))),
                None => self.refresh(index, now),
            }
        }
        Some(Attach { background: true, ..self.attach_request(asked, now) })
    }
}
