//! Answers the requests of other gateways on the LAN.

use std::time::Duration;

use twin_core::ids::GatewayName;
use twin_transports::frames::uplink::{NeighbourAnswer, NeighbourAsked, Uplink};
use twin_transports::link::ProxyUplink;
use twin_transports::uplink::claiming::HOLDER_AWAY_MAX;

use super::neighbourhood::Neighbourhood;
use super::state::{ProxyGateway, SessionKind};
use crate::limits::ASKED_LATELY;
use crate::shared::GatewayShared;

/// The connection over which this gateway relays a neighbour's session.
pub(super) enum RelayPath {
    /// This gateway's own link.
    Own(ProxyUplink),
    /// The gateway that relays this gateway's own session. The neighbour's session is forwarded to that gateway.
    Next(ProxyGateway),
}

impl Neighbourhood {
    /// Builds a status request to a neighbour.
    pub(super) fn question(&self) -> NeighbourAsked {
        NeighbourAsked { from: Some(self.me.clone()), is_brief: true, ..NeighbourAsked::default() }
    }

    /// Records a request from a neighbour.
    pub(super) fn asked_by(&self, from: &GatewayName, now: Duration) {
        if *from != self.me && self.inspect(|state| state.address_of(from).is_some()) {
            let mut askers = self.askers.lock();
            askers.retain(|_, at| now.saturating_sub(*at) <= ASKED_LATELY);
            askers.insert(from.clone(), now);
        }
    }

    /// Returns the neighbours that sent a request within `ASKED_LATELY`.
    pub(super) fn asked_lately(&self, now: Duration) -> Vec<GatewayName> {
        let askers = self.askers.lock();
        let lately = askers.iter().filter(|(_, at)| now.saturating_sub(**at) <= ASKED_LATELY);
        lately.map(|(asker, _)| asker.clone()).collect()
    }

    /// Builds the response to a neighbour's request. Also returns the path, if any, over which the neighbour's session
    /// could be relayed.
    pub(super) fn answer(
        &self,
        shared: &GatewayShared,
        now: Duration,
        asked: &NeighbourAsked,
    ) -> (NeighbourAnswer, Option<RelayPath>) {
        let silent_for = self.own_link.lock().as_mut().and_then(|link| link.silent_for(shared, now));
        self.inspect(|state| {
            let away = match state.carrier() {
                _ if state.has_stopped_relaying() => Some(HOLDER_AWAY_MAX),
                Some(_) => silent_for,
                None if matches!(state.session, Some(SessionKind::Own(_))) => Some(Duration::ZERO),
                None if state.is_refused => Some(HOLDER_AWAY_MAX),
                None => Some(now.saturating_sub(state.unlinked_at)),
            };

            let next = || {
                // **No loops:** a session is forwarded at most once, and never back to the requesting gateway.
                let asker = asked.from.as_ref().filter(|_| !asked.is_passed_on)?;
                state.forwarding_target().filter(|through| through.name != *asker).cloned()
            };
            let relay_path = match away {
                None => state.carrier().cloned().map(RelayPath::Own),
                Some(_) => next().map(RelayPath::Next),
            };

            let Uplink { one, epoch, holder, .. } = &state.uplink;
            let brief = || Uplink { one: *one, epoch: *epoch, holder: holder.clone(), ..Uplink::default() };
            let answer = NeighbourAnswer {
                name: self.me.clone(),
                away_ms: away.map(|away| u64::try_from(away.as_millis()).unwrap_or(u64::MAX)),
                uplink: if asked.is_brief { brief() } else { state.uplink.clone() },
                link: state.links,
                reaches_asker: None,
                beats_in_ms: state.carrier().map(|_| self.beats_in_ms()),
                is_full: false,
                passes_on: matches!(relay_path, Some(RelayPath::Next(_))),
            };
            (answer, relay_path)
        })
    }
}
