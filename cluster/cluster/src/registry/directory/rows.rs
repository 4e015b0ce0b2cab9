//! The types of the directory's stored rows.

use std::collections::BTreeSet;
use std::fmt;

use twin_consensus::FOUNDING_REPLICA;
use twin_core::later_writes::OpenChanges;
use twin_core::numbers::{CellId, WallTime};
use twin_core::record;
use twin_core::used_keys::UsedIdempotencyKeys;
use twin_storage::consensus::ReplicaId;

use super::backups::BackupHistory;
use super::sites::{ConflictPolicy, EnrolmentPolicy};
use super::uplinks::UplinkRow;

/// The default of `NodeRow::state_format`, for rows written before that field existed.
const FORMAT_OF_FIRST_CLUSTERS: u32 = 4;

record! {
    /// The cluster-wide settings and counters.
    #[derive(Clone, Debug, PartialEq)]
    pub struct ClusterRow {
        /// The cluster's id: 16 random bytes in hexadecimal, generated at the first start.
        pub cluster_id: String,
        /// The product key that is included in this cluster's gateway credentials.
        pub product_key: String,
        /// The SHA-256 of the last token imported from a data directory, so that it is not imported twice.
        pub handed_over: Option<[u8; 32]> = None,
        /// The highest epoch of any deleted site. A new site's epoch starts above it, so that the owners of a recreated
        /// site rank above the owners of the deleted site.
        pub site_epoch_floor: u64 = 0,
        /// The idempotency keys of past token creation requests. They are not stored with the tokens, since a retry
        /// must not recreate a revoked token.
        pub token_keys: UsedIdempotencyKeys = UsedIdempotencyKeys::default(),
        /// The cluster's current random [incarnation](twin_consensus::peers::wire::ClusterIncarnation).
        pub life: [u8; 16] = [0; 16],
        /// The lineage for which `life` was generated; zero if it never was.
        pub life_lineage: u64 = 0,
        /// The highest node number ever assigned.
        pub last_node: u64 = 1,
        /// Invitations for nodes to join. Expired invitations are removed when the next invitation is created.
        pub invitations: Vec<InvitationRow> = Vec::new(),
        /// The key from which the keys of MQTT devices are derived; `None` if no such device was ever registered.
        pub device_master_key: Option<[u8; 32]> = None,
        /// The previous master key, whose derived keys stay valid until it expires.
        pub former_device_key: Option<FormerDeviceKey> = None,
        /// Number of the latest move of any site.
        pub last_move: u64 = 0,
        /// The number of site moves that were committed.
        pub sites_given: u64 = 0,
        /// The number of committed site moves that have finished, so that only the new cell has the site's rows.
        pub sites_arrived: u64 = 0,
        /// The highest cell number ever assigned to a further cell; 0 if there never was a further cell.
        pub last_cell: u32 = 0,
        /// The highest [span](twin_core::recovery::LINEAGE_SPAN) to which the recovery of a further cell has raised any
        /// counter.
        pub highest_span: u64 = 0,
        /// The bulk changes that have started and not yet ended. Every cell reads this when a twin's `tags` or
        /// `desired` is written.
        pub open_changes: OpenChanges = OpenChanges::NONE,
        /// Not read.
        pub unused_1: bool = false,
        /// The latest backup, and the restores.
        pub backups: BackupHistory = BackupHistory::default(),
        /// Whether the controller adds cells, and moves sites to balance load.
        pub balances: bool = false,
        /// The node that an operator last made the active node. The controller does not move the first cell's
        /// leadership away from it.
        pub preferred: Option<ReplicaId> = None,
        /// Not read.
        pub unused_2: bool = false,
    }
}

record! {
    /// A master key that was replaced by a rotation. The MQTT device keys derived from it stay valid for a while.
    #[derive(Clone, Copy, PartialEq)]
    pub struct FormerDeviceKey {
        /// The previous master key.
        pub key: [u8; 32],
        /// The wall-clock time at which keys derived from this key stop working.
        pub until: WallTime,
    }
}

impl fmt::Debug for FormerDeviceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FormerDeviceKey").field("until", &self.until).finish_non_exhaustive()
    }
}

record! {
    /// An invitation for one node to join the cluster.
    #[derive(Clone, Debug, PartialEq)]
    pub struct InvitationRow {
        /// SHA-256 of the invitation's secret.
        pub hash: [u8; 32],
        /// The wall-clock time at which the invitation expires.
        pub until: WallTime,
        /// The SHA-256 of the key of the node that used the invitation. Only that node may use it again.
        pub used_by: Option<[u8; 32]> = None,
        /// The name of the node that the new node replaces.
        pub replaces: Option<String> = None,
    }
}

record! {
    /// A node's row in the directory.
    #[derive(Clone, Debug, PartialEq)]
    pub struct NodeRow {
        /// The node's display name.
        pub name: String,
        /// The node's role, which is always `core`.
        pub role: String,
        /// The node's replica id, which is the same in all groups.
        pub replica: ReplicaId = FOUNDING_REPLICA,
        /// The SHA-256 of the node's public key; zeros for a standalone node.
        pub key: [u8; 32] = [0; 32],
        /// The node's address for other nodes.
        pub peer: String = String::new(),
        /// The address of the node's REST API.
        pub http: String = String::new(),
        /// The node's address for gateways.
        pub quic: String = String::new(),
        /// The number of the node that this node replaces. The replaced node is removed once this node has caught up.
        pub replaces: Option<u64> = None,
        /// The newest cluster version, and state format, that the node supports.
        pub state_format: u32 = FORMAT_OF_FIRST_CLUSTERS,
        /// The node's [zone](crate::node::zones); empty if it has none.
        pub zone: String = String::new(),
        /// The named features that the node [announces](crate::announced_features).
        pub features: Vec<String> = Vec::new(),
        /// Whether the node is handing over its replicas and its vote before it is removed.
        pub is_leaving: bool = false,
    }
}

record! {
    /// A cell's row in the directory.
    #[derive(Clone, Debug, PartialEq)]
    pub struct CellRow {
        /// The cell's Raft group.
        pub cell: CellId,
        /// The cell's lineage, which increases with each restore or recovery.
        pub lineage: u64,
        /// `true` for the first cell, and `false` for further cells.
        pub home: bool,
        /// The cell's name; empty for the first cell, which is called `first`.
        pub name: String = String::new(),
        /// The replicas of a further cell, which all vote. The first of the initial voters founds the Raft group.
        pub voters: Vec<ReplicaId> = Vec::new(),
        /// Whether `voters` has changed since the group was created. If so, no voter may initialize the Raft group.
        pub has_other_voters: bool = false,
        /// The [zone](crate::node::zones) in which a further cell's leader should be; empty if any zone is acceptable.
        pub zone: String = String::new(),
        /// The recovery in progress, if any: the group is abandoned, and one node's replica is being copied into a new
        /// group.
        pub recovery: Option<RecoveryRow> = None,
        /// The old group from which this group was recovered. Set until all site rows are reassigned from the old
        /// group.
        pub follows: Option<CellId> = None,
        /// The zone that all replicas must stay within; empty if they are not restricted.
        pub within: String = String::new(),
        /// During a replica move, `voters` has four entries, of which the last is the move's target. This field names
        /// the voter that will be removed: the old replica, or the target if the move is withdrawn.
        pub leaving: Option<ReplicaId> = None,
    }
}

record! {
    /// The recovery of a further cell.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub struct RecoveryRow {
        /// The surviving replica that the cell is recovered from.
        pub from: ReplicaId,
        /// Number of the new group.
        pub into: CellId,
    }
}

impl CellRow {
    /// The name by which operators know the cell.
    pub(crate) fn display_name(&self) -> &str {
        if self.cell == crate::FIRST_CELL { super::FIRST_CELL_NAME } else { &self.name }
    }

    /// The voters that the cell will have once any replica move in progress has ended.
    pub(crate) fn wanted_voters(&self) -> BTreeSet<ReplicaId> {
        self.voters.iter().copied().filter(|voter| Some(*voter) != self.leaving).collect()
    }

    /// The node that a replica is moving to.
    pub(crate) fn target(&self) -> Option<ReplicaId> {
        self.leaving.and(self.voters.last().copied())
    }

    /// Creates the first cell's row with the given lineage.
    pub(crate) fn first(lineage: u64) -> Self {
        Self {
            cell: crate::FIRST_CELL,
            lineage,
            home: true,
            name: String::new(),
            voters: Vec::new(),
            has_other_voters: false,
            zone: String::new(),
            recovery: None,
            follows: None,
            within: String::new(),
            leaving: None,
        }
    }
}

record! {
    /// A site's row in the directory.
    #[derive(Clone, Debug, PartialEq)]
    pub struct SiteRow {
        /// The cell that stores the site's twins.
        pub cell: CellId,
        /// The site's epoch, which increases with each move and each recovery.
        pub epoch: u64,
        /// The rule for which devices may have a twin in the site.
        pub enrolment: EnrolmentPolicy,
        /// The policy for two gateways with the same credentials.
        pub conflict: ConflictPolicy = ConflictPolicy::Replace,
        /// Whether the site is being deleted, with all of its data. It accepts no new work, and this row is deleted
        /// last.
        pub deleting: bool = false,
        /// The idempotency keys of the requests that changed this site.
        pub keys: UsedIdempotencyKeys = UsedIdempotencyKeys::default(),
        /// The mode and holder of the site's uplink.
        pub uplink: UplinkRow = UplinkRow::default(),
        /// The site's display title; empty to show its id.
        pub title: String = String::new(),
        /// The lowest claim number that is valid for this site. Claims with lower numbers belong to an earlier site
        /// with the same id.
        pub claims_from: u64 = 0,
        /// Distinguishes this site from earlier sites with the same id, whose incarnations are lower. Set to the
        /// cluster's `site_epoch_floor` when the site is created.
        pub incarnation: u64 = 0,
        /// Whether offline gateways, offline devices and box faults open alarms automatically, without a rule.
        pub has_system_alarms: bool = true,
        /// Whether a recovery has lost the site's twins and gateways, and no alarm has reported that yet.
        pub is_emptied: bool = false,
    }
}

impl SiteRow {
    /// Creates the row of a new site in the first cell. `epoch_floor` is the highest epoch of any deleted site.
    pub(crate) fn new(enrolment: EnrolmentPolicy, epoch_floor: u64) -> Self {
        let cell = crate::FIRST_CELL;
        let conflict = ConflictPolicy::default();
        Self {
            cell,
            epoch: epoch_floor + 1,
            enrolment,
            conflict,
            deleting: false,
            keys: UsedIdempotencyKeys::default(),
            uplink: UplinkRow::default(),
            title: String::new(),
            claims_from: 0,
            incarnation: epoch_floor,
            has_system_alarms: true,
            is_emptied: false,
        }
    }
}
