//! A gateway's knowledge of its LAN and of its own role in it, as plain data.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;
use twin_core::ids::GatewayName;
use twin_transports::frames::uplink::{Neighbour, NeighbourAnswer, Uplink};
use twin_transports::link::ProxyUplink;
use twin_transports::uplink::claiming::{HolderStatus, OpenSessionInfo, UplinkKnowledge};

use super::known_peers::StoredNeighbours;

/// The gateway's mutable LAN state. Times are readings of the gateway's monotonic clock.
#[derive(Clone, Debug, Default)]
pub(super) struct LanState {
    /// The address at which other gateways reach this one; `None` while this gateway is not listening.
    pub(super) address: Option<String>,
    /// Why the listener could not be bound, if that failed.
    pub(super) not_listening: Option<String>,
    /// The address announced in the session's hello.
    pub(super) announced_address: Option<String>,
    pub(super) uplink: Uplink,
    /// When the uplink's epoch or mode last changed.
    pub(super) uplink_at: Duration,
    pub(super) holder: HolderStatus,
    /// The number of the proxy's current link to the node, from the proxy's last response.
    pub(super) holder_link: u64,
    /// The time of the proxy's next heartbeat, if it has reported one.
    pub(super) holder_beats_at: Option<Instant>,
    /// The number of links that this gateway's sessions have used so far, direct or relayed. Also serves as the current
    /// link's id.
    pub(super) links: u64,
    /// The time since which the node has been unreachable through the proxy, although the proxy responds on the LAN.
    pub(super) relay_failing_since: Option<Duration>,
    /// The proxy's name, if it refused this gateway's last relay request because it had no free slot.
    pub(super) full_holder: Option<GatewayName>,
    pub(super) session: Option<SessionKind>,
    /// The session's relay. Kept after the session ends, until the next one opens.
    pub(super) last_through: Option<ProxyGateway>,
    /// The status reported by the gateway in `last_through`.
    pub(super) last_through_says: RelayStatus,
    /// The number of times that the proxy, or this gateway's current or last relay, has become available for relaying.
    pub(super) relay_recoveries: u64,
    /// Whether the node has sent the uplink state in this session. Receiving that state shows that the node accepts
    /// relayed sessions on this link.
    pub(super) has_uplink_state: bool,
    /// When the gateway last went from having no session to having one, or the reverse.
    pub(super) connectivity_changed_at: Duration,
    /// When the gateway lost its direct link. Meaningful only while it has no direct link.
    pub(super) unlinked_at: Duration,
    /// Whether the node has revoked the gateway, so that neighbours should not wait for it to reconnect.
    pub(super) is_refused: bool,
    /// Whether this gateway is shutting down.
    pub(super) is_leaving: bool,
    /// The epoch in which this gateway released the uplink, if it did. It keeps relaying until the node starts the next
    /// epoch.
    pub(super) released: Option<u64>,
    pub(super) begun_at: Duration,
    /// The number of times that this gateway has claimed the uplink in the current epoch, and the time of the last
    /// claim.
    pub(super) claimed: Option<(u32, Duration)>,
    /// The neighbours known from earlier runs, from the node and from other gateways.
    pub(super) kept: StoredNeighbours,
}

#[derive(Clone, Debug)]
pub(super) enum SessionKind {
    /// A session on a direct link, over which other gateways can be relayed.
    Own(ProxyUplink),
    /// A session through [`LanState::last_through`].
    Carried,
}

/// The gateway that relays a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProxyGateway {
    pub(crate) name: GatewayName,
    /// The relaying gateway's LAN address.
    pub(crate) address: SocketAddr,
    /// The number of the relay's link that carries the session.
    pub(crate) on_link: u64,
    /// Whether the relay has no direct link, and forwards the session to its own relay.
    pub(crate) is_passed_on: bool,
}

/// The status reported by this gateway's relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RelayStatus {
    /// Whether the relay currently accepts sessions.
    pub(super) carries: bool,
    /// Whether the link that the session runs on is about to end.
    pub(super) is_ending: bool,
}

impl Default for RelayStatus {
    fn default() -> Self {
        Self { carries: true, is_ending: false }
    }
}

impl ProxyGateway {
    /// Derives the relay's status for this session from its response; `answer` is `None` if the relay did not respond.
    pub(super) fn says(&self, answer: Option<&NeighbourAnswer>) -> RelayStatus {
        let carries = answer.is_some_and(|answer| answer.away_ms.is_none() || answer.passes_on);
        let is_ending = answer.is_some_and(|answer| {
            let is_lost = if self.is_passed_on { !carries } else { answer.away_ms.is_some() };
            is_lost || answer.link > self.on_link
        });
        RelayStatus { carries, is_ending }
    }
}

impl LanState {
    /// Collects the input of the uplink rules.
    pub(super) fn known<'a>(&'a self, me: &'a GatewayName, now: Duration) -> UplinkKnowledge<'a> {
        let since = |at: Duration| now.saturating_sub(at);
        UplinkKnowledge {
            me,
            uplink: &self.uplink,
            known_for: since(self.uplink_at),
            holder: self.holder,
            not_carried_for: self.relay_failing_since.map(since),
            session: self.session.as_ref().map(|session| OpenSessionInfo {
                is_carried: matches!(session, SessionKind::Carried),
                open_for: since(self.connectivity_changed_at),
            }),
            up_for: since(self.begun_at),
            claimed: self.claimed.map(|(times, at)| (times, since(at))),
        }
    }

    /// Returns why this gateway cannot share the uplink, for operators. The text contains no durations, so that it
    /// rarely changes.
    pub(super) fn problem(&self, me: &GatewayName) -> Option<String> {
        let holder = self.uplink.held_by().filter(|holder| self.uplink.one && holder.name != *me);
        let with_holder = holder.and_then(|Neighbour { name, address }| match self.holder {
            HolderStatus::Silent(_) => Some(format!("cannot reach the proxy {name} at {address}")),
            HolderStatus::Away(_) => Some(format!("the proxy {name} has no connection to the cluster")),
            _ if self.full_holder.as_ref() == Some(name) => {
                Some(format!("the proxy {name} relays as many gateways as it can"))
            }
            _ => self.relay_failing_since.map(|_| format!("the node does not respond through the proxy {name}")),
        });
        self.not_listening.clone().or(with_holder)
    }

    /// Prepares for a change of session: the direct link, if any, counts as lost from now on.
    pub(super) fn leave_link(&mut self, now: Duration) {
        if matches!(self.session, Some(SessionKind::Own(_))) {
            self.unlinked_at = now;
        }
        self.has_uplink_state = false;
    }

    /// Returns a neighbour's address, if it was learned from the node or another gateway, in this or an earlier run.
    pub(super) fn address_of(&self, gateway: &GatewayName) -> Option<&str> {
        let mut known = self.uplink.neighbours.iter().chain(&self.kept.neighbours);
        known.find(|neighbour| neighbour.name == *gateway).map(|neighbour| neighbour.address.as_str())
    }

    /// Returns the gateway that relays the session, if any.
    pub(super) fn through(&self) -> Option<&ProxyGateway> {
        self.last_through.as_ref().filter(|_| matches!(self.session, Some(SessionKind::Carried)))
    }

    /// Returns whether a relay may be available: the site shares an uplink or had a proxy, or this gateway's current or
    /// last session was relayed.
    pub(super) fn may_have_relay(&self) -> bool {
        self.uplink.one || self.last_through.is_some() || self.kept.holder.is_some()
    }

    /// Returns whether the session goes through the proxy, and the proxy reports a healthy link.
    pub(super) fn is_proxy_route_healthy(&self) -> bool {
        let holder = self.uplink.holder.as_ref();
        self.through().is_some_and(|through| Some(&through.name) == holder) && self.holder == HolderStatus::Linked
    }

    /// Returns whether the LAN address has changed since it was sent to the node.
    pub(super) fn has_unannounced_address(&self) -> bool {
        self.address != self.announced_address
    }

    /// Returns the direct link, if other gateways can be relayed over it.
    pub(super) fn carrier(&self) -> Option<&ProxyUplink> {
        match self.session.as_ref()? {
            SessionKind::Own(carrier) => self.has_uplink_state.then_some(carrier),
            SessionKind::Carried => None,
        }
    }

    /// Returns true if this gateway is shutting down and relayed gateways must switch routes now. If this gateway has
    /// released the uplink, they switch only once the node has announced the next epoch.
    pub(super) fn has_stopped_relaying(&self) -> bool {
        self.is_leaving && self.released != Some(self.uplink.epoch)
    }

    /// Returns the relay to which this gateway can forward neighbours' sessions while it has no direct link.
    pub(super) fn forwarding_target(&self) -> Option<&ProxyGateway> {
        let through = self.through().filter(|through| !through.is_passed_on)?;
        let is_holder = self.uplink.holder.as_ref() == Some(&through.name);
        let is_well = !is_holder || matches!(self.holder, HolderStatus::Linked | HolderStatus::Unasked);
        (is_well && !self.has_stopped_relaying()).then_some(through)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(away_ms: Option<u64>, link: u64, passes_on: bool) -> NeighbourAnswer {
        NeighbourAnswer {
            name: GatewayName::new("g1").unwrap(),
            away_ms,
            uplink: Uplink::default(),
            link,
            reaches_asker: None,
            beats_in_ms: None,
            is_full: false,
            passes_on,
        }
    }

    #[test]
    fn relayed_link_counts_as_ending_once_the_relay_loses_or_replaces_its_link() {
        let through = |is_passed_on| ProxyGateway {
            name: GatewayName::new("g1").unwrap(),
            address: ([10, 0, 0, 1], 1).into(),
            on_link: 2,
            is_passed_on,
        };
        let is_ending = |is_passed_on, answer| through(is_passed_on).says(Some(&answer)).is_ending;
        assert!(!is_ending(false, answer(None, 2, false)));
        assert!(is_ending(false, answer(None, 3, false)), "it has another link");
        assert!(is_ending(false, answer(Some(0), 2, true)), "it goes through another gateway now");
        assert!(!is_ending(true, answer(Some(9_000), 2, true)));
        assert!(is_ending(true, answer(Some(5_000), 2, false)), "it stops");
        assert!(is_ending(true, answer(Some(9_000), 3, true)), "it goes another way itself");
        assert!(is_ending(true, answer(None, 3, false)), "it has a link of its own now");
        assert_eq!(through(true).says(None), RelayStatus { carries: false, is_ending: false });
    }
}
