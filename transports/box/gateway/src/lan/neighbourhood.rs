//! A gateway's LAN state, shared by its session, its listener and its LAN background task.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use twin_core::ids::GatewayName;
use twin_transports::codec::Frame;
use twin_transports::frames::uplink::{NeighbourAnswer, Uplink};
use twin_transports::link::{Link, ProxyUplink};
use twin_transports::uplink::claiming::{HolderStatus, WantedRoute};

use super::beats::heartbeat_instant;
use super::binding::BoundListener;
use super::known_peers::StoredNeighbours;
use super::options::Lan;
use super::own_link::DirectLink;
use super::proxy_client::RelayFailure;
use super::rounds::NeighbourPolling;
use super::state::{LanState, ProxyGateway, RelayStatus, SessionKind};
use crate::error::OpenError;

/// A gateway's view of its LAN, and of its role as a relay for other gateways.
pub(crate) struct Neighbourhood {
    /// This gateway's name.
    pub(crate) me: GatewayName,
    pub(super) options: Lan,
    /// The listener that was bound when the gateway opened, so that the first session can announce it.
    pub(super) first_listener: Mutex<Option<BoundListener>>,
    state: watch::Sender<LanState>,
    /// The gateway's direct link to the node, if it has one.
    pub(super) own_link: Mutex<Option<DirectLink>>,
    /// The time of each neighbour's last request. Only neighbours whose [address is known](LanState::address_of) are
    /// recorded, which bounds the map.
    pub(super) askers: Mutex<HashMap<GatewayName, Duration>>,
    /// The number of sessions that this gateway relays.
    pub(super) passengers: watch::Sender<usize>,
    /// Chooses which neighbours to ask to relay this gateway.
    pub(super) rounds: Mutex<NeighbourPolling>,
    /// The time of this gateway's next heartbeat. Meaningful only while the gateway has a direct link.
    pub(super) beats_at: Mutex<Instant>,
    /// Frames queued for the node.
    outgoing: Mutex<Vec<Frame>>,
}

impl Neighbourhood {
    /// Validates the options, and tries to listen immediately if they name an IP address.
    pub(crate) fn open(lan: &Lan, me: GatewayName) -> Result<Self, OpenError> {
        lan.check()?;
        let opened = Self {
            me,
            options: lan.clone(),
            first_listener: Mutex::default(),
            state: watch::Sender::default(),
            own_link: Mutex::default(),
            askers: Mutex::default(),
            passengers: watch::Sender::default(),
            rounds: Mutex::default(),
            beats_at: Mutex::new(Instant::now()),
            outgoing: Mutex::default(),
        };
        if lan.literal().is_some() {
            let bound = lan.bind();
            opened.record_listener(Some(&bound));
            *opened.first_listener.lock() = bound.ok();
        }
        Ok(opened)
    }

    /// Records the result of binding the listener. `None` means that no listener is needed.
    pub(super) fn record_listener(&self, bound: Option<&Result<BoundListener, String>>) {
        let address = bound.and_then(|bound| Some(bound.as_ref().ok()?.advertised.clone()));
        let failure = bound.and_then(|bound| bound.as_ref().err().cloned());
        self.state.send_if_modified(|state| {
            let changed = state.not_listening != failure || state.address != address;
            match &failure {
                Some(failure) if changed => {
                    tracing::warn!(%failure, "failed to listen on the LAN, retrying; other gateways cannot connect through this gateway");
                }
                None if changed && address.is_some() => {
                    tracing::info!(?address, "listening on the LAN; other gateways can connect through this gateway");
                }
                Some(_) | None => {}
            }
            (state.address, state.not_listening) = (address, failure);
            changed
        });
    }

    /// Returns why the listener could not be bound, if that failed.
    pub(crate) fn failure(&self) -> Option<String> {
        self.inspect(|state| state.not_listening.clone())
    }

    /// Returns this gateway's LAN address for a session's hello, and records the address as announced.
    pub(crate) fn announce_address(&self) -> Option<String> {
        let mut address = None;
        self.state.send_if_modified(|state| {
            state.announced_address.clone_from(&state.address);
            address.clone_from(&state.address);
            false
        });
        address
    }

    /// The IP address at which other gateways reach this one.
    pub(crate) fn ip_address(&self) -> Option<IpAddr> {
        self.inspect(|state| Some(state.address.as_ref()?.parse::<SocketAddr>().ok()?.ip()))
    }

    /// Initializes the state with the neighbours stored by earlier runs.
    pub(super) fn begin(&self, kept: StoredNeighbours, now: Duration) {
        self.state.send_modify(|state| {
            state.kept = kept;
            if state.has_uplink_state {
                // The node's uplink state arrived before the file was read, and takes precedence.
                state.kept.update_from_node(&state.uplink);
            }
            (state.begun_at, state.connectivity_changed_at, state.unlinked_at) = (now, now, now);
        });
    }

    /// Subscribes to changes of the state.
    pub(super) fn watch(&self) -> watch::Receiver<LanState> {
        self.state.subscribe()
    }

    pub(super) fn inspect<T>(&self, read: impl FnOnce(&LanState) -> T) -> T {
        read(&self.state.borrow())
    }

    /// Modifies the state. `change` returns whether to notify the subscribers.
    pub(super) fn change(&self, change: impl FnOnce(&mut LanState) -> bool) {
        self.state.send_if_modified(change);
    }

    /// Handles an `Uplink` frame from the node.
    pub(crate) fn update_from_node(&self, mut uplink: Uplink, now: Duration) {
        self.state.send_modify(|state| {
            // Frames may be reordered, so ignore a frame with a lower epoch. The first frame of a session is always
            // applied, because a restore can lower the epoch.
            if state.has_uplink_state && uplink.epoch < state.uplink.epoch {
                return;
            }
            state.has_uplink_state = true;
            // If the frame lacks the proxy's address, fill it in from the known neighbours. Do this first, because
            // merging the frame may evict neighbours from a full list.
            let known = state.uplink.neighbours.iter().chain(&state.kept.neighbours).cloned().collect::<Vec<_>>();
            uplink.complete(&known);
            state.kept.update_from_node(&uplink);
            if (uplink.one && uplink.epoch != state.uplink.epoch) || uplink.one != state.uplink.one {
                tracing::info!(one = uplink.one, epoch = uplink.epoch, holder = ?uplink.holder, "the site's proxy gateway or connection mode (shared or direct) changed");
                (state.uplink_at, state.claimed) = (now, None);
            }
            if uplink.holder != state.uplink.holder {
                (state.holder, state.relay_failing_since) = (HolderStatus::Unasked, None);
            }
            state.uplink = uplink;
        });
    }

    /// Records the result of polling the proxy.
    pub(super) fn heard(&self, holder: &GatewayName, heard: HolderStatus) {
        self.change_if_holder(holder, |state| {
            let before = std::mem::replace(&mut state.holder, heard);
            state.relay_recoveries += u64::from(heard == HolderStatus::Linked && before != HolderStatus::Linked);
            before != heard
        });
    }

    /// Records, from the proxy's response, the number of the proxy's link to the node and the time of its next
    /// heartbeat. Notifies the subscribers only if the link number has changed.
    pub(super) fn holder_answered(&self, answer: &NeighbourAnswer) {
        let beats_at = heartbeat_instant(answer.beats_in_ms);
        self.change_if_holder(&answer.name, |state| {
            state.holder_beats_at = beats_at;
            std::mem::replace(&mut state.holder_link, answer.link) != answer.link
        });
    }

    /// Modifies the state with the closure `note`, if `holder` is still the proxy. `note` returns whether to notify the
    /// subscribers.
    fn change_if_holder(&self, holder: &GatewayName, note: impl FnOnce(&mut LanState) -> bool) {
        self.change(|state| state.uplink.holder.as_ref() == Some(holder) && note(state));
    }

    /// Records the result of polling this gateway's current or last relay. `answer` is `None` if it did not respond.
    pub(super) fn record_relay_status(&self, name: &GatewayName, answer: Option<&NeighbourAnswer>) {
        self.change(|state| {
            let through = state.last_through.as_ref().filter(|through| through.name == *name);
            let Some(says) = through.map(|through| through.says(answer)) else { return false };
            let before = std::mem::replace(&mut state.last_through_says, says);
            state.relay_recoveries += u64::from(says.carries && !before.carries);
            before != says
        });
    }

    /// Returns the session's direct link, over which other gateways can be relayed.
    pub(crate) fn carrier(&self) -> Option<ProxyUplink> {
        self.inspect(|state| match &state.session {
            Some(SessionKind::Own(carrier)) => Some(carrier.clone()),
            Some(SessionKind::Carried) | None => None,
        })
    }

    /// Records a failed attempt to connect through the proxy. Only a `NodeSilent` failure can lead this gateway to
    /// claim the uplink.
    pub(super) fn record_relay_failure(&self, holder: &GatewayName, why: &RelayFailure, now: Duration) {
        let full = matches!(why, RelayFailure::Full).then(|| holder.clone());
        self.change_if_holder(holder, |state| std::mem::replace(&mut state.full_holder, full.clone()) != full);

        if matches!(why, RelayFailure::NodeSilent) {
            self.change(|state| {
                let changed = state.uplink.holder.as_ref() == Some(holder) && state.relay_failing_since.is_none();
                if changed {
                    state.relay_failing_since = Some(now);
                }
                changed
            });
        }
    }

    /// Merges in the uplink state reported by another gateway.
    pub(super) fn merge_peer_uplink(&self, uplink: &Uplink) {
        self.change(|state| state.kept.heard(uplink));
    }

    /// Returns the gateway that relays the session, if any.
    pub(crate) fn through(&self) -> Option<GatewayName> {
        self.inspect(|state| state.through().map(|through| through.name.clone()))
    }

    /// Records that a session has opened on this link. `through` is its relay, if any.
    pub(crate) fn opened(&self, link: &Link, through: Option<&ProxyGateway>, now: Duration) {
        *self.own_link.lock() = through.is_none().then(|| DirectLink::new(link.clone(), now));
        *self.rounds.lock() = NeighbourPolling::default();

        self.state.send_modify(|state| {
            let is_holder = |through: &ProxyGateway| state.uplink.holder.as_ref() == Some(&through.name);
            if through.is_some_and(is_holder) {
                state.relay_failing_since = None;
                state.full_holder = None;
            } else if state.through().is_some_and(is_holder) && state.known(&self.me, now).way() != WantedRoute::Own {
                // The session is leaving the proxy although the uplink rules do not call for a direct link. This
                // implies that the node was unreachable through the proxy.
                state.relay_failing_since.get_or_insert(now);
            }

            if state.session.is_none() {
                state.connectivity_changed_at = now;
            }

            state.leave_link(now);
            state.links += 1;
            state.session = Some(match through {
                Some(_) => SessionKind::Carried,
                None => SessionKind::Own(ProxyUplink::of_gateway(link.clone())),
            });
            (state.last_through, state.last_through_says) = (through.cloned(), RelayStatus::default());
        });
    }

    /// Records that the session has ended. `for_good` is set if the node has revoked the gateway.
    pub(crate) fn closed(&self, for_good: bool, now: Duration) {
        *self.own_link.lock() = None;
        self.state.send_modify(|state| {
            state.leave_link(now);
            if state.session.take().is_some() {
                state.connectivity_changed_at = now;
            }
            state.is_refused = for_good;
        });
    }

    /// Records that this gateway has claimed the uplink.
    pub(super) fn claimed(&self, now: Duration) {
        self.state.send_modify(|state| {
            state.claimed = Some((state.claimed.map_or(1, |(times, _)| times.saturating_add(1)), now));
        });
    }

    /// Returns the neighbours' addresses: the configured ones first, then the learned ones, most recent first.
    pub(super) fn others(&self) -> Vec<String> {
        let mut others = self.options.neighbours.clone();
        let mut seen = self.inspect(|state| {
            let heard = state.uplink.neighbours.iter().chain(&state.kept.neighbours);
            let heard = heard.filter(|neighbour| neighbour.name != self.me);
            others.extend(heard.map(|neighbour| neighbour.address.clone()));
            state.address.clone().into_iter().collect::<HashSet<String>>()
        });
        others.retain(|address| seen.insert(address.clone()));
        others
    }

    /// Queues a frame for the node.
    pub(super) fn say(&self, frame: impl Into<Frame>) {
        self.outgoing.lock().push(frame.into());
    }

    /// Takes the frames queued for the node.
    pub(crate) fn take_outgoing(&self) -> Vec<Frame> {
        std::mem::take(&mut *self.outgoing.lock())
    }
}

#[cfg(test)]
mod tests {
    use twin_transports::frames::uplink::Neighbour;

    use super::*;

    #[tokio::test]
    async fn uplink_from_the_node_overrides_neighbours_loaded_later() {
        let name = |name| GatewayName::new(name).unwrap();
        let uplink = |epoch, holder| {
            let neighbours = vec![Neighbour { name: name(holder), address: format!("{holder}:1") }];
            Uplink { one: true, epoch, holder: Some(name(holder)), neighbours, ..Uplink::default() }
        };
        let lan = Neighbourhood::open(&Lan::new("localhost:1"), name("g1")).unwrap();
        lan.update_from_node(uplink(7, "g2"), Duration::ZERO);
        let mut kept = StoredNeighbours::default();
        kept.update_from_node(&uplink(6, "g3"));
        lan.begin(kept, Duration::ZERO);
        let holder = lan.inspect(|state| state.kept.held_by().map(|holder| holder.name.clone()));
        assert_eq!(holder, Some(name("g2")));
        assert_eq!(lan.others(), ["g2:1", "g3:1"]);
    }
}
