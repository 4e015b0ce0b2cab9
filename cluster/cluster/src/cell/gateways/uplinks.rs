//! The in-memory state of sites' shared uplinks: gateways' pending claims to an uplink, unanswered requests that ask a
//! gateway whether it still holds an uplink, and how often each uplink's holder has changed.

use std::collections::{HashMap, HashSet};
use std::mem::DropGuard;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use twin_core::ids::{GatewayId, GatewayName, SiteId};
use twin_transports::frames::uplink::HolderAnswer;
use twin_transports::uplink::granting::HolderChanges;

/// Arbitrates between gateways that claim their site's shared uplink on this node.
#[derive(Default)]
pub(crate) struct UplinkArbiter(Mutex<UplinkArbiterState>);

#[derive(Default)]
struct UplinkArbiterState {
    /// Sites with a claim in progress. Each site has at most one claim at a time, so its uplink holder has at most one
    /// pending request.
    claiming: HashSet<SiteId>,
    asked: HashMap<GatewayId, oneshot::Sender<HolderAnswer>>,
    /// The history of holder changes for each site with a shared uplink. Used to rate-limit further changes.
    changes: HashMap<SiteId, HolderChanges>,
    /// Sites for which a broadcast of the uplink's state is scheduled.
    scheduled_broadcasts: HashSet<SiteId>,
    /// Stopping gateways whose release of the uplink is in progress.
    releasing: HashSet<GatewayId>,
    /// The pinned gateways, by site, whose last claim to the uplink was refused because they are reachable by fewer
    /// neighbours than the current holder.
    reached_by_fewer: HashMap<SiteId, GatewayName>,
}

impl UplinkArbiter {
    /// Begins a claim to a site's uplink, until the result is dropped. `None` if another claim is in progress.
    pub(crate) fn claim(&self, site: &SiteId) -> Option<impl Sized + use<'_>> {
        let is_first = self.0.lock().claiming.insert(site.clone());
        is_first.then(|| DropGuard::new(site.clone(), |site| _ = self.0.lock().claiming.remove(&site)))
    }

    /// Begins a gateway's release of the uplink, until the result is dropped. `None` if one is already in progress.
    pub(crate) fn release(&self, gateway: &GatewayId) -> Option<impl Sized + use<'_>> {
        let is_first = self.0.lock().releasing.insert(gateway.clone());
        is_first.then(|| DropGuard::new(gateway.clone(), |gateway| _ = self.0.lock().releasing.remove(&gateway)))
    }

    /// Records whether the pinned gateway's claim was refused because that gateway is reachable by fewer neighbours
    /// than the current holder.
    pub(crate) fn pin_ruled(&self, pinned: &GatewayId, is_reached_by_fewer: bool) {
        let mut state = self.0.lock();
        if is_reached_by_fewer {
            state.reached_by_fewer.insert(pinned.site.clone(), pinned.name.clone());
        } else {
            state.reached_by_fewer.remove(&pinned.site);
        }
    }

    /// Whether the pinned gateway's last claim was refused because that gateway is reachable by fewer neighbours than
    /// the current holder.
    pub(crate) fn is_reached_by_fewer(&self, site: &SiteId, pinned: &GatewayName) -> bool {
        self.0.lock().reached_by_fewer.get(site) == Some(pinned)
    }

    /// Registers a pending request to the uplink's holder, and returns the receiver for the holder's answer.
    pub(crate) fn asked(&self, holder: &GatewayId) -> oneshot::Receiver<HolderAnswer> {
        let (answer, answered) = oneshot::channel();
        self.0.lock().asked.insert(holder.clone(), answer);
        answered
    }

    /// Completes the pending request to the uplink's holder. `answer` is `None` if the request timed out.
    pub(crate) fn answered(&self, holder: &GatewayId, answer: Option<HolderAnswer>) {
        let waiting = self.0.lock().asked.remove(holder);
        if let (Some(waiting), Some(answer)) = (waiting, answer) {
            let _given_up = waiting.send(answer);
        }
    }

    /// Whether the rate limit allows this site's uplink to change its holder again. `is_pinned` is set if the new
    /// holder would be the pinned gateway.
    pub(crate) fn may_change(&self, site: &SiteId, is_pinned: bool, now: Duration) -> bool {
        self.0.lock().changes.get(site).is_none_or(|changes| changes.may_change(is_pinned, now))
    }

    /// Records that the site's uplink changed its holder.
    pub(crate) fn changed(&self, site: &SiteId, is_pinned: bool, now: Duration) {
        self.0.lock().changes.entry(site.clone()).or_default().changed(is_pinned, now);
    }

    /// Records that the operator has pinned the site's uplink to a different gateway.
    pub(crate) fn pinned(&self, site: &SiteId) {
        let mut state = self.0.lock();
        state.changes.entry(site.clone()).or_default().pinned();
        state.reached_by_fewer.remove(site);
    }

    /// Marks a broadcast to the site's gateways as scheduled. Returns `false` if a broadcast is already scheduled.
    pub(crate) fn schedule_broadcast(&self, site: &SiteId) -> bool {
        self.0.lock().scheduled_broadcasts.insert(site.clone())
    }

    /// Marks the site's broadcast as no longer scheduled. Called just before the broadcast is sent.
    pub(crate) fn clear_scheduled_broadcast(&self, site: &SiteId) {
        self.0.lock().scheduled_broadcasts.remove(site);
    }

    /// Drops the state of a site that has left the cell.
    pub(crate) fn forget(&self, site: &SiteId) {
        let mut state = self.0.lock();
        state.changes.remove(site);
        state.reached_by_fewer.remove(site);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_has_one_uplink_release_in_progress_at_a_time() {
        let uplinks = UplinkArbiter::default();
        let gateway = |name| GatewayId { site: SiteId::default_site(), name: GatewayName::new(name).unwrap() };
        let first = uplinks.release(&gateway("g1"));
        assert!(
            first.is_some() && uplinks.release(&gateway("g1")).is_none() && uplinks.release(&gateway("g2")).is_some()
        );
        drop(first);
        assert!(uplinks.release(&gateway("g1")).is_some());
    }
}
