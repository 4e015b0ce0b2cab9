//! A gateway's knowledge of its LAN and of its own role in it, as plain data.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;
use twin_core::ids::GatewayName;
use twin_transports::frames::uplink::{NeighbourAnswer, Uplink};
use twin_transports::link::ProxyUplink;
use twin_transports::uplink::claiming::{HolderStatus, OpenSessionInfo, UplinkKnowledge};

use super::known_peers::StoredNeighbours;

/// The gateway's mutable state on the LAN. Times are of the gateway's monotonic clock.
#[derive(Clone, Debug, Default)]
pub(super) struct LanState {
    /// The address at which other gateways reach this one; `None` until it listens.
    pub(super) address: Option<String>,
    /// Why not.
    pub(super) not_listening: Option<String>,
    /// The address announced in the session's hello.
    pub(super) told_address: Option<String>,
    pub(super) uplink: Uplink,
    /// The time at which the uplink's epoch was new.
    pub(super) uplink_at: Duration,
    pub(super) holder: HolderStatus,
    /// The number of the holder's own link.
    pub(super) holder_link: u64,
    /// The time of the holder's next heartbeat on its link, if the holder tells.
    pub(super) holder_beats_at: Option<Instant>,
    /// Links that its sessions have had so far, its own and those through other gateways.
    pub(super) links: u64,
    /// The time since which the node has not been reached through the holder, though that answers on the LAN.
    pub(super) not_carried_since: Option<Duration>,
    pub(super) session: Option<SessionKind>,
    /// The gateway that the session goes through. After its end the one that it went through, until there is a link of its own.
    pub(super) last_through: Option<ProxyGateway>,
    /// The status reported by the gateway in `last_through`.
    pub(super) last_through_says: RelayStatus,
    /// Number of times that this gateway's current or last relay was found to relay again after it had not.
    pub(super) openings: u64,
    /// The node has sent the uplink's state on this session: it takes the links of others on it.
    pub(super) is_told: bool,
    /// When a session was last opened after there was none, or since when there is none.
    pub(super) turned_at: Duration,
    /// The time since which the gateway has had no link of its own, if it has none.
    pub(super) unlinked_at: Duration,
    /// Whether the node takes the gateway no more: nobody waits for its next session.
    pub(super) is_refused: bool,
    /// This gateway is shutting down.
    pub(super) is_leaving: bool,
    /// The epoch in which it gave the uplink back, if it did: it carries others until the node has named the next one.
    pub(super) released: Option<u64>,
    pub(super) begun_at: Duration,
    /// Number of claims made to end this epoch, and the time of the last one.
    pub(super) claimed: Option<(u32, Duration)>,
    /// The neighbours known from earlier runs and from other gateways.
    pub(super) kept: StoredNeighbours,
}

#[derive(Clone, Debug)]
pub(super) enum SessionKind {
    /// A session on a link that others can go on, too.
    Own(ProxyUplink),
    /// A session through [`LanState::last_through`].
    Carried,
}

/// A gateway that a session goes through.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProxyGateway {
    pub(crate) name: GatewayName,
    /// The relaying gateway's LAN address.
    pub(crate) address: SocketAddr,
    /// The number of its link, on which the session is.
    pub(crate) on_link: u64,
    /// That link is none of its own: it passes the session on to the gateway that it goes through itself.
    pub(crate) is_passed_on: bool,
}

/// The status reported by the gateway that relays this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RelayStatus {
    /// The gateway relays sessions of others.
    pub(super) carries: bool,
    /// The link that the session runs on is about to end.
    pub(super) is_ending: bool,
}

impl Default for RelayStatus {
    fn default() -> Self {
        Self { carries: true, is_ending: false }
    }
}

impl ProxyGateway {
    /// Interprets the relay's answer for the session that goes through it; `answer` is `None` if it gave none.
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
            not_carried_for: self.not_carried_since.map(since),
            session: self.session.as_ref().map(|session| OpenSessionInfo {
                is_carried: matches!(session, SessionKind::Carried),
                open_for: since(self.turned_at),
            }),
            up_for: since(self.begun_at),
            claimed: self.claimed.map(|(times, at)| (times, since(at))),
        }
    }

    /// Notes that the session is about to change: the gateway's own link, if it has one, counts as gone from now on.
    pub(super) fn leave_link(&mut self, now: Duration) {
        if matches!(self.session, Some(SessionKind::Own(_))) {
            self.unlinked_at = now;
        }
        self.is_told = false;
    }

    /// A neighbour's address, if the node or another gateway named it in this run or an earlier one.
    pub(super) fn address_of(&self, gateway: &GatewayName) -> Option<&str> {
        let mut known = self.uplink.neighbours.iter().chain(&self.kept.neighbours);
        known.find(|neighbour| neighbour.name == *gateway).map(|neighbour| neighbour.address.as_str())
    }

    /// The gateway that the session goes through, if it does.
    pub(super) fn through(&self) -> Option<&ProxyGateway> {
        self.last_through.as_ref().filter(|_| matches!(self.session, Some(SessionKind::Carried)))
    }

    /// Is it known that another gateway may carry this one? One holds the store's uplink, or carried it before.
    pub(super) fn may_be_carried(&self) -> bool {
        self.uplink.one || self.last_through.is_some() || self.kept.holder.is_some()
    }

    /// Does the session go through the holder, and does that say that its own link is well?
    pub(super) fn way_is_open(&self) -> bool {
        let holder = self.uplink.holder.as_ref();
        self.through().is_some_and(|through| Some(&through.name) == holder) && self.holder == HolderStatus::Linked
    }

    /// Does the node not know the present LAN address?
    pub(super) fn has_news_for_node(&self) -> bool {
        self.address != self.told_address
    }

    /// The link on which others can go.
    pub(super) fn carrier(&self) -> Option<&ProxyUplink> {
        match self.session.as_ref()? {
            SessionKind::Own(carrier) => Some(carrier).filter(|_| self.is_told),
            SessionKind::Carried => None,
        }
    }

    /// Does this gateway stop, so that those who go through it must take another way? They hear from the node of the next holder of
    /// the uplink.
    pub(super) fn sends_others_away(&self) -> bool {
        self.is_leaving && self.released != Some(self.uplink.epoch)
    }

    /// The gateway that carries those for whom this one has no link of its own.
    pub(super) fn passes_on_to(&self) -> Option<&ProxyGateway> {
        let through = self.through().filter(|through| !through.is_passed_on)?;
        let is_holder = self.uplink.holder.as_ref() == Some(&through.name);
        let is_well = !is_holder || matches!(self.holder, HolderStatus::Linked | HolderStatus::Unasked);
        (is_well && !self.sends_others_away()).then_some(through)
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
    fn a_session_leaves_a_gateway_whose_link_is_about_to_end_and_no_other() {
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
