//! The state shared by a node's membership tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Notify, OnceCell, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use twin_consensus::peers::{ClusterMember, MemberLookup as _};
use twin_core::clock::Clock;
use twin_core::numbers::CellId;
use twin_storage::consensus::ReplicaId;

use super::disk_watch::LocalDiskCondition;
use super::distances::RoundTripSamples;
use super::lags::ReplicaLags;
use super::own_node::LocalNodeInfo;
use super::stop_reason::NodeStopReason;
use crate::node::routing::LeaderRoute;
use crate::registry::directory::{CellDirectory, MemberRoster};

/// This node's view of the cluster's members, and the state that it needs to change the membership.
pub(crate) struct Membership {
    pub(crate) own: LocalNodeInfo,
    pub(super) directory: Arc<CellDirectory>,
    pub(super) roster: Arc<MemberRoster>,
    pub(super) route: Arc<LeaderRoute>,
    pub(super) clock: Arc<dyn Clock>,
    /// Wakes the keeper when the registry's nodes have changed.
    pub(crate) changed: Notify,
    /// Held during a change of the voters, and during a leadership transfer, which needs stable voters.
    pub(super) changing_voters: Mutex<()>,
    pub(super) lags: ReplicaLags,
    pub(super) round_trips: parking_lot::Mutex<BTreeMap<ReplicaId, RoundTripSamples>>,
    pub(super) condition: LocalDiskCondition,
    /// How long this node has led the first cell without a commit; `None` unless that time is long enough to count as a
    /// stall.
    pub(crate) standstill: parking_lot::Mutex<Option<Duration>>,
    /// The stalled further cells that this node leads, each with its time without a commit.
    pub(crate) stalled_cells: parking_lot::Mutex<BTreeMap<CellId, Duration>>,
    /// The monotonic time of the last warning that this node leads but cannot commit.
    pub(super) standstill_logged_at: parking_lot::Mutex<Option<Duration>>,
    /// The reason why this node must stop. Set once the node is no longer part of the cluster.
    pub(super) given_up: watch::Sender<Option<NodeStopReason>>,
    /// Caches the result of `copied`: the peer address of another running process with this node's key, if any.
    pub(super) original: OnceCell<Option<String>>,
    pub(super) stop: CancellationToken,
}

impl Membership {
    /// Creates the membership state, whose tasks run until `stop` is cancelled.
    pub(crate) fn new(
        own: LocalNodeInfo,
        directory: Arc<CellDirectory>,
        roster: Arc<MemberRoster>,
        route: Arc<LeaderRoute>,
        clock: Arc<dyn Clock>,
        stop: CancellationToken,
    ) -> Arc<Self> {
        let changed = Notify::new();
        let changing_voters = Mutex::default();
        let lags = ReplicaLags::default();
        let given_up = watch::Sender::new(None);
        let condition = LocalDiskCondition::default();

        Arc::new(Self {
            own,
            directory,
            roster,
            route,
            clock,
            changed,
            changing_voters,
            lags,
            round_trips: parking_lot::Mutex::default(),
            condition,
            standstill: parking_lot::Mutex::default(),
            stalled_cells: parking_lot::Mutex::default(),
            standstill_logged_at: parking_lot::Mutex::default(),
            given_up,
            original: OnceCell::new(),
            stop,
        })
    }

    /// Names and addresses of the nodes.
    pub(crate) fn roster(&self) -> Arc<MemberRoster> {
        self.roster.clone()
    }

    /// Looks up a node by its replica id, which is the same in all groups.
    pub(crate) fn by_replica(&self, replica: ReplicaId) -> Option<ClusterMember> {
        self.roster.by_replica(replica)
    }

    /// All other nodes, according to the local registry.
    pub(crate) fn others(&self) -> Vec<ClusterMember> {
        self.roster.members().into_iter().filter(|member| member.replica != self.own.replica).collect()
    }

    /// This node, according to the local registry. Its node number is 0 until the registry lists it.
    pub(crate) fn this_node(&self) -> ClusterMember {
        self.roster.by_replica(self.own.replica).unwrap_or_else(|| self.own_member())
    }

    /// The member record that this node announces. After a restore or recovery the node is new, and does not inherit a
    /// stored name.
    pub(crate) fn own_member(&self) -> ClusterMember {
        let known = self.roster.by_replica(self.own.replica).filter(|_| !self.directory.is_new_lineage());
        self.own.member(known.map(|member| member.name))
    }

    /// Sleeps for `pause`. Returns `false` if the node is stopping.
    pub(super) async fn pause(&self, pause: Duration) -> bool {
        self.stop.run_until_cancelled(sleep_until(Instant::now() + pause)).await.is_some()
    }
}
