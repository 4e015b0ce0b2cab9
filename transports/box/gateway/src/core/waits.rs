//! Explains in words why a device is waiting, for every wait longer than a few seconds.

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

/// The node does not take the device, or what it says, for now.
#[derive(Clone, Debug)]
pub(crate) struct DeviceWait {
    since: Duration,
    why: Refusal,
    /// The gateway that serves the device, if that is the reason and the node said which.
    holder: Option<GatewayName>,
}

impl DeviceWait {
    /// `yields`: the device was lost a moment ago.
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
    /// The node refused the device for now.
    Refused(&'a DeviceWait),
    /// The node has not answered.
    Unanswered,
    /// The node gives no credit.
    NoCredit,
}

impl WaitReason<'_> {
    fn is(&self, is: fn(&Refusal) -> bool) -> bool {
        matches!(self, Self::Refused(wait) if is(&wait.why))
    }

    /// `yields`: see [`DeviceWait::text`].
    fn text(&self, yields: bool) -> String {
        match self {
            Self::Refused(wait) => wait.text(yields),
            Self::Unanswered => "the node has not responded yet".into(),
            Self::NoCredit => "the node is overloaded and has granted no flow-control credit to send more".into(),
        }
    }
}

/// A device that has waited for long.
struct LongWaitingDevice<'a> {
    index: TwinIndex,
    since: Duration,
    why: WaitReason<'a>,
}

impl DeviceState {
    /// The node refused something of the device for a reason that may pass.
    pub(crate) fn waits_for(&mut self, why: &Refusal, now: Duration) {
        match &mut self.wait {
            Some(wait) => wait.why = why.clone(),
            None => self.wait = Some(Box::new(DeviceWait { since: now, why: why.clone(), holder: None })),
        }
    }

    /// Returns why the device waits, and since when. `unanswered`: an answer of the node is late; `uncredited`: so is credit
    /// for such messages.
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

    /// Ends the device's wait, since the node took one of its messages. A wait for a conflict stays.
    pub(crate) fn was_taken(&mut self) {
        if self.wait.as_ref().is_some_and(|wait| !matches!(wait.why, Refusal::Conflict { .. })) {
            self.wait = None;
        }
    }
}

impl GatewayCore {
    /// Other gateways have these devices: they were taken over, or are not to be had for now.
    pub(crate) fn roamed(&mut self, items: Vec<RoamedTwin>, now: Duration) {
        let boot = self.boot;
        for RoamedTwin { twin, last, gateway } in items {
            let Some(index) = self.by_id.get(&twin).copied() else { continue };
            let twin = self.twin_mut(index);
            // The answer to its attach tells a deferred device that it is lost.
            twin.attach_deferred = false;
            if let Some(stay) = twin.stays.roamed(last) {
                tracing::debug!(twin = %twin.id, %gateway, "another gateway took over the device");
                // What the stay still holds is sent: the node may have taken some of it before, and refuses the rest.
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

    /// Devices that have waited for long, longest first.
    fn waits(&self, now: Duration) -> Vec<LongWaitingDevice<'_>> {
        // Without a session all wait, and the status says why there is none.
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

    /// Devices whose attach or messages the node has not answered for long, and since when.
    fn unanswered(&self, is_long: impl Fn(Duration) -> bool) -> HashMap<TwinIndex, Duration> {
        let attaches = self.attaches.values().filter(|asked| is_long(asked.since));
        let attaches = attaches.flat_map(|asked| asked.stays.iter().map(|(index, _)| (*index, asked.since)));
        let batches = self.batches.iter().flat_map(HashMap::values).filter(|batch| is_long(batch.since));
        let batches = batches.flat_map(|batch| batch.sent.iter().map(|sent| (sent.twin, batch.since)));
        attaches.chain(batches).collect()
    }

    /// Lists waiting devices with human-readable reasons.
    pub(crate) fn waiting(&self, now: Duration) -> Vec<WaitingDevice> {
        let named = self.waits(now).into_iter().take(WAITS_NAMED_MAX);
        let told = named.map(|LongWaitingDevice { index, since, why }| WaitingDevice {
            twin: self.twins[index as usize].id.clone(),
            waited: now.saturating_sub(since),
            why: why.text(self.twins[index as usize].stays.yields(now)),
        });
        told.collect()
    }

    /// How many wait for another gateway, and to be registered. Says in the log what waits: when something begins to, as their number
    /// doubles, and when nothing does any more.
    pub(crate) fn tell_waits(&mut self, now: Duration) -> (usize, usize) {
        let waits = self.waits(now);
        let devices = waits.len();
        let count = |is: fn(&Refusal) -> bool| waits.iter().filter(|waiting| waiting.why.is(is)).count();
        let elsewhere = count(|why| matches!(why, Refusal::Conflict { .. }));
        // In the gateway's own site.
        let unregistered = count(|why| matches!(why, Refusal::NotFound { .. } | Refusal::OtherSite { .. }));
        match waits.first() {
            Some(LongWaitingDevice { index, why, .. }) if self.waits_told == 0 || devices >= 2 * self.waits_told => {
                let first = &self.twins[*index as usize];
                let why = why.text(first.stays.yields(now));
                tracing::warn!(devices, first = %first.id, why, "messages of some devices are delayed: the node has not accepted them yet");
                self.waits_told = devices;
            }
            None if self.waits_told > 0 && self.session.is_some() => {
                tracing::info!("messages of devices are no longer delayed");
                self.waits_told = 0;
            }
            _ => {}
        }
        (elsewhere, unregistered)
    }
}
