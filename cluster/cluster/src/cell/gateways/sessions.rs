//! The open gateway sessions of a cell on this node, and the last status that each gateway reported.

mod credentials;
mod uplink;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use twin_core::clock::Clock;
use twin_core::command::LatestAttachment;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::limits::TAKEOVER_AFTER;
use twin_core::numbers::{OutboxId, Version, WallTime};
use twin_core::op::Op;
use twin_transports::auth::GatewayKey;
use twin_transports::frames::device::Call;
use twin_transports::frames::session::Heartbeat;
use twin_transports::frames::survey::Survey;
use twin_transports::frames::uplink::LanStatus;
use twin_transports::link::LinkRoute;
use twin_transports::server::{CallPayloadLimits, Downlink, VerifiedHello};

use super::outage::{Holder, OutageRecovery};
use super::summary::{GatewayStatus, GatewaysSummary};
use crate::cell::events::ConnectedGateways;
use crate::cell::events::event_ring::GatewayChange;
use crate::limits::SESSION_DELETIONS_MAX;
use crate::registry::directory::MQTT_GATEWAY;

/// A gateway's session.
pub(crate) struct GatewaySession {
    /// The session's number, which is unique in this cell until the node restarts.
    pub number: u64,
    /// The hello with which the gateway introduced itself.
    pub hello: VerifiedHello,
    /// The gateway's last reported LAN status; `None` if it has sent none in this session.
    pub lan_status: Option<LanStatus>,
    /// Whether the gateway failed to answer when asked if it still holds its site's uplink, and has sent no heartbeat
    /// since.
    pub is_silent: bool,
    /// Time at which the session was opened.
    pub opened_at: WallTime,
    /// When the session opened, by the node's monotonic clock.
    opened: Duration,
    recovery: OutageRecovery,
    downlink: Arc<dyn Downlink>,
    /// Twins that were served by this session and deleted after the gateway last fetched this list. `None` if the list
    /// exceeded [`SESSION_DELETIONS_MAX`].
    deleted: Mutex<Option<Vec<TwinId>>>,
}

/// The last known state of a gateway, kept after its session ends.
#[derive(Clone, Default)]
pub(crate) struct LastGatewayState {
    /// When the gateway was last seen.
    pub at: WallTime,
    /// When the gateway's last session ended, by the node's monotonic clock.
    ended: Duration,
    /// The status in the gateway's last heartbeat; `None` if this node has received no heartbeat.
    pub status: Option<GatewayStatus>,
    /// Whether the gateway disconnected because this node's cluster lineage is older than a lineage that the gateway
    /// has already seen. Cleared by the gateway's next heartbeat.
    pub left_as_stale: bool,
}

#[derive(Default)]
struct SessionTable {
    open: HashMap<GatewayId, GatewaySession>,
    /// The last known state of each gateway. An entry is removed with the gateway's credentials, which bounds the map.
    heard: HashMap<GatewayId, LastGatewayState>,
    /// Connected gateways whose session may have been opened with a key that has since been replaced.
    on_old_keys: HashSet<GatewayId>,
    last_number: u64,
    /// Incremented whenever a change of leadership ends all sessions.
    generation: u64,
}

impl SessionTable {
    /// Removes a gateway's session, and records when it ended.
    fn end(&mut self, gateway: &GatewayId, now: Duration) -> Option<GatewaySession> {
        self.on_old_keys.remove(gateway);
        let session = self.open.remove(gateway)?;
        self.heard.entry(gateway.clone()).or_default().ended = now;
        Some(session)
    }
}

/// Called when a gateway connects, disconnects or changes its route. Runs under the session table's lock, so the calls
/// arrive in the order of the changes.
type OnGatewayChange = Box<dyn Fn(GatewayChange) + Send + Sync>;

/// The table of sessions.
pub(crate) struct GatewaySessions {
    table: RwLock<SessionTable>,
    /// For each site, the number of twins created since a gateway first requested this count.
    creations: Mutex<HashMap<SiteId, u64>>,
    on_change: OnceLock<OnGatewayChange>,
    clock: Arc<dyn Clock>,
}

impl GatewaySessions {
    /// Creates an empty table of sessions.
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { table: RwLock::default(), creations: Mutex::default(), on_change: OnceLock::new(), clock }
    }

    /// Sets the listener for changes of sessions.
    pub(crate) fn on_change(&self, hear: impl Fn(GatewayChange) + Send + Sync + 'static) {
        // Set once, when the node starts.
        let _ = self.on_change.set(Box::new(hear));
    }

    fn changed(&self, gateway: &GatewayId, way: Option<LinkRoute>) {
        if let Some(hear) = self.on_change.get() {
            hear(GatewayChange { gateway: gateway.clone(), at: self.clock.wall(), way });
        }
    }

    /// Allocates the number for a new session.
    pub(crate) fn next_number(&self) -> u64 {
        let mut table = self.table.write();
        table.last_number += 1;
        table.last_number
    }

    /// The table's generation. A caller that opens a session must read the generation before it confirms that this node
    /// is the leader.
    pub(crate) fn generation(&self) -> u64 {
        self.table.read().generation
    }

    /// Adds a session, and closes any older session of the same gateway as replaced. If the table's generation has
    /// changed since the new session's handshake began, the new session is ended immediately.
    ///
    /// `follows_outage` is set if the gateway's outbox has had a session before, or the gateway has been trying to
    /// connect for a while.
    pub(crate) fn open(
        &self,
        (number, generation): (u64, u64),
        hello: VerifiedHello,
        downlink: Arc<dyn Downlink>,
        follows_outage: bool,
        now: WallTime,
    ) {
        let gateway = hello.gateway.clone();
        let outbox = hello.outbox;
        let peer = hello.peer.clone();

        let before = {
            let mut table = self.table.write();
            if table.generation != generation {
                drop(table);
                return downlink.hand_on(None);
            }

            table.heard.entry(gateway.clone()).or_default().at = now;
            if table.open.get(&gateway).is_some_and(|session| session.number > number) {
                // The gateway already has a newer session, so close the session being opened.
                Some((downlink, true))
            } else {
                table.on_old_keys.remove(&gateway);

                let way = hello.way.clone();
                let opened = self.clock.monotonic();
                let ended = table.heard.get(&gateway).map_or_default(|heard| heard.ended);
                let ended = if table.open.contains_key(&gateway) { opened } else { ended };
                let recovery = OutageRecovery::new(opened, follows_outage.then_some(ended));
                let deleted = Mutex::new(Some(Vec::new()));

                let old = table.open.insert(
                    gateway.clone(),
                    GatewaySession {
                        number,
                        hello,
                        lan_status: None,
                        is_silent: false,
                        opened_at: now,
                        opened,
                        recovery,
                        downlink,
                        deleted,
                    },
                );
                if old.as_ref().is_none_or(|old| old.hello.way != way) {
                    self.changed(&gateway, Some(way));
                }
                old.map(|old| (old.downlink, old.hello.outbox == outbox))
            }
        };

        match before {
            Some((before, true)) => before.close("replaced", "the gateway opened a newer session"),
            Some((before, false)) => {
                before.close(
                    "replaced",
                    &format!("another gateway connected from {peer} with this gateway's credentials"),
                );
            }
            None => {}
        }
    }

    /// Ends all sessions after a change of leadership, and redirects the gateways to `next` if it is known.
    pub(crate) fn hand_on(&self, next: Option<&str>) {
        let open = {
            let mut table = self.table.write();
            table.on_old_keys.clear();
            table.generation += 1;
            std::mem::take(&mut table.open)
        };
        for session in open.values() {
            session.downlink.hand_on_among(next, open.len() as u64);
        }
    }

    /// Ends the sessions of a site that has moved to another cell, and redirects them to `next` if it is known. Returns
    /// their gateways.
    pub(crate) fn redirect_site(&self, site: &SiteId, next: Option<&str>) -> Vec<GatewayId> {
        let ended: Vec<(GatewayId, GatewaySession)> = {
            let mut table = self.table.write();
            table.heard.retain(|gateway, _| gateway.site != *site);
            let gateways: Vec<GatewayId> = table.open.keys().filter(|gateway| gateway.site == *site).cloned().collect();
            let take = |gateway: GatewayId| {
                table.on_old_keys.remove(&gateway);
                table.open.remove(&gateway).map(|session| (gateway, session))
            };
            gateways.into_iter().filter_map(take).collect()
        };
        let hand_on = |(gateway, session): (GatewayId, GatewaySession)| {
            session.downlink.hand_on(next);
            gateway
        };
        ended.into_iter().map(hand_on).collect()
    }

    /// Removes the gateway's session `number`, unless a newer session has replaced it. Returns whether the session was
    /// removed.
    pub(crate) fn close(&self, gateway: &GatewayId, number: u64, now: WallTime) -> bool {
        let mut table = self.table.write();
        let current = table.open.get(gateway).is_some_and(|session| session.number == number);
        if current {
            table.end(gateway, self.clock.monotonic());
            table.heard.entry(gateway.clone()).or_default().at = now;
            self.changed(gateway, None);
        }
        current
    }

    /// Describes the origin of the gateway's open session: the address, and any proxy gateway. Returns `None` unless
    /// that session uses an outbox other than `outbox`.
    pub(crate) fn other_outbox(&self, gateway: &GatewayId, outbox: OutboxId) -> Option<String> {
        let table = self.table.read();
        table.open.get(gateway).filter(|session| session.hello.outbox != outbox).map(|session| {
            match &session.hello.way {
                LinkRoute::Via(through) => format!("{} through gateway {through}", session.hello.peer),
                LinkRoute::Direct | LinkRoute::Tcp => session.hello.peer.clone(),
            }
        })
    }

    /// Sends a gateway a notice, if it is connected; see [`Downlink::notice`].
    pub(crate) fn notice(&self, gateway: &GatewayId, code: &'static str, message: &str) {
        if let Some(session) = self.table.read().open.get(gateway) {
            session.downlink.notice(code, message);
        }
    }

    /// The gateways that are connected directly instead of through a proxy, by site.
    pub(crate) fn with_own_links(&self) -> HashMap<SiteId, Vec<GatewayName>> {
        let mut by_site: HashMap<SiteId, Vec<GatewayName>> = HashMap::new();
        for (gateway, session) in &self.table.read().open {
            if !matches!(session.hello.way, LinkRoute::Via(_)) {
                by_site.entry(gateway.site.clone()).or_default().push(gateway.name.clone());
            }
        }
        by_site
    }

    /// Asks a gateway to measure its round-trip times to some nodes. Returns `false` if the request was not sent.
    pub(crate) fn survey(&self, gateway: &GatewayId, survey: Survey) -> bool {
        self.table.read().open.get(gateway).is_some_and(|session| session.downlink.survey(survey))
    }

    /// Treats these gateways as just disconnected. Their site has moved in from another cell, and they are about to
    /// connect here.
    pub(crate) fn expect(&self, gateways: impl IntoIterator<Item = GatewayId>) {
        let mut table = self.table.write();
        for gateway in gateways {
            table.heard.entry(gateway).or_default().ended = self.clock.monotonic();
        }
    }

    /// Returns whether a gateway is connected, and the monotonic time at which it last connected or disconnected. The
    /// time is `None` if this node has no record of the gateway.
    pub(crate) fn connection(&self, gateway: &GatewayId) -> (bool, Option<Duration>) {
        self.inspect(gateway, |session, heard| {
            (session.is_some(), session.map(|session| session.opened).or(heard.map(|heard| heard.ended)))
        })
    }

    /// Whether the gateway has had no session for [`TAKEOVER_AFTER`]. Time before `since` is not counted.
    fn is_gone(&self, gateway: &GatewayId, since: Duration) -> bool {
        let table = self.table.read();
        let ended = table.heard.get(gateway).map_or(since, |heard| heard.ended.max(since));
        !table.open.contains_key(gateway) && self.clock.monotonic().saturating_sub(ended) >= TAKEOVER_AFTER
    }

    /// Records a heartbeat received on the gateway's session `number`.
    pub(crate) fn heartbeat(&self, gateway: &GatewayId, number: u64, heartbeat: &Heartbeat, now: WallTime) {
        let mut table = self.table.write();
        if let Some(session) = table.open.get_mut(gateway).filter(|session| session.number == number) {
            session.is_silent = false;
            session.recovery.heartbeat(self.clock.monotonic(), heartbeat.backlog_messages);
            let status = Some(GatewayStatus {
                uptime_ms: heartbeat.uptime_ms,
                backlog_messages: heartbeat.backlog_messages,
                backlog_bytes: heartbeat.backlog_bytes,
                backlog_bytes_max: heartbeat.backlog_bytes_max,
                dead_letters: heartbeat.dead_letters,
                devices: heartbeat.devices,
                health: heartbeat.health,
            });
            let heard = table.heard.entry(gateway.clone()).or_default();
            (heard.at, heard.status, heard.left_as_stale) = (now, status, false);
        }
    }

    /// Records that a gateway disconnected because this node's cluster lineage is older than a lineage that the gateway
    /// has already seen. Returns `true` if the flag was newly set.
    pub(crate) fn left_as_stale(&self, gateway: &GatewayId) -> bool {
        let mut table = self.table.write();
        // A removed gateway has no entry in `heard`, and none is created for it here.
        table.heard.get_mut(gateway).is_some_and(|heard| !std::mem::replace(&mut heard.left_as_stale, true))
    }

    /// The limits on method call payloads for this gateway's devices; `None` if it is not connected.
    pub(crate) fn call_payloads(&self, gateway: &GatewayId) -> Option<CallPayloadLimits> {
        self.table.read().open.get(gateway).map(|session| session.downlink.call_payloads())
    }

    /// Sends a method call to a gateway. Returns `false` if the gateway is not connected or its queue of calls is full.
    pub(crate) fn call(&self, gateway: &GatewayId, call: Call) -> bool {
        self.table.read().open.get(gateway).is_some_and(|session| session.downlink.call(call))
    }

    /// Whether the gateway has a session in which this device is attached.
    pub(crate) fn serves(&self, gateway: &GatewayId, twin: &TwinId) -> bool {
        self.table.read().open.get(gateway).is_some_and(|session| session.downlink.has_attached(twin))
    }

    /// Takes the ids of the twins that were deleted while the gateway's session served them. `None` if there were too
    /// many to record, or there is no session.
    pub(crate) fn take_deleted(&self, gateway: &GatewayId) -> Option<Vec<TwinId>> {
        self.table.read().open.get(gateway).and_then(|session| session.deleted.lock().replace(Vec::new()))
    }

    /// The number of twins created in a site since this method was first called for it.
    pub(crate) fn creations(&self, site: &SiteId) -> u64 {
        *self.creations.lock().entry(site.clone()).or_default()
    }

    /// Calls `read` with a gateway's session and its last known state.
    pub(crate) fn inspect<T>(
        &self,
        gateway: &GatewayId,
        read: impl FnOnce(Option<&GatewaySession>, Option<&LastGatewayState>) -> T,
    ) -> T {
        let table = self.table.read();
        read(table.open.get(gateway), table.heard.get(gateway))
    }

    /// Sums up the status reported by all gateways with sessions.
    pub(crate) fn summary(&self) -> GatewaysSummary {
        let table = self.table.read();
        let mut summary = GatewaysSummary::default();
        for (gateway, session) in &table.open {
            let by_certificate = matches!(session.hello.key, GatewayKey::Certificate(_));
            summary.add(by_certificate, table.heard.get(gateway).and_then(|heard| heard.status));
        }
        summary
    }

    /// The number of open sessions.
    pub(crate) fn count(&self) -> usize {
        self.table.read().open.len()
    }
}

impl ConnectedGateways for GatewaySessions {
    fn is_away(&self, gateway: &GatewayId, twin: &TwinId, since: Duration) -> bool {
        let serves = self.inspect(gateway, |session, _| session.map(|session| session.downlink.serves(twin)));
        serves.map_or_else(|| self.is_gone(gateway, since), |serves| !serves)
    }

    fn awaits_backlog(&self, holder: &GatewayId, taker: &GatewayId, since: Duration) -> bool {
        // MQTT devices have no backlog, and a device's own connection proves that it has moved.
        if [holder, taker].iter().any(|gateway| gateway.name.as_str() == MQTT_GATEWAY) {
            return false;
        }
        let holder = self.inspect(holder, |session, heard| match session {
            Some(session) => Holder::Connected(session.recovery),
            None => heard.map_or(Holder::Unseen, |heard| Holder::OfflineSince(heard.ended)),
        });
        let taker = self.inspect(taker, |session, _| session.map(|session| session.recovery));
        taker.is_some_and(|taker| taker.waits_for(holder, since, self.clock.monotonic()))
    }

    fn desired_became(&self, gateway: &GatewayId, twin: &TwinId, version: Version, ops: &[Op]) {
        if let Some(session) = self.table.read().open.get(gateway) {
            session.downlink.desired_became(twin, version, ops);
        }
    }

    fn roamed(&self, gateway: &GatewayId, twin: &TwinId, held: LatestAttachment) {
        if let Some(session) = self.table.read().open.get(gateway) {
            session.downlink.roamed(twin, held);
        }
    }

    fn deleted(&self, gateway: &GatewayId, twin: &TwinId) {
        if let Some(session) = self.table.read().open.get(gateway) {
            session.downlink.deleted(twin);
            let mut deleted = session.deleted.lock();
            match deleted.as_mut() {
                Some(twins) if twins.len() < SESSION_DELETIONS_MAX => twins.push(twin.clone()),
                _ => *deleted = None,
            }
        }
    }

    fn created(&self, site: &SiteId) {
        if let Some(count) = self.creations.lock().get_mut(site) {
            *count += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use twin_core::clock::ManualClock;
    use twin_core::ids::GatewayName;

    use super::*;

    #[test]
    fn gateways_of_a_moved_site_get_time_to_reconnect() {
        let clock = Arc::new(ManualClock::default());
        let sessions = GatewaySessions::new(clock.clone());
        let gateway = GatewayId { site: SiteId::default_site(), name: GatewayName::new("gw-1").unwrap() };
        clock.advance(TAKEOVER_AFTER * 10);
        assert!(sessions.is_gone(&gateway, Duration::ZERO), "nobody heard of it");
        sessions.expect([gateway.clone()]);
        assert!(!sessions.is_gone(&gateway, Duration::ZERO));
        clock.advance(TAKEOVER_AFTER);
        assert!(sessions.is_gone(&gateway, Duration::ZERO), "it did not come");
    }
}
