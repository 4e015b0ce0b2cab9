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
use crate::cell::{CellHandle, CellState, IdsBeingGranted};
use crate::node::membership::Membership;
use crate::node::routing::NodeRole;
use crate::registry::RegistryHandle;
use crate::registry::directory::Directory;
use crate::registry::moves::MoveSignals;

/// This node: its storage, its links to the others, and what it knows of the cluster as a whole. Sites, twins and sessions belong to a cell.
pub struct SharedNodeState {
    pub(crate) options: ClusterOptions,
    pub(crate) clock: Arc<dyn Clock>,
    /// Nodes and tokens. Rows of the first cell's group, of which each node has a copy.
    pub(crate) registry: Arc<Directory>,
    pub(crate) membership: Arc<Membership>,
    /// `None`: it is a node by itself.
    pub(crate) peers: Option<PeerLinks>,
    pub(crate) budgets: Arc<StorageBudgets>,
    pub(crate) storage: Mutex<Option<Storage>>,
    /// This node's parts of further cells, until it stops.
    pub(crate) further_cells: Mutex<BTreeMap<CellId, CellHandle>>,
    /// Leaders of the cells of which this node has no usable replica, as one of their voters said last.
    pub(crate) leaders: Mutex<BTreeMap<CellId, ClusterMember>>,
    /// For each cell, the number of checks in a row at which its leader was not heard.
    pub(crate) missed_leader_checks: Mutex<BTreeMap<CellId, u32>>,
    /// This node leads a further cell.
    pub(crate) leads_further_cell: watch::Sender<bool>,
    /// This node knows of further cells, and so of where to send any gateway.
    pub(crate) redirects_gateways: watch::Sender<bool>,
    pub(crate) granting: IdsBeingGranted,
    /// How many sites each cell had then, by the monotonic clock, and got here since.
    pub(crate) sites_by_cell: Mutex<Option<(Duration, BTreeMap<CellId, usize>)>>,
    /// Moves of sites that this node drives.
    pub(crate) moves: MoveSignals,
    pub(crate) controller: crate::registry::controller::ControllerState,
    /// Places for questions that look at all twins.
    pub(crate) scans: Arc<Semaphore>,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
}

/// The handle to this node: its lifecycle, its replicas of cells and its links to other nodes. Cheap to clone.
#[derive(Clone)]
pub struct NodeHandle {
    /// Every node has a replica of the first cell, which holds the registry.
    pub(crate) first: Arc<CellState>,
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

    /// Has this node a copy of a cell that is neither arriving nor outdated by a move?
    pub fn has_replica_of(&self, cell: CellId) -> bool {
        self.cell(cell).is_some() && !self.leaders.lock().contains_key(&cell)
    }

    /// This node's part of each cell that it has a copy of, with the cell's name.
    pub fn replicas(&self) -> Vec<(String, CellHandle)> {
        let further = self.further_cells.lock().clone();
        let first = self.cell(FIRST_CELL).map(|first| (FIRST_CELL, first));
        let name = |cell| self.registry().name_of_cell(cell).unwrap_or_else(|_| cell.to_string());
        // The replica of a cell that was just removed is about to stop.
        let further = further.into_iter().filter(|(cell, _)| matches!(self.registry.cell_row(*cell), Ok(Some(_))));
        first.into_iter().chain(further).map(|(cell, part)| (name(cell), part)).collect()
    }

    /// This node's part of a further cell, if it has one.
    pub fn further_cell(&self, cell: CellId) -> Option<CellHandle> {
        self.further_cells.lock().get(&cell).cloned()
    }

    /// This node's replica of a cell, if it has one.
    pub fn cell(&self, cell: CellId) -> Option<CellHandle> {
        if cell == FIRST_CELL { Some(self.first_cell()) } else { self.further_cell(cell) }
    }

    /// Role of this node in a cell. Where it has no part in the cell, the role names the node that led it a moment ago.
    pub fn role_in(&self, cell: CellId) -> NodeRole {
        if cell == FIRST_CELL {
            return self.first.route.role();
        }
        match self.further_cell(cell).filter(|part| part.is_ready() || self.has_replica_of(cell)) {
            Some(part) => part.role(),
            None => NodeRole::Standby { active: self.leaders.lock().get(&cell).cloned() },
        }
    }

    /// The cell that has the site, where this node leads it.
    pub(crate) fn led_cell_of_site(&self, site: &SiteId) -> Option<CellHandle> {
        let cell = self.registry().cell_of_site(site).ok()?.unwrap_or(FIRST_CELL);
        self.cell(cell).filter(|part| part.role().is_active())
    }

    /// Turns to `true` while this node leads a further cell.
    pub fn leads_further_cell(&self) -> tokio::sync::watch::Receiver<bool> {
        self.leads_further_cell.subscribe()
    }

    /// Turns to `true`, for good, once this node knows of further cells: it then tells any gateway where its site is served.
    pub fn redirects_gateways(&self) -> tokio::sync::watch::Receiver<bool> {
        self.redirects_gateways.subscribe()
    }
}
