//! The controller's input and output, as plain data.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_storage::consensus::ReplicaId;

use crate::node::profiles::NodeProfile;
use crate::registry::directory::CellRow;

/// A node's fitness for work, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fitness {
    Ready,
    /// Online, but the node has recently started or resumed, responds slowly, or has a slow disk.
    Settling,
    /// Drained, catching up, or unable to write.
    Unfit,
    /// About to be removed. Takes precedence over the node's other states.
    Leaving,
    Offline,
    /// Offline for so long that its replicas are replaced.
    Lost,
}

#[derive(Clone, Debug)]
pub(super) struct NodeModel {
    pub(super) replica: ReplicaId,
    pub(super) name: String,
    pub(super) zone: String,
    pub(super) fitness: Fitness,
    /// Why the node is [`Fitness::Settling`], unless the cause is its disk.
    pub(super) settling: Option<String>,
    pub(super) profile: NodeProfile,
}

/// A cell as its leader sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CellReport {
    pub(crate) leader: ReplicaId,
    /// The committed voters; empty during a membership change.
    pub(crate) voters: BTreeSet<ReplicaId>,
    /// The voters that the cell's row specifies, according to the leader's replica of the registry.
    pub(super) wanted: BTreeSet<ReplicaId>,
    /// The members that respond and have caught up.
    pub(crate) current: BTreeSet<ReplicaId>,
    /// The cell's load; `None` if it was not requested, is still being counted, or one of the cell's sites is moving.
    pub(super) load: Option<CellLoad>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct CellLoad {
    pub(super) twins: u64,
    pub(super) gateways: u64,
    pub(super) movable: Vec<MovableSite>,
}

/// A site that is neither pinned nor being deleted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct MovableSite {
    pub(super) id: SiteId,
    pub(super) twins: u64,
    /// The further cells whose distance from the site is close to that of the nearest further cell; `None` if no
    /// gateway has measured the distances.
    pub(super) near: Option<Vec<CellId>>,
}

#[derive(Clone, Debug)]
pub(super) struct CellModel {
    pub(super) row: CellRow,
    /// The leader's report; `None` if no leader responds, or the cell is being recovered.
    pub(super) report: Option<CellReport>,
    /// Whether the cell has had the same leader, or no leader, for `SETTLE_TIME`.
    pub(super) is_settled: bool,
    /// Whether the cell's replica move has timed out, or its target has been unfit for `SETTLE_TIME`.
    pub(super) is_overdue: bool,
    /// Whether the cell was added by the controller, has no sites, and has had no leader for `SETTLE_TIME`.
    pub(super) is_abandoned: bool,
    /// The target node of a recently withdrawn replica move, which the next move avoids.
    pub(super) failed_target: Option<ReplicaId>,
    /// The sites with MQTT devices. `None` if unknown, in which case every site is assumed to have such devices.
    pub(super) mqtt_sites: Option<BTreeSet<SiteId>>,
}

impl CellModel {
    pub(super) fn name(&self) -> &str {
        self.row.display_name()
    }

    pub(super) fn leader(&self) -> Option<ReplicaId> {
        Some(self.report.as_ref()?.leader)
    }

    /// Whether this further cell has a leader, no replica move in progress, and the voters that the registry specifies.
    pub(super) fn is_steady(&self) -> bool {
        self.row.leaving.is_none()
            && self.report.as_ref().is_some_and(|report| report.voters == self.row.wanted_voters())
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct ClusterModel {
    pub(super) nodes: Vec<NodeModel>,
    /// All cells, beginning with the first cell.
    pub(super) cells: Vec<CellModel>,
    pub(super) preferred: Option<ReplicaId>,
    pub(super) balances: bool,
    /// Whether sites are being rebalanced. Rebalancing stops at a smaller imbalance than the threshold that starts it.
    pub(super) is_levelling: bool,
    /// If set, balancing is paused for this reason, and only repairs may begin.
    pub(super) pause: Option<String>,
}

impl ClusterModel {
    pub(super) fn node(&self, replica: ReplicaId) -> Option<&NodeModel> {
        self.nodes.iter().find(|node| node.replica == replica)
    }

    pub(super) fn name(&self, replica: ReplicaId) -> &str {
        self.node(replica).map_or("a removed node", |node| &node.name)
    }

    pub(super) fn zone(&self, replica: ReplicaId) -> &str {
        self.node(replica).map_or("", |node| &node.zone)
    }

    pub(super) fn fitness(&self, replica: ReplicaId) -> Fitness {
        self.node(replica).map_or(Fitness::Lost, |node| node.fitness)
    }

    /// Whether `site` would keep the node capabilities that it uses if it were served by the node `to` instead of the
    /// cell's current leader. If `site` is `None`, checks every site of the cell.
    pub(super) fn keeps_abilities(&self, cell: &CellModel, site: Option<&SiteId>, to: Option<ReplicaId>) -> bool {
        let uses_mqtt =
            cell.mqtt_sites.as_ref().is_none_or(|sites| site.map_or(!sites.is_empty(), |site| sites.contains(site)));
        let [from, to] = [cell.leader(), to].map(|leader| self.node(leader?));
        from.zip(to).is_some_and(|(from, to)| {
            !from.profile.is_missing && from.profile.lost_on(&to.profile, uses_mqtt).is_none()
        })
    }

    pub(super) fn further_cells(&self) -> &[CellModel] {
        self.cells.get(1..).unwrap_or_default()
    }

    /// The further cells that a node leads.
    pub(super) fn led_by(&self, node: ReplicaId) -> impl Iterator<Item = &CellModel> {
        self.further_cells().iter().filter(move |cell| cell.leader() == Some(node))
    }

    /// Counts the further cells that will have a replica on `node` once all replica moves have ended.
    pub(super) fn replica_count(&self, node: ReplicaId) -> usize {
        self.further_cells().iter().filter(|cell| cell.row.wanted_voters().contains(&node)).count()
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Action {
    /// Replaces the voters in a cell's row, if the row still equals `seen`.
    SetVoters {
        seen: CellRow,
        voters: Vec<ReplicaId>,
        leaving: Option<ReplicaId>,
    },
    MoveLeader {
        cell: CellId,
        to: ReplicaId,
    },
    AddCell {
        name: String,
        near: String,
    },
    RemoveCell {
        name: String,
    },
    MoveSite {
        site: SiteId,
        from: CellId,
        to: CellId,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Step {
    pub(super) action: Action,
    /// A human-readable description of the action and its reason.
    pub(super) text: String,
}
