//! The handle to this node, and the state that its cells share.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use twin_consensus::peers::ClusterMember;
use twin_consensus::peers::PeerLinks;
use twin_core::clock::Clock;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_storage::{Storage, StorageBudgets};

use super::options::ClusterOptions;
use crate::FIRST_CELL;
use crate::cell::{CellHandle, CellReplica, IdsBeingGranted};
use crate::node::membership::Membership;
use crate::node::routing::NodeRole;
use crate::registry::RegistryHandle;
use crate::registry::directory::CellDirectory;
use crate::registry::moves::MoveSignals;
use crate::thread_safe::thread_safe;

thread_safe! {
    /// Node-wide state: storage, links to other nodes, and cluster metadata. Sites, twins and sessions belong to a cell
    /// instead.
    pub struct SharedNodeState {
        pub(crate) options: ClusterOptions,
        pub(crate) clock: Arc<dyn Clock>,
        /// The local replica of the registry (nodes, tokens, cells), whose rows belong to the first cell's Raft group.
        pub(crate) registry: Arc<CellDirectory>,
        pub(crate) membership: Arc<Membership>,
        /// Links to other nodes; `None` on a standalone node.
        pub(crate) peers: Option<PeerLinks>,
        pub(crate) budgets: Arc<StorageBudgets>,
        pub(crate) storage: Mutex<Option<Storage>>,
        /// This node's running replicas of further cells. Emptied at shutdown.
        pub(crate) further_cells: Mutex<BTreeMap<CellId, CellHandle>>,
        /// The leader of each cell that has no usable replica on this node, as last reported by one of the cell's
        /// voters.
        pub(crate) leaders: Mutex<BTreeMap<CellId, ClusterMember>>,
        /// For each cell, the number of consecutive checks at which its leader did not respond.
        pub(crate) missed_leader_checks: Mutex<BTreeMap<CellId, u32>>,
        /// Whether this node leads a further cell.
        pub(crate) leads_further_cell: watch::Sender<bool>,
        /// Whether this node knows of further cells, and so redirects gateways to their cell's leader.
        pub(crate) redirects_gateways: watch::Sender<bool>,
        pub(crate) granting: IdsBeingGranted,
        /// Cache for placing new sites: the monotonic time of the last count, and each cell's number of sites. The
        /// numbers include sites that this node has placed since that count.
        pub(crate) sites_by_cell: Mutex<Option<(Duration, BTreeMap<CellId, usize>)>>,
        /// The state through which this node wakes and pauses the site moves that it drives.
        pub(crate) moves: MoveSignals,
        pub(crate) controller: crate::registry::controller::ControllerState,
        /// Permits for queries that scan all twins.
        pub(crate) scans: Arc<Semaphore>,
        pub(crate) tasks: TaskTracker,
        pub(crate) stop: CancellationToken,
    }
}

/// The handle to this node: its lifecycle, its replicas of cells and its links to other nodes. Cheap to clone.
#[derive(Clone)]
pub struct NodeHandle {
    /// This node's replica of the first cell, which holds the registry and runs on every node.
    pub(crate) first: Arc<CellReplica>,
}

impl Deref for NodeHandle {
    type Target = SharedNodeState;

    fn deref(&self) -> &SharedNodeState {
        &self.first.node
    }
}

impl NodeHandle {
    /// The registry.
    pub fn registry(&self) -> RegistryHandle {
        RegistryHandle { node: self.clone() }
    }

    /// This node's replica of the first cell.
    pub fn first_cell(&self) -> CellHandle {
        CellHandle::new(self.first.clone(), self.clone())
    }

    /// Whether this node has a usable replica of the cell. A replica is not usable while it is still being copied to
    /// this node, or after it has been moved to another node.
    pub fn has_replica_of(&self, cell: CellId) -> bool {
        self.cell(cell).is_some() && !self.leaders.lock().contains_key(&cell)
    }

    /// This node's replicas of cells, each with the cell's name.
    pub fn replicas(&self) -> Vec<(String, CellHandle)> {
        let further = self.further_cells.lock().clone();
        let first = self.cell(FIRST_CELL).map(|first| (FIRST_CELL, first));
        let name = |cell| self.registry().name_of_cell(cell).unwrap_or_else(|_| cell.to_string());
        // Skip cells that were just removed: their replicas are about to stop.
        let further = further.into_iter().filter(|(cell, _)| matches!(self.registry.cell_row(*cell), Ok(Some(_))));
        first.into_iter().chain(further).map(|(cell, part)| (name(cell), part)).collect()
    }

    /// This node's replica of a further cell, if it has one.
    pub fn further_cell(&self, cell: CellId) -> Option<CellHandle> {
        self.further_cells.lock().get(&cell).cloned()
    }

    /// This node's replica of a cell, if it has one.
    pub fn cell(&self, cell: CellId) -> Option<CellHandle> {
        if cell == FIRST_CELL { Some(self.first_cell()) } else { self.further_cell(cell) }
    }

    /// This node's role in a cell. Without a usable replica, the node is a standby of the cell's last known leader.
    pub fn role_in(&self, cell: CellId) -> NodeRole {
        if cell == FIRST_CELL {
            return self.first.route.role();
        }
        match self.further_cell(cell).filter(|part| part.is_ready() || self.has_replica_of(cell)) {
            Some(part) => part.role(),
            None => NodeRole::Standby { active: self.leaders.lock().get(&cell).cloned() },
        }
    }

    /// The site's cell, if this node leads that cell. An unknown site counts as belonging to the first cell.
    pub(crate) fn led_cell_of_site(&self, site: &SiteId) -> Option<CellHandle> {
        let cell = self.registry().cell_of_site(site).ok()?.unwrap_or(FIRST_CELL);
        self.cell(cell).filter(|part| part.role().is_active())
    }

    /// Watches whether this node leads a further cell.
    pub fn leads_further_cell(&self) -> tokio::sync::watch::Receiver<bool> {
        self.leads_further_cell.subscribe()
    }

    /// Watches whether this node redirects gateways to their cell's leader. Becomes permanently `true` once the node
    /// knows of further cells.
    pub fn redirects_gateways(&self) -> tokio::sync::watch::Receiver<bool> {
        self.redirects_gateways.subscribe()
    }
}
