//! Explains why a device is waiting, for the status and the log, once it has waited more than a few seconds.

use std::collections::HashMap;
use std::time::Duration;

use twin_core::ids::GatewayName;
use twin_core::refusal::Refusal;
use twin_transports::frames::device::RoamedTwin;

use crate::core::twin::DeviceState;
use crate::core::{GatewayCore, LANES, TwinIndex};
use crate::limits::{WAIT_TOLD_AFTER, WAITS_NAMED_MAX};
use crate::outbox::format::Class;
use crate::outbox::lane::SendQueue;
use crate::status::WaitingDevice;

/// The time since which a device has been waiting, and the temporary refusal that causes the wait.
#[derive(Clone, Debug)]
pub(crate) struct DeviceWait {
    since: Duration,
    why: Refusal,
    /// The other gateway that serves the device, if the wait is due to a conflict and the node has named that gateway.
    holder: Option<GatewayName>,
}

impl DeviceWait {
    /// Describes the wait. `yields` is true while this gateway is backing off after losing the device to another
    /// gateway.
    fn text(&self, yields: bool) -> String {
        match (&self.why, &self.holder) {
            (Refusal::Conflict { .. }, holder) if yields => {
                let holder =
                    holder.as_ref().map_or_else(|| "another gateway".to_owned(), |name| format!("gateway {name}"));
                format!(
                    "{holder} serves the device, and both gateways receive its data: to avoid flapping, each waits longer before it takes \
                     the device over again"
                )
            }
            (Refusal::Conflict { .. }, Some(holder)) => format!(
                "gateway {holder} serves the device: this gateway takes over when it receives data from the device, or when {holder} has \
                 been offline for a minute or two"
            ),
            (Refusal::Conflict { .. }, None) => {
                "another gateway serves the device: this gateway takes over when it receives data from the device, or when the other \
                 gateway has been offline for a minute or two"
                    .into()
            }
            (why, _) => why.to_string(),
        }
    }
}

/// Why a device waits.
enum WaitReason<'a> {
    /// The node refused the device temporarily.
    Refused(&'a DeviceWait),
    /// The node has not responded to an attach request or a batch.
    Unanswered,
    /// The node grants no flow-control credit.
    NoCredit,
}

impl WaitReason<'_> {
    fn is(&self, is: fn(&Refusal) -> bool) -> bool {
        matches!(self, Self::Refused(wait) if is(&wait.why))
    }

    /// Describes the reason. For `yields`, see [`DeviceWait::text`].
    fn text(&self, yields: bool) -> String {
        match self {
            Self::Refused(wait) => wait.text(yields),
            Self::Unanswered => "the node has not responded yet".into(),
            Self::NoCredit => "the node is overloaded and has granted no flow-control credit to send more".into(),
        }
    }
}

/// A device that has waited for at least `WAIT_TOLD_AFTER`.
struct LongWaitingDevice<'a> {
    index: TwinIndex,
    since: Duration,
    why: WaitReason<'a>,
}

impl DeviceState {
    /// Records a temporary refusal of the device or one of its messages.
    pub(crate) fn waits_for(&mut self, why: &Refusal, now: Duration) {
        match &mut self.wait {
            Some(wait) => wait.why = why.clone(),
            None => self.wait = Some(Box::new(DeviceWait { since: now, why: why.clone(), holder: None })),
        }
    }

    /// Returns when and why the device started waiting. `unanswered` is the send time of an overdue request for the
    /// device. `uncredited` holds, per class, the start time of a prolonged lack of flow-control credit.
    fn why_waiting(
        &self,
        unanswered: Option<Duration>,
        uncredited: [Option<Duration>; LANES],
    ) -> Option<(Duration, WaitReason<'_>)> {
        if let Some(wait) = &self.wait {
            return Some((wait.since, WaitReason::Refused(wait)));
        }
        if let Some(since) = unanswered {
            return Some((since, WaitReason::Unanswered));
        }
        let stopped = self.lanes.iter().zip(uncredited).filter(|(lane, _)| lane.unsent() > 0);
        Some((stopped.filter_map(|(_, since)| since).min()?, WaitReason::NoCredit))
    }

    /// Ends the device's wait because the node accepted one of its messages. A wait caused by a conflict continues.
    pub(crate) fn end_wait_on_accept(&mut self) {
        if self.wait.as_ref().is_some_and(|wait| !matches!(wait.why, Refusal::Conflict { .. })) {
            self.wait = None;
        }
    }
}

impl GatewayCore {
    /// Handles the node's notice that other gateways serve these devices, after a takeover or a refused attach.
    pub(crate) fn roamed(&mut self, items: Vec<RoamedTwin>, now: Duration) {
        let boot = self.boot;
        for RoamedTwin { twin, last, gateway } in items {
            let Some(index) = self.by_id.get(&twin).copied() else { continue };
            let twin = self.twin_mut(index);
            // Stop deferring the device's attach, since without an attach response this gateway would not learn that it
            // has lost the device.
            twin.attach_deferred = false;
            if let Some(stay) = twin.stays.roamed(last) {
                tracing::debug!(twin = %twin.id, %gateway, "another gateway took over the device");
                // The queued messages of this `Stay` are still sent: the node may have accepted some of them already,
                // and refuses the rest.
                let holds = twin.front_stay(Class::State) == Some(stay);
                twin.stays.lost(stay, !holds, now);
                twin.waits_for(&Refusal::Conflict { last }, now);
                if twin.serving {
                    twin.stays.open(boot);
                }
            }
            if let Some(wait) = &mut twin.wait {
                wait.holder = Some(gateway);
            }
            self.refresh(index, now);
        }
    }

    /// Returns the devices that have waited for at least `WAIT_TOLD_AFTER`, longest first.
    fn waits(&self, now: Duration) -> Vec<LongWaitingDevice<'_>> {
        // Without a session every device waits, and the status already gives the reason.
        if self.session.is_none() {
            return Vec::new();
        }
        let is_long = |since: Duration| now.saturating_sub(since) >= WAIT_TOLD_AFTER;
        let unanswered = self.unanswered(is_long);
        let uncredited = self.uncredited_since.map(|since| since.filter(|since| is_long(*since)));
        let mut waits: Vec<LongWaitingDevice<'_>> = self
            .twins
            .iter()
            .zip(0..)
            .filter(|(twin, _)| twin.wanted_stay().is_some() || !twin.lanes.iter().all(SendQueue::is_empty))
            .filter_map(|(twin, index)| {
                let (since, why) = twin.why_waiting(unanswered.get(&index).copied(), uncredited)?;
                Some(LongWaitingDevice { index, since, why })
            })
            .filter(|waiting| is_long(waiting.since))
            .collect();
        waits.sort_by_key(|waiting| waiting.since);
        waits
    }

    /// Returns the devices with an overdue attach or batch, each with the send time of that request.
    fn unanswered(&self, is_long: impl Fn(Duration) -> bool) -> HashMap<TwinIndex, Duration> {
        let attaches = self.attaches.values().filter(|asked| is_long(asked.since));
        let attaches = attaches.flat_map(|asked| asked.stays.iter().map(|(index, _)| (*index, asked.since)));
        let batches = self.batches.iter().flat_map(HashMap::values).filter(|batch| is_long(batch.since));
        let batches = batches.flat_map(|batch| batch.sent.iter().map(|sent| (sent.twin, batch.since)));
        attaches.chain(batches).collect()
    }

    /// Lists the devices that have waited longest, at most `WAITS_NAMED_MAX`, with human-readable reasons.
    pub(crate) fn waiting(&self, now: Duration) -> Vec<WaitingDevice> {
        let named = self.waits(now).into_iter().take(WAITS_NAMED_MAX);
        let told = named.map(|LongWaitingDevice { index, since, why }| WaitingDevice {
            twin: self.twins[index as usize].id.clone(),
            waited: now.saturating_sub(since),
            why: why.text(self.twins[index as usize].stays.yields(now)),
        });
        told.collect()
    }

    /// Returns the number of devices that wait for another gateway, and the number that wait for registration. Logs
    /// when devices start waiting, each time the number of waiting devices doubles, and when no device is waiting any
    /// more.
    pub(crate) fn log_waits(&mut self, now: Duration) -> (usize, usize) {
        let waits = self.waits(now);
        let devices = waits.len();
        let count = |is: fn(&Refusal) -> bool| waits.iter().filter(|waiting| waiting.why.is(is)).count();
        let elsewhere = count(|why| matches!(why, Refusal::Conflict { .. }));
        // Devices that belong to another site count as unregistered too.
        let unregistered = count(|why| matches!(why, Refusal::NotFound { .. } | Refusal::OtherSite { .. }));
        match waits.first() {
            Some(LongWaitingDevice { index, why, .. })
                if self.waits_logged == 0 || devices >= 2 * self.waits_logged =>
            {
                let first = &self.twins[*index as usize];
                let why = why.text(first.stays.yields(now));
                tracing::warn!(devices, first = %first.id, why, "messages of some devices are delayed: the node has not accepted them yet");
                self.waits_logged = devices;
            }
            None if self.waits_logged > 0 && self.session.is_some() => {
                tracing::info!("messages of devices are no longer delayed");
                self.waits_logged = 0;
            }
            _ => {}
        }
        (elsewhere, unregistered)
    }
}
