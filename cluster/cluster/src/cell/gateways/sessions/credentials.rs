//! Ends the gateway sessions whose credentials were replaced, have expired or were removed.

use twin_core::ids::GatewayId;
use twin_core::numbers::WallTime;
use twin_transports::auth::GatewayKey;

use super::{GatewaySession, GatewaySessions};

impl GatewaySessions {
    /// Ends a gateway's session unless `takes` accepts the key that opened it. Returns whether the session was ended.
    pub(crate) fn end_unless(&self, gateway: &GatewayId, takes: impl FnOnce(&GatewayKey) -> bool) -> bool {
        let ended = {
            let mut table = self.table.write();
            match table.open.get(gateway) {
                Some(session) if !takes(&session.hello.key) => {
                    self.changed(gateway, None);
                    table.end(gateway, self.clock.monotonic())
                }
                _ => None,
            }
        };
        if let Some(session) = &ended {
            session
                .downlink
                .close("revoked", "this session's key is no longer valid: the gateway has newer credentials");
        }
        ended.is_some()
    }

    /// Ends the sessions whose certificates have expired. Returns their gateways.
    pub(crate) fn end_expired(&self, now: WallTime) -> Vec<GatewayId> {
        let has_ended = |session: &GatewaySession| session.hello.ends_at.is_some_and(|ends_at| ends_at <= now);
        // This runs once a second and rarely finds an expired session, so check under the read lock first.
        if !self.table.read().open.values().any(has_ended) {
            return Vec::new();
        }

        let ended: Vec<(GatewayId, GatewaySession)> = {
            let mut table = self.table.write();
            let expired =
                table.open.iter().filter(|(_, session)| has_ended(session)).map(|(gateway, _)| gateway.clone());
            let expired: Vec<GatewayId> = expired.collect();
            let end = |gateway: GatewayId| {
                let session = table.end(&gateway, self.clock.monotonic())?;
                self.changed(&gateway, None);
                table.heard.entry(gateway.clone()).or_default().at = now;
                Some((gateway, session))
            };
            expired.into_iter().filter_map(end).collect()
        };

        let close = |(gateway, session): (GatewayId, GatewaySession)| {
            session.downlink.close("certificate-expired", "the gateway's certificate has expired: renew it");
            gateway
        };
        ended.into_iter().map(close).collect()
    }

    /// Marks the gateway's session, if any, as possibly using a replaced key, so that it is ended when that key
    /// expires.
    pub(crate) fn watch_key(&self, gateway: &GatewayId) {
        let mut table = self.table.write();
        if table.open.contains_key(gateway) {
            table.on_old_keys.insert(gateway.clone());
        }
    }

    /// The gateways whose sessions may use a replaced key.
    pub(crate) fn on_old_keys(&self) -> Vec<GatewayId> {
        self.table.read().on_old_keys.iter().cloned().collect()
    }

    /// Ends a gateway's session because its credentials were removed.
    pub(crate) fn revoke(&self, gateway: &GatewayId) {
        let session = {
            let mut table = self.table.write();
            table.heard.remove(gateway);
            table.on_old_keys.remove(gateway);
            let session = table.open.remove(gateway);
            if session.is_some() {
                self.changed(gateway, None);
            }
            session
        };
        if let Some(session) = session {
            session.downlink.close("revoked", "the gateway's credentials were removed");
        }
    }
}
