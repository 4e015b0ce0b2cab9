//! A node tells the registry its zone, and the lead of a further cell returns to the cell's zone.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use twin_consensus::peers::wire::DiskCondition;
use twin_core::numbers::CellId;
use twin_storage::ClusterFeature;
use twin_storage::consensus::{Raft, ReplicaId};

use super::handle::NodeHandle;
use super::peer_requests::MemberRequest;
use crate::limits::{CELLS_LOOK_INTERVAL, LEAD_RETURNS_AFTER};
use crate::node::membership::SuccessorRequirement;
use crate::node::membership::overview::answers;
use crate::node::routing::NodeRole;
use crate::node::zones::Zone;
use crate::registry::directory::CellRow;

/// For each cell that this node leads from outside its zone: the voter in the zone that could lead, and since when by the monotonic
/// clock.
pub(crate) type OutOfZoneLeads = BTreeMap<CellId, (ReplicaId, Duration)>;

impl NodeHandle {
    /// Keeps this node's zone in its row of the registry. A leader of an earlier release drops the zone whenever it writes that row.
    pub(crate) async fn announce_zone(self) {
        let node = &self;
        let (me, zone) = (node.membership.own.replica, node.options.zone.as_ref().map_or("", Zone::as_str));
        loop {
            let nodes = node.registry.node_table().nodes().unwrap_or_default();
            let row_of = |replica| nodes.iter().map(|(_, row)| row).find(|row| row.replica == replica);
            let is_noted = row_of(me).is_some_and(|row| row.zone == zone);
            let knows_zones = |leader| row_of(leader).is_some_and(|row| row.supports(ClusterFeature::ZONES));
            let tell = async {
                match self.first_cell().role() {
                    _ if is_noted => Ok(()),
                    NodeRole::Active => node.registry.node_table().set_zone(me, zone.to_owned()).await,
                    NodeRole::Standby { active: Some(leader) }
                        if knows_zones(leader.replica) && row_of(me).is_some() =>
                    {
                        self.ask_node(leader.replica, &MemberRequest::Zone(me, zone.to_owned())).await
                    }
                    NodeRole::Standby { .. } | NodeRole::TakingOver => Ok(()),
                }
            };
            if let Some(Err(refusal)) = node.stop.run_until_cancelled(tell).await {
                tracing::debug!(%refusal, "failed to register this node's zone (--zone) with the cluster");
            }
            // Without a zone there is none to drop. An old copy of the registry may not show one that this node had before.
            let is_settled = is_noted && zone.is_empty() && self.first_cell().staleness().is_some();
            if is_settled || !self.first_cell().pause(CELLS_LOOK_INTERVAL).await {
                return;
            }
        }
    }

    /// Gives the lead of a cell to a voter in the cell's zone that has been fit for it long enough, where this node leads it from elsewhere.
    pub(crate) async fn return_leadership_to_zone(&self, row: &CellRow, abroad: &mut OutOfZoneLeads) {
        let node = &self;
        let is_at_home =
            row.zone.is_empty() || node.options.zone.as_ref().is_some_and(|zone| zone.as_str() == row.zone);
        let raft =
            self.further_cell(row.cell).filter(|part| !is_at_home && part.is_ready()).and_then(|part| part.raft().ok());
        let before = abroad.remove(&row.cell);
        let Some(raft) = raft else { return };
        let (fit, now) = (self.eligible_voters_in_zone(row, &raft), node.clock.monotonic());
        let waiting = before.filter(|(voter, _)| fit.contains(voter)).or_else(|| Some((*fit.first()?, now)));
        let Some((voter, since)) = waiting else { return };
        if now.saturating_sub(since) < LEAD_RETURNS_AFTER {
            abroad.insert(row.cell, (voter, since));
            return;
        }
        match node.membership.hand_over_to(&raft, SuccessorRequirement::Is(voter)).await {
            Ok(()) => {
                tracing::info!(
                    cell = row.name,
                    zone = row.zone,
                    "transferred leadership of a cell (Raft group) back to a node in its preferred zone"
                );
            }
            Err(refusal) => {
                tracing::info!(cell = row.name, %refusal, "failed to transfer leadership of a cell (Raft group) back to its preferred zone; retrying later");
            }
        }
    }

    /// Voters in the cell's zone that answer this leader, are not drained and have disks that take writes.
    fn eligible_voters_in_zone(&self, row: &CellRow, raft: &Raft) -> Vec<ReplicaId> {
        let Some(peers) = &self.peers else { return Vec::new() };
        let (drained, conditions) = (peers.drained(), peers.conditions());
        let nodes = self.registry.node_table().nodes().unwrap_or_default();
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_fit = |voter: &ReplicaId| {
            nodes.iter().any(|(_, node)| node.replica == *voter && node.zone == row.zone)
                && answers(&metrics, *voter)
                && !drained.contains(voter)
                && conditions.get(voter).is_none_or(DiskCondition::takes_writes)
        };
        metrics.membership_config.voter_ids().filter(|voter| *voter != metrics.id).filter(is_fit).collect()
    }
}
