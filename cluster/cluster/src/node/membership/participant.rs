//! This node as one that takes part in the membership.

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
use super::lags::ReplicaLags;
use super::own_node::LocalNodeInfo;
use super::stop_reason::NodeStopReason;
use crate::node::routing::LeaderRoute;
use crate::registry::directory::{Directory, MemberRoster};

/// The nodes of the cluster, as this one takes part in changing them.
pub(crate) struct Membership {
    pub(crate) own: LocalNodeInfo,
    pub(super) directory: Arc<Directory>,
    pub(super) roster: Arc<MemberRoster>,
    pub(super) route: Arc<LeaderRoute>,
    pub(super) clock: Arc<dyn Clock>,
    /// The directory's nodes are others than before.
    pub(super) changed: Notify,
    /// Held while the voters change, or have to stay as they are.
    pub(super) changing_voters: Mutex<()>,
    pub(super) lags: ReplicaLags,
    pub(super) condition: LocalDiskCondition,
    /// Time for which this node has led the first cell and committed nothing, once that is too long.
    pub(crate) standstill: parking_lot::Mutex<Option<Duration>>,
    /// Time for which this node has led each further cell and committed nothing, for those where that is too long.
    pub(crate) stalled_cells: parking_lot::Mutex<BTreeMap<CellId, Duration>>,
    /// When the log said last that this node leads and takes no writes, by the monotonic clock.
    pub(super) standstill_logged_at: parking_lot::Mutex<Option<Duration>>,
    /// The cluster goes on without this node.
    pub(super) given_up: watch::Sender<Option<NodeStopReason>>,
    /// The address of the running node whose data directory this one is a copy of, if any.
    pub(super) original: OnceCell<Option<String>>,
    pub(super) stop: CancellationToken,
}

impl Membership {
    /// Until `stop`.
    pub(crate) fn new(
        own: LocalNodeInfo,
        directory: Arc<Directory>,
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

    /// The node that has this replica of each group in which it takes part.
    pub(crate) fn by_replica(&self, replica: ReplicaId) -> Option<ClusterMember> {
        self.roster.by_replica(replica)
    }

    /// All nodes but this one, as its copy of the directory has them.
    pub(crate) fn others(&self) -> Vec<ClusterMember> {
        self.roster.members().into_iter().filter(|member| member.replica != self.own.replica).collect()
    }

    /// This node, as its copy of the directory has it. Its number is 0 until there are rows.
    pub(crate) fn this_node(&self) -> ClusterMember {
        self.roster.by_replica(self.own.replica).unwrap_or_else(|| self.own_member())
    }

    /// This node, as others are to know it. In a cluster that was restored or recovered it is a new one.
    pub(crate) fn own_member(&self) -> ClusterMember {
        let known = self.roster.by_replica(self.own.replica).filter(|_| !self.directory.is_new_lineage());
        self.own.member(known.map(|member| member.name))
    }

    /// Waits. `false`: the node is stopping.
    pub(super) async fn pause(&self, pause: Duration) -> bool {
        self.stop.run_until_cancelled(sleep_until(Instant::now() + pause)).await.is_some()
    }
}
