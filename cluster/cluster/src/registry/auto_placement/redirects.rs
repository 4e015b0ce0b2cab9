//! Detects gateways that are redirected to their cell's leader but never connect, for example because of a firewall.
//!
//! The site of such a gateway cannot answer surveys. Instead, each node that redirects a gateway notifies the leader,
//! which thus learns which nodes the gateway can reach.

use twin_core::ids::{GatewayId, SiteId};
use twin_core::numbers::CellId;
use twin_storage::consensus::ReplicaId;

use super::measurements::AutoPlacement;
use super::moving::AutoMoveRequest;
use crate::node::routing::NodeRole;
use crate::registry::auto_placement::nearness::PlacementHistory;

impl AutoPlacement {
    /// Records that the node with the replica id `by` has redirected an authenticated gateway to this node.
    pub(crate) fn note_redirect(&self, gateway: &GatewayId, by: ReplicaId) {
        let now = self.cell.node.clock.monotonic();
        let has_become_blocked = {
            let mut redirects = self.cell.nearness.redirects.lock();
            let streak = redirects.entry(gateway.clone()).or_default();
            let was_blocked = streak.is_blocked(now);
            streak.add(by, now);
            !was_blocked && streak.is_blocked(now)
        };
        if has_become_blocked {
            let address = self.cell.node().this_node().quic;
            tracing::warn!(%gateway, address, "gateway reaches other nodes but not the leader of its cell (Raft group); check the site's firewall");
        }
    }

    /// Forgets the redirects of a gateway that has connected.
    pub(crate) fn note_arrival(&self, gateway: &GatewayId) {
        self.cell.nearness.redirects.lock().remove(gateway);
    }

    /// Returns this node's address for gateways, if `gateway` keeps failing to reach that address.
    pub(crate) fn unreachable_address(&self, gateway: &GatewayId) -> Option<String> {
        let now = self.cell.node.clock.monotonic();
        let is_blocked = self.cell.nearness.redirects.lock().get(gateway).is_some_and(|streak| streak.is_blocked(now));
        is_blocked.then(|| self.cell.node().this_node().quic)
    }

    /// Asks the registry to move one new site whose gateways cannot reach this node. The target is a cell whose leader
    /// they can reach.
    pub(super) async fn move_blocked_site(&self) {
        let Some(wanted) = self.wanted_for_blocked_site() else { return };
        let answer = self.request_auto_move(wanted).await;
        tracing::debug!(
            ?answer,
            "moving a site to another cell (Raft group), because its gateways cannot reach the current cell's leader"
        );
    }

    /// Chooses a move for a new site whose gateways cannot reach this node. Only new sites move: an older site has
    /// reached its cell before, and a failure of this node's gateway port would otherwise move all sites away.
    fn wanted_for_blocked_site(&self) -> Option<AutoMoveRequest> {
        let now = self.cell.node.clock.monotonic();
        let blocked: Vec<_> = {
            let mut redirects = self.cell.nearness.redirects.lock();
            redirects.retain(|_, streak| !streak.is_expired(now));
            let blocked = redirects.iter().filter(|(_, streak)| streak.is_blocked(now));
            blocked.map(|(gateway, streak)| (gateway.site.clone(), streak.clone())).collect()
        };
        if blocked.is_empty() {
            return None;
        }

        let leaders = self.leaders_elsewhere();
        let connected = self.cell.sessions.with_own_links();
        // Any node relays connections from MQTT devices, so the MQTT gateway's session does not prove that the site can
        // reach this node.
        let mqtt = self.cell.node.options.mqtt_gateway.as_ref().map(|(name, _)| name);

        blocked.into_iter().find_map(|(site, streak)| {
            let seen = self.cell.directory.latest_move(&site).ok()?;
            let is_new =
                self.placement_history(seen.as_ref()) == PlacementHistory::New && site != SiteId::default_site();
            let is_connected = connected.get(&site).is_some_and(|names| names.iter().any(|name| Some(name) != mqtt));
            let to = streak.reachable_cell(&leaders).filter(|_| is_new && !is_connected)?;
            let reason = format!("the site's gateways could not reach {}", self.cell.node().this_node().quic);
            Some(AutoMoveRequest { site, seen, from: self.cell.id, to, reason })
        })
    }

    /// The cells that other nodes lead, with their leaders.
    fn leaders_elsewhere(&self) -> Vec<(CellId, ReplicaId)> {
        let leader = |cell: CellId| match self.cell.node().role_in(cell) {
            NodeRole::Standby { active } => active.map(|active| (cell, active.replica)),
            NodeRole::Active | NodeRole::TakingOver => None,
        };
        self.cell.registry().cell_ids().unwrap_or_default().into_iter().filter_map(leader).collect()
    }
}
