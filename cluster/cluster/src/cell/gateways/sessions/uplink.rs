//! The methods of gateway sessions that manage a site's shared uplink.

use std::time::Duration;

use twin_core::ids::GatewayId;
use twin_transports::frames::uplink::{HolderAsked, LanStatus, Uplink};
use twin_transports::link::LinkRoute;

use super::{GatewaySession, GatewaySessions};

impl GatewaySession {
    /// Whether the gateway has LAN settings, and therefore receives updates of its site's uplink state.
    pub(crate) fn can_share_uplink(&self) -> bool {
        self.hello.lan.is_some() || self.lan_status.is_some()
    }
}

impl GatewaySessions {
    /// Sends a gateway the state of its site's uplink, if it is connected.
    pub(crate) fn send_uplink(&self, gateway: &GatewayId, uplink: Uplink) {
        if let Some(session) = self.table.read().open.get(gateway) {
            session.downlink.uplink(uplink);
        }
    }

    /// Stores a gateway's LAN status. Returns `true` if this call makes the session eligible for uplink state updates
    /// for the first time.
    pub(crate) fn set_lan_status(&self, gateway: &GatewayId, status: LanStatus) -> bool {
        let mut table = self.table.write();
        let Some(session) = table.open.get_mut(gateway) else { return false };
        session.lan_status.replace(status).is_none() && session.hello.lan.is_none()
    }

    /// Records that the uplink's holder did not answer a request. The holder's session may stay open until the link's
    /// idle timeout.
    pub(crate) fn set_silent(&self, gateway: &GatewayId) {
        if let Some(session) = self.table.write().open.get_mut(gateway) {
            session.is_silent = true;
        }
    }

    /// Clears a stopping gateway's LAN address, so that other gateways no longer connect through it.
    pub(crate) fn leaves_lan(&self, gateway: &GatewayId) {
        if let Some(session) = self.table.write().open.get_mut(gateway) {
            session.hello.lan = None;
        }
    }

    /// Asks a gateway whether it still holds the uplink. Returns the gateway's last reported round-trip time in
    /// microseconds (0 if unknown), or `None` if it has no direct link.
    pub(crate) fn ask_holder(&self, gateway: &GatewayId, asked: HolderAsked) -> Option<u32> {
        let table = self.table.read();
        let session = table.open.get(gateway).filter(|session| !matches!(session.hello.way, LinkRoute::Via(_)))?;
        session.downlink.ask_holder(asked);
        let status = table.heard.get(gateway).and_then(|heard| heard.status);
        Some(status.and_then(|status| status.health.round_trip_us).unwrap_or(0))
    }

    /// Whether the gateway can no longer hold the uplink: it is connected through a proxy, or has been offline for
    /// [`TAKEOVER_AFTER`]. `since` is the start of this node's leadership.
    pub(crate) fn has_lost_link(&self, gateway: &GatewayId, since: Duration) -> bool {
        let is_proxied =
            self.inspect(gateway, |session, _| session.map(|session| matches!(session.hello.way, LinkRoute::Via(_))));
        is_proxied.unwrap_or_else(|| self.is_gone(gateway, since))
    }
}
