//! Records this node's zone in the registry.

use super::handle::NodeHandle;
use super::peer_requests::member_request;
use crate::limits::CELLS_CHECK_INTERVAL;
use crate::node::routing::NodeRole;
use crate::node::zones::Zone;

impl NodeHandle {
    /// Records this node's zone in its row of the registry, and then returns.
    pub(crate) async fn announce_zone(self) {
        let node = &self;
        let me = node.membership.own.replica;
        let zone = node.options.zone.as_ref().map_or("", Zone::as_str);

        loop {
            let nodes = node.registry.node_table().nodes().unwrap_or_default();
            let row = nodes.iter().map(|(_, row)| row).find(|row| row.replica == me);
            let is_noted = row.is_some_and(|row| row.zone == zone);

            let tell = async {
                match self.first_cell().role() {
                    _ if is_noted => Ok(()),
                    NodeRole::Active => node.registry.node_table().set_zone(me, zone.to_owned()).await,
                    NodeRole::Standby { active: Some(leader) } if row.is_some() => {
                        self.ask_node(leader.replica, member_request::Zone { replica: me, zone: zone.to_owned() }).await
                    }
                    NodeRole::Standby { .. } | NodeRole::TakingOver => Ok(()),
                }
            };
            if let Err(refusal) = tell.await {
                tracing::debug!(%refusal, "failed to register this node's zone (--zone) with the cluster");
            }

            // Wait until the local registry has caught up, since a stale replica may show a zone that has changed
            // since.
            let is_settled = is_noted && self.first_cell().staleness().is_some();
            if is_settled || !self.first_cell().pause(CELLS_CHECK_INTERVAL).await {
                return;
            }
        }
    }
}
