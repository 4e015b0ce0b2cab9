//! Records this node's zone in the registry.

use twin_storage::ClusterFeature;

use super::handle::NodeHandle;
use super::peer_requests::member_request;
use crate::limits::CELLS_CHECK_INTERVAL;
use crate::node::routing::NodeRole;
use crate::node::zones::Zone;

impl NodeHandle {
    /// Keeps this node's zone recorded in its row of the registry. Checks periodically, because a leader of an earlier
    /// release drops the zone whenever it writes that row.
    pub(crate) async fn announce_zone(self) {
        let node = &self;
        let me = node.membership.own.replica;
        let zone = node.options.zone.as_ref().map_or("", Zone::as_str);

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
                        self.ask_node(leader.replica, member_request::Zone { replica: me, zone: zone.to_owned() }).await
                    }
                    NodeRole::Standby { .. } | NodeRole::TakingOver => Ok(()),
                }
            };
            if let Some(Err(refusal)) = node.stop.run_until_cancelled(tell).await {
                tracing::debug!(%refusal, "failed to register this node's zone (--zone) with the cluster");
            }

            // If the node has no zone, a leader of an earlier release cannot drop it, so the task can end. The task
            // first waits until the local registry has caught up, since a stale replica may not show a zone that this
            // node recorded earlier.
            let is_settled = is_noted && zone.is_empty() && self.first_cell().staleness().is_some();
            if is_settled || !self.first_cell().pause(CELLS_CHECK_INTERVAL).await {
                return;
            }
        }
    }
}
