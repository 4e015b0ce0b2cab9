//! Bounds the number of local twins of devices that the node has refused.
//!
//! The box tries to attach every new device, since it may be registered. Once the node has refused a device, the box
//! either keeps its local twin and retries, or releases the device and ignores it until the site has a new twin.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};

use parking_lot::Mutex;
use tokio::time::Instant;
use twin_gateway::{Refusal, TwinId, TwinLink};

use crate::agent::Agent;
use crate::limits::{EVENT_SENDERS_MAX, IGNORED_FOR, IGNORED_MAX, UNREGISTERED_MAX};

/// The reason that `unreadable` gives for an ignored device.
pub(crate) const TOO_MANY: &str = "the device is not registered in this site, and the box already follows too many such devices: \
    register it, or set the site's enrolment to open";

/// The devices that the node has refused.
#[derive(Default)]
pub(crate) struct Unregistered(Mutex<RefusedDevices>);

#[derive(Default)]
struct RefusedDevices {
    /// The devices that keep their local twins.
    followed: HashSet<TwinId>,
    /// The hashes of the ids of the refused devices that the box ignores.
    ignored: HashSet<u64>,
    hasher: RandomState,
    /// When the ignored devices are tried again.
    retry_at: Option<Instant>,
    /// Devices that have sent events but are not served. The node may refuse their events because they have no twin.
    event_senders: HashSet<TwinId>,
}

/// The local twin of a refused device.
struct RefusedTwin {
    id: TwinId,
    /// Whether the gateway is still retrying to attach the device.
    is_retried: bool,
}

impl Unregistered {
    /// Returns whether drivers should drop the device's messages.
    pub(crate) fn ignores(&self, id: &TwinId) -> bool {
        let devices = self.0.lock();
        !devices.ignored.is_empty() && devices.ignored.contains(&devices.hasher.hash_one(id))
    }

    /// Records an event from a device that is not served. An event does not attach its device, so it cannot take the
    /// device from another box.
    pub(crate) fn note_event(&self, id: &TwinId) {
        let senders = &mut self.0.lock().event_senders;
        if senders.len() < EVENT_SENDERS_MAX {
            senders.insert(id.clone());
        }
    }

    pub(crate) fn stop_ignoring(&self, id: &TwinId) {
        let mut devices = self.0.lock();
        let hash = devices.hasher.hash_one(id);
        devices.ignored.remove(&hash);
    }

    /// Schedules a retry of the ignored devices for after the next `review`. Retrying now would be too early: that
    /// review may still start ignoring a device that has just been registered.
    pub(crate) fn retry_ignored(&self) {
        self.0.lock().retry_at = Some(Instant::now());
    }

    /// Given all refused devices as of `now`, returns the devices to release.
    fn select_surplus(&self, refused: Vec<RefusedTwin>, now: Instant) -> Vec<TwinId> {
        let mut devices = self.0.lock();
        let (kept, others): (Vec<_>, Vec<_>) =
            refused.into_iter().partition(|twin| twin.is_retried && devices.followed.contains(&twin.id));
        devices.followed = kept.into_iter().map(|twin| twin.id).collect();
        let mut surplus = Vec::new();
        for RefusedTwin { id, is_retried } in others {
            if is_retried && devices.followed.len() < UNREGISTERED_MAX {
                devices.followed.insert(id);
            } else {
                let hash = devices.hasher.hash_one(&id);
                devices.ignored.insert(hash);
                surplus.push(id);
            }
        }
        if *devices.retry_at.get_or_insert(now + IGNORED_FOR) <= now || devices.ignored.len() > IGNORED_MAX {
            devices.ignored = HashSet::new();
            devices.retry_at = None;
        }
        surplus
    }
}

/// Attaches the devices whose events the node has refused because they have no twin. The attach creates the twin in the
/// same cases as a first report would.
fn attach_event_senders(agent: &Agent) {
    let mut senders = std::mem::take(&mut agent.unregistered.0.lock().event_senders);
    if senders.is_empty() {
        return;
    }
    let has_backlog = agent.gateway.status().backlog_messages > 0;
    senders.retain(|id| {
        let is_served = agent.gateway.link(id) != TwinLink::NotServed;
        let has_no_twin = matches!(agent.gateway.refusal(id), Some(Refusal::NotFound { .. }));
        if has_no_twin && !is_served && !agent.unregistered.ignores(id) && agent.gateway.attach(id).is_ok() {
            agent.twins.lock().served(id);
        }
        has_backlog && !is_served && !has_no_twin
    });
    agent.unregistered.0.lock().event_senders.extend(senders);
}

/// Attaches the devices whose events were refused for lack of a twin. Then releases the refused devices that exceed
/// `UNREGISTERED_MAX`, or that the SDK has dropped. Locks the twins.
pub(crate) fn review(agent: &Agent) {
    attach_event_senders(agent);
    let now = Instant::now();
    let mut refused = Vec::new();
    for (id, twin) in &agent.twins.lock().by_id {
        if twin.current_desired().is_some() || *id == agent.own_id {
            continue;
        }
        if agent.gateway.refusal(id).is_some() {
            refused.extend((!twin.is_requested).then(|| RefusedTwin { id: id.clone(), is_retried: true }));
        } else if twin.version == 0 && !twin.is_deleted() && agent.gateway.link(id) == TwinLink::NotServed {
            // The SDK has dropped the refused device, to stay within its own limit.
            refused.push(RefusedTwin { id: id.clone(), is_retried: false });
        }
    }
    for id in agent.unregistered.select_surplus(refused, now) {
        if agent.release(&id) {
            agent.health.unreadable(id.as_str(), TOO_MANY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: usize) -> TwinId {
        TwinId::new(&format!("radio-{number}")).unwrap()
    }

    fn refused(numbers: impl Iterator<Item = usize>) -> Vec<RefusedTwin> {
        numbers.map(|number| RefusedTwin { id: id(number), is_retried: true }).collect()
    }

    #[test]
    fn the_first_refused_devices_keep_their_places_and_further_ones_are_ignored() {
        let devices = Unregistered::default();
        let now = Instant::now();
        assert_eq!(devices.select_surplus(refused(0..UNREGISTERED_MAX), now), []);
        assert_eq!(devices.select_surplus(refused((0..=UNREGISTERED_MAX).rev()), now), [id(UNREGISTERED_MAX)]);
        assert_eq!([0, UNREGISTERED_MAX, 999].map(|number| devices.ignores(&id(number))), [false, true, false]);
        assert_eq!(devices.select_surplus(refused((1..UNREGISTERED_MAX).chain([999])), now), [], "a slot was freed");
    }

    #[test]
    fn ignored_devices_are_tried_again_after_a_while_and_when_the_site_has_a_new_twin() {
        let devices = Unregistered::default();
        let now = Instant::now();
        devices.select_surplus(vec![RefusedTwin { id: id(1), is_retried: false }], now);
        assert!(devices.ignores(&id(1)));
        devices.select_surplus(Vec::new(), now + IGNORED_FOR);
        assert!(!devices.ignores(&id(1)));
        devices.retry_ignored();
        devices.select_surplus(vec![RefusedTwin { id: id(1), is_retried: false }], Instant::now());
        assert!(!devices.ignores(&id(1)), "the refusal may be older than the new twin");
    }
}
