//! The part of a node that its cells share.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use twin_consensus::peers::{ClusterMember, PeerLinks};
use twin_core::clock::Clock;
use twin_core::numbers::CellId;
use twin_storage::{Storage, StorageBudgets};

use super::claims::IdsBeingGranted;
use super::cluster::{Cluster, ClusterInner};
use super::moves::SiteMoves;
use super::options::ClusterOptions;
use crate::directory::Directory;
use crate::membership::Membership;

/// This node: its storage, its links to the others, and what it knows of the cluster as a whole. Sites, twins and sessions belong to a cell.
pub(crate) struct ClusterNode {
    pub(crate) options: ClusterOptions,
    pub(crate) clock: Arc<dyn Clock>,
    /// Nodes and tokens. Rows of the first cell's group, of which each node has a copy.
    pub(crate) registry: Arc<Directory>,
    pub(crate) membership: Arc<Membership>,
    /// `None`: it is a node by itself.
    pub(crate) peers: Option<PeerLinks>,
    pub(crate) budgets: Arc<StorageBudgets>,
    pub(super) storage: Mutex<Option<Storage>>,
    /// This node's part of the first cell, once that has started.
    pub(super) first_cell: OnceLock<Weak<ClusterInner>>,
    /// This node's parts of further cells, until it stops.
    pub(super) further_cells: Mutex<BTreeMap<CellId, Cluster>>,
    /// Leaders of the cells in which this node has no part, as one of their voters said last.
    pub(super) leaders: Mutex<BTreeMap<CellId, ClusterMember>>,
    /// This node leads a further cell.
    pub(super) leads_further_cell: watch::Sender<bool>,
    /// This node knows of further cells, and so of where to send any gateway.
    pub(super) redirects_gateways: watch::Sender<bool>,
    pub(super) granting: IdsBeingGranted,
    /// How many sites each cell had then, by the monotonic clock, and got here since.
    pub(super) sites_by_cell: Mutex<Option<(Duration, BTreeMap<CellId, usize>)>>,
    /// Moves of sites that this node drives.
    pub(super) moves: SiteMoves,
    /// Places for questions that look at all twins.
    pub(crate) scans: Arc<Semaphore>,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
}
