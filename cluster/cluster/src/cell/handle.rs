//! [`CellHandle`], the handle to this node's replica of a cell, and [`CellReplica`], the data behind it.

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
use crate::cell::store::CellStore;
use crate::feature::FeatureStates;
use crate::node::routing::LeaderRoute;
use crate::node::{NodeHandle, SharedNodeState};
use crate::registry::RegistryHandle;
use crate::registry::auto_placement::DistanceMeasurements;
use crate::registry::directory::{CellDirectory, SiteGates};
use crate::registry::moves::SiteMoveLocks;
use crate::thread_safe::thread_safe;

thread_safe! {
    /// All components of this node's replica of one cell: its Raft group, directory, twin store, gateway sessions and
    /// locks.
    ///
    /// All clones of a [`CellHandle`] share one `CellReplica`. The handle dereferences to it, and provides the cell's
    /// operations. The type `CellStore` is only the twin store, in the field `store`.
    pub struct CellReplica {
        pub(crate) id: CellId,
        pub(crate) node: Arc<SharedNodeState>,
        /// The directory of the cell's sites. In the first cell it is also the registry.
        pub(crate) directory: Arc<CellDirectory>,
        /// The twin store.
        pub(crate) store: Arc<CellStore>,
        pub(crate) gateways: CellGateways,
        pub(crate) sessions: Arc<GatewaySessions>,
        pub(crate) methods: Arc<MethodCalls>,
        pub(crate) uplinks: UplinkArbiter,
        pub(crate) new_devices: super::session_backend::NewDevices,
        pub(crate) gates: Arc<SiteGates>,
        pub(crate) removals: RunningDeletions,
        pub(crate) features: FeatureStates,
        /// Commands that wait for a claim on their twin's id.
        pub(crate) waiting_for_claims: ClaimQueue,
        /// Serializes the read-modify-write changes of sites' device lists.
        pub(crate) listing_devices: tokio::sync::Mutex<()>,
        /// Serializes the batches that confirm repeated device attaches from stored rows, so that this work uses at
        /// most one CPU core.
        pub(crate) confirming_attaches: tokio::sync::Mutex<()>,
        pub(crate) transfer_locks: TransferLocks,
        pub(crate) moving_sites: SiteMoveLocks,
        /// Tracks changes to the series blocks of sites that are moving out.
        pub(crate) block_watches: crate::registry::moves::BlockWatches,
        /// Incremented whenever a site with MQTT wills moves into this cell.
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
        /// Cancelled when the node stops or the cell is removed, which ends the cell's tasks.
        pub(crate) stop: CancellationToken,
    }
}

/// The handle to this node's replica of one cell, through which callers reach the cell's twins, sites, gateways and
/// events. Cheap to clone.
///
/// The handle pairs the replica's shared data, a `CellReplica`, with access to the node and the registry. It is
/// available on Raft leaders and followers alike. Not to be confused with the internal type `CellStore`, which is only
/// the replica's twin store.
#[derive(Clone)]
pub struct CellHandle {
    state: Arc<CellReplica>,
    registry: RegistryHandle,
}

impl Deref for CellHandle {
    type Target = CellReplica;

    fn deref(&self) -> &CellReplica {
        &self.state
    }
}

impl CellHandle {
    pub(crate) const fn new(state: Arc<CellReplica>, node: NodeHandle) -> Self {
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

    /// Returns the Raft instance, or a refusal if the replica has stopped.
    pub(crate) fn raft(&self) -> Result<Raft, Refusal> {
        self.group.lock().as_ref().map(RaftGroup::raft).ok_or_else(owner_changed)
    }

    /// This leader's fencing token for the site's twins: site epoch, lineage and Raft term. Responses and downlink
    /// messages carry the token, so that receivers can refuse messages from an earlier leader.
    pub(crate) fn owner_order(&self, site: &SiteId) -> Result<OwnerOrder, Refusal> {
        let row = self.directory.site(site)?.ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })?;
        Ok(OwnerOrder { site_epoch: row.epoch, lineage: self.registry().lineage(), term: self.store.term() })
    }

    pub(crate) fn notify(&self, event: SecurityEvent) {
        if let Some(notify) = &self.node.options.on_security_event {
            notify(event);
        }
    }

    /// Stops this node's replica of a further cell, and its tasks.
    pub(crate) async fn stop_replica(&self) {
        let group = self.group.lock().take();
        if let Some(group) = group {
            group.shutdown().await;
        }
        self.stop.cancel();
    }

    /// The cell's id.
    pub fn id(&self) -> CellId {
        self.id
    }

    /// Sleeps for `pause`. Returns `false` early if the replica is stopping.
    pub(crate) async fn pause(&self, pause: Duration) -> bool {
        tokio::select! {
            () = self.stop.cancelled() => false,
            () = sleep_until(Instant::now() + pause) => true,
        }
    }
}
