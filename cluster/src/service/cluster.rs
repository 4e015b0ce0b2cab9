//! The handle to a node's part of the cluster.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use twin_consensus::refusals::owner_changed;
use twin_consensus::{RaftGroup, is_sole_voter};
use twin_core::ids::SiteId;
use twin_core::numbers::{CellId, OwnerOrder};
use twin_core::refusal::Refusal;
use twin_storage::consensus::Raft;

use super::changes::FleetChanges;
use super::claim_queue::ClaimQueue;
use super::hosts::GroupHosts;
use super::moves::SiteMoveLocks;
use super::node::ClusterNode;
use super::removals::RunningDeletions;
use crate::cell::Cell;
use crate::directory::{Directory, SiteGates};
use crate::events::EventBroadcaster;
use crate::gateways::{CellGateways, GatewaySessions, MethodCalls, UplinkArbiter};
use crate::routing::LeaderRoute;
use crate::stats::ClusterCounters;

/// A cell's part on a node.
pub(crate) struct ClusterInner {
    pub(crate) id: CellId,
    pub(crate) node: Arc<ClusterNode>,
    /// Directory of the cell's sites; of the first cell also the registry.
    pub(crate) directory: Arc<Directory>,
    pub(crate) cell: Arc<Cell>,
    pub(crate) gateways: CellGateways,
    pub(crate) sessions: Arc<GatewaySessions>,
    pub(crate) methods: Arc<MethodCalls>,
    pub(crate) uplinks: UplinkArbiter,
    pub(crate) gates: Arc<SiteGates>,
    pub(crate) removals: RunningDeletions,
    pub(super) changes: FleetChanges,
    /// Commands that wait for a claim; empty in the first cell.
    pub(super) waiting_for_claims: ClaimQueue,
    /// Read-modify-write of sites' lists of devices is done by one at a time.
    pub(crate) listing_devices: tokio::sync::Mutex<()>,
    pub(super) moving_sites: SiteMoveLocks,
    /// Rises when a site brings wills from another cell.
    pub(super) arrivals_of_wills: std::sync::atomic::AtomicU64,
    pub(super) nearness: super::nearness::DistanceMeasurements,
    pub(super) observers: Arc<EventBroadcaster>,
    pub(crate) counters: Arc<ClusterCounters>,
    /// Commit counters of the cell's group.
    pub(crate) commits: Arc<twin_consensus::CommitCounters>,
    pub(super) group: Mutex<Option<RaftGroup>>,
    pub(crate) route: Arc<LeaderRoute>,
    pub(super) hosts: Arc<GroupHosts>,
    /// Ends the cell's tasks: when the node stops, or the cell is removed.
    pub(super) stop: CancellationToken,
}

/// The handle to a node's part of the cluster: to one of its cells, and to what they share. Cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) inner: Arc<ClusterInner>,
    /// The only site whose twins this handle reaches, see [`Cluster::limited_to`]; `None`: all.
    pub(super) site_limit: Option<SiteId>,
}

impl Cluster {
    /// The handle to all twins of a cell.
    pub(super) const fn of(inner: Arc<ClusterInner>) -> Self {
        Self { inner, site_limit: None }
    }

    /// Can nobody else lead?
    pub async fn is_alone(&self) -> bool {
        match self.raft() {
            Ok(raft) => is_sole_voter(&raft).await,
            Err(_) => false,
        }
    }

    /// Does this node vote?
    pub fn votes(&self) -> bool {
        self.raft().is_ok_and(|raft| raft.voter_ids().any(|voter| voter == self.inner.node.membership.own.replica))
    }

    /// The replica, while the node runs.
    pub(crate) fn raft(&self) -> Result<Raft, Refusal> {
        self.inner.group.lock().as_ref().map(RaftGroup::raft).ok_or_else(owner_changed)
    }

    pub(super) async fn until_leading(&self) {
        for mut ready in [self.inner.directory.readiness(), self.inner.cell.readiness()] {
            // The senders live as long as this handle.
            let _ = ready.wait_for(|ready| *ready).await;
        }
    }

    /// Resolves once a write would commit.
    pub async fn ready(&self) {
        self.until_leading().await;
    }

    /// Resolves once a write would commit, here or on another node: also when this one loses the lead that it waits for.
    pub async fn ready_or_standby(&self) {
        let mut roles = self.roles();
        tokio::select! {
            () = self.until_leading() => {}
            // The sender lives as long as this handle.
            _ = roles.wait_for(|role| !role.is_active()) => {}
        }
    }

    /// Would a write commit now?
    pub fn is_ready(&self) -> bool {
        *self.inner.directory.readiness().borrow() && *self.inner.cell.readiness().borrow()
    }

    /// Lets a leader of a higher term, which does not exist, take the cell over for a moment: whatever is in flight is refused or
    /// unknown, the grains are thrown away, and this node must be elected again. For tests of just that.
    #[doc(hidden)]
    pub async fn usurp(&self) {
        let raft = self.inner.group.lock().as_ref().map(RaftGroup::raft);
        if let Some(raft) = raft {
            RaftGroup::usurp(&raft).await;
        }
    }

    /// Gives the lead to another node if there is one, lets entries in flight finish, stops the group and writes a last checkpoint.
    pub async fn shutdown(&self) {
        self.hand_over_all().await;
        self.inner.node.stop.cancel();
        self.inner.node.tasks.close();
        self.inner.node.tasks.wait().await;
        // What waits for room on the disk was answered so, and may fail now: nothing of it was acknowledged.
        if let Some(storage) = &*self.inner.node.storage.lock() {
            storage.give_up_waiting();
        }
        let further_cells = std::mem::take(&mut *self.inner.node.further_cells.lock());
        for cell in further_cells.values().chain([self]) {
            let group = cell.inner.group.lock().take();
            if let Some(group) = group {
                group.shutdown().await;
            }
        }
        if let Some(peers) = &self.inner.node.peers {
            peers.shutdown().await;
        }
        let Some(storage) = self.inner.node.storage.lock().take() else { return };
        match tokio::task::spawn_blocking(move || storage.shutdown()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%error, "the last checkpoint was not written; the log has everything"),
            Err(error) => tracing::error!(%error, "the storage did not shut down"),
        }
    }

    /// The life of the cell's data: one more with each restore.
    pub fn lineage(&self) -> u64 {
        self.inner.node.registry.lineage()
    }

    /// Position of this owner among all owners of a site's twins, which answers and downlinks carry.
    pub(crate) fn owner_order(&self, site: &SiteId) -> Result<OwnerOrder, Refusal> {
        let row = self.inner.directory.site(site)?.ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })?;
        Ok(OwnerOrder { site_epoch: row.epoch, lineage: self.lineage(), term: self.inner.cell.term() })
    }
}
