//! The handle to a cell on this node, and the cell's state.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use twin_consensus::refusals::owner_changed;
use twin_consensus::{LeaderHandle, RaftGroup};
use twin_core::ids::SiteId;
use twin_core::numbers::{CellId, OwnerOrder};
use twin_core::refusal::Refusal;
use twin_storage::consensus::Raft;

use super::claim_queue::ClaimQueue;
use super::hosts::GroupHosts;
use super::transfers::TransferLocks;
use crate::cell::counters::ClusterCounters;
use crate::cell::events::{EventBroadcaster, SecurityEvent};
use crate::cell::gateways::{CellGateways, GatewaySessions, MethodCalls, UplinkArbiter};
use crate::cell::sites::RunningDeletions;
use crate::cell::store::Cell;
use crate::feature::FeatureStates;
use crate::node::routing::LeaderRoute;
use crate::node::{NodeHandle, SharedNodeState};
use crate::registry::RegistryHandle;
use crate::registry::auto_placement::DistanceMeasurements;
use crate::registry::directory::{Directory, SiteGates};
use crate::registry::moves::SiteMoveLocks;

/// The state of a cell on this node.
pub struct CellState {
    pub(crate) id: CellId,
    pub(crate) node: Arc<SharedNodeState>,
    /// Directory of the cell's sites; of the first cell also the registry.
    pub(crate) directory: Arc<Directory>,
    /// The twins.
    pub(crate) store: Arc<Cell>,
    pub(crate) gateways: CellGateways,
    pub(crate) sessions: Arc<GatewaySessions>,
    pub(crate) methods: Arc<MethodCalls>,
    pub(crate) uplinks: UplinkArbiter,
    pub(crate) new_devices: super::session_backend::NewDevices,
    pub(crate) gates: Arc<SiteGates>,
    pub(crate) removals: RunningDeletions,
    pub(crate) features: FeatureStates,
    /// Commands that wait for a claim; empty in the first cell.
    pub(crate) waiting_for_claims: ClaimQueue,
    /// Read-modify-write of sites' lists of devices is done by one at a time.
    pub(crate) listing_devices: tokio::sync::Mutex<()>,
    /// Keeps the attaches of idle devices to one core.
    pub(crate) confirming_attaches: tokio::sync::Mutex<()>,
    pub(crate) transfer_locks: TransferLocks,
    pub(crate) moving_sites: SiteMoveLocks,
    /// Follows the series blocks of sites that are leaving.
    pub(crate) block_watches: crate::registry::moves::BlockWatches,
    /// Rises when a site brings wills from another cell.
    pub(crate) arrivals_of_wills: std::sync::atomic::AtomicU64,
    pub(crate) nearness: DistanceMeasurements,
    pub(crate) site_sizes: crate::registry::controller::SiteSizes,
    pub(crate) observers: Arc<EventBroadcaster>,
    pub(crate) counters: Arc<ClusterCounters>,
    /// Commit counters of the cell's group.
    pub(crate) commits: Arc<twin_consensus::CommitCounters>,
    pub(crate) group: Mutex<Option<RaftGroup>>,
    pub(crate) route: Arc<LeaderRoute>,
    pub(crate) hosts: Arc<GroupHosts>,
    /// Ends the cell's tasks: when the node stops, or the cell is removed.
    pub(crate) stop: CancellationToken,
}

/// The handle to this node's replica of one cell. Cheap to clone.
#[derive(Clone)]
pub struct CellHandle {
    state: Arc<CellState>,
    registry: RegistryHandle,
}

impl Deref for CellHandle {
    type Target = CellState;

    fn deref(&self) -> &CellState {
        &self.state
    }
}

impl CellHandle {
    pub(crate) const fn new(state: Arc<CellState>, node: NodeHandle) -> Self {
        Self { state, registry: RegistryHandle { node } }
    }

    /// The node that this replica runs on.
    pub const fn node(&self) -> &NodeHandle {
        &self.registry.node
    }

    /// The registry.
    pub const fn registry(&self) -> &RegistryHandle {
        &self.registry
    }

    /// Calls `run` each time that this node becomes the cell's leader, and drops its future when that leadership ends.
    pub(crate) async fn while_leading<F: Future<Output = ()>>(self, run: impl Fn(Self, LeaderHandle) -> F) {
        let mut readiness = self.directory.readiness();
        loop {
            readiness.mark_unchanged();
            if let Ok(lead) = self.directory.lead() {
                let running = async {
                    run(self.clone(), lead.clone()).await;
                    std::future::pending::<()>().await;
                };
                tokio::select! {
                    () = self.directory.is_over(&lead) => {}
                    () = running => {}
                }
            } else if readiness.changed().await.is_err() {
                return;
            }
        }
    }

    /// The replica, while the node runs.
    pub(crate) fn raft(&self) -> Result<Raft, Refusal> {
        self.group.lock().as_ref().map(RaftGroup::raft).ok_or_else(owner_changed)
    }

    /// Position of this owner among all owners of a site's twins, which answers and downlinks carry.
    pub(crate) fn owner_order(&self, site: &SiteId) -> Result<OwnerOrder, Refusal> {
        let row = self.directory.site(site)?.ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })?;
        Ok(OwnerOrder { site_epoch: row.epoch, lineage: self.registry().lineage(), term: self.store.term() })
    }

    pub(crate) fn notify(&self, event: SecurityEvent) {
        if let Some(notify) = &self.node.options.on_security_event {
            notify(event);
        }
    }

    /// Stops the replica and the tasks of this part of a further cell.
    pub(crate) async fn stop_replica(&self) {
        let group = self.group.lock().take();
        if let Some(group) = group {
            group.shutdown().await;
        }
        self.stop.cancel();
    }

    /// The cell that this handle is of.
    pub fn id(&self) -> CellId {
        self.id
    }

    /// `false`: the node is stopping.
    pub(crate) async fn pause(&self, pause: Duration) -> bool {
        tokio::select! {
            () = self.stop.cancelled() => false,
            () = sleep_until(Instant::now() + pause) => true,
        }
    }
}
