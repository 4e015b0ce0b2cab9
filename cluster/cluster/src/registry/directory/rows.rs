//! The directory's rows.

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

/// Newest format of the state that nodes read which say nothing of it.
const FORMAT_OF_FIRST_CLUSTERS: u32 = 4;

record! {
    /// The cluster itself, in the directory.
    #[derive(Clone, Debug, PartialEq)]
    pub struct ClusterRow {
        /// 16 random bytes in hexadecimal, made at the first start.
        pub cluster_id: String,
        /// Product key that credentials of this cluster carry.
        pub product_key: String,
        /// SHA-256 of the token that a data directory handed over last: it is not taken over a second time.
        pub handed_over: Option<[u8; 32]> = None,
        /// Highest epoch of any site that was deleted: a site made now begins above it, so that owners stay in order when one is
        /// made again.
        pub site_epoch_floor: u64 = 0,
        /// Idempotency keys that made tokens. Here, and not with the tokens: a repeat must not make one again that was revoked.
        pub token_keys: UsedIdempotencyKeys = UsedIdempotencyKeys::default(),
        /// The cluster's present [life](twin_consensus::peers::wire::ClusterIncarnation), and the lineage that it was drawn for.
        pub life: [u8; 16] = [0; 16],
        /// Zero: none was drawn.
        pub life_lineage: u64 = 0,
        /// Highest number of any node there was.
        pub last_node: u64 = 1,
        /// Invitations of nodes that have not ended.
        pub invitations: Vec<InvitationRow> = Vec::new(),
        /// The key from which the keys of MQTT devices are derived; `None` if no such device was ever registered.
        pub device_master_key: Option<[u8; 32]> = None,
        /// The previous master key, whose derived keys still work.
        pub former_device_key: Option<FormerDeviceKey> = None,
        /// Number of the latest move of any site.
        pub last_move: u64 = 0,
        /// Moves that gave a site to its new cell.
        pub sites_given: u64 = 0,
        /// Moves whose site only the new cell has any more.
        pub sites_arrived: u64 = 0,
        /// Highest number that a further cell ever had; 0: there never was one.
        pub last_cell: u32 = 0,
        /// Highest [span](twin_core::recovery::LINEAGE_SPAN) of numbers into which the recovery of a further cell has raised any.
        pub highest_span: u64 = 0,
        /// The changes of many twins that have started and not ended. Every cell reads this when a twin is written.
        pub open_changes: OpenChanges = OpenChanges::NONE,
        /// The cluster was created by a release that has the feature `coverage`, and no earlier one has written this row since.
        pub is_born_with_coverage: bool = false,
        /// The latest backup, and the restores.
        pub backups: BackupHistory = BackupHistory::default(),
        /// The controller adds cells and moves sites for load. Needs the feature `replica-moves`.
        pub balances: bool = false,
        /// The node that an operator last made the active one. The controller leaves the first cell there.
        pub preferred: Option<ReplicaId> = None,
    }
}

record! {
    /// A replaced key from which the keys of MQTT devices were derived.
    #[derive(Clone, Copy, PartialEq)]
    pub struct FormerDeviceKey {
        /// The key.
        pub key: [u8; 32],
        /// Time from which no key derived from this one works. (The wall clock decides about the end of a credential, and about nothing else.)
        pub until: WallTime,
    }
}

impl fmt::Debug for FormerDeviceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FormerDeviceKey").field("until", &self.until).finish_non_exhaustive()
    }
}

record! {
    /// An invitation of one node.
    #[derive(Clone, Debug, PartialEq)]
    pub struct InvitationRow {
        /// SHA-256 of the invitation's secret.
        pub hash: [u8; 32],
        /// Time from which the secret is refused. (As with tokens, the wall clock decides about the end of a credential, and about
        /// nothing else.)
        pub until: WallTime,
        /// SHA-256 of the key of the node that used it: only that one may use it again.
        pub used_by: Option<[u8; 32]> = None,
        /// Name of the node whose place the new one takes.
        pub replaces: Option<String> = None,
    }
}

record! {
    /// A node, in the directory.
    #[derive(Clone, Debug, PartialEq)]
    pub struct NodeRow {
        /// The node's name, shown to people.
        pub name: String,
        /// `core` or `edge`.
        pub role: String,
        /// The node's replica of the group.
        pub replica: ReplicaId = FOUNDING_REPLICA,
        /// SHA-256 of the public half of the node's key; zeros: it speaks to no other node.
        pub key: [u8; 32] = [0; 32],
        /// The node's address for other nodes.
        pub peer: String = String::new(),
        /// The address of the node's REST API.
        pub http: String = String::new(),
        /// The node's address for gateways.
        pub quic: String = String::new(),
        /// Number of the node that goes once this one has caught up.
        pub replaces: Option<u64> = None,
        /// Newest format of the state that it reads.
        pub state_format: u32 = FORMAT_OF_FIRST_CLUSTERS,
        /// The node's [zone](crate::node::zones); empty: it has none.
        pub zone: String = String::new(),
        /// The named [cluster features](twin_storage::ClusterFeature) that the node supports.
        pub features: Vec<String> = Vec::new(),
    }
}

record! {
    /// A cell, in the directory.
    #[derive(Clone, Debug, PartialEq)]
    pub struct CellRow {
        /// The cell's Raft group.
        pub cell: CellId,
        /// A cell's life.
        pub lineage: u64,
        /// Whether the cell holds the home slots.
        pub home: bool,
        /// Name; empty: this is the first cell, which is called `first`.
        pub name: String = String::new(),
        /// The replicas that have copies of a further cell, and vote. The first of those that its group began with founded it.
        pub voters: Vec<ReplicaId> = Vec::new(),
        /// The voters are others than the group began with, and so none of them founds it.
        pub has_other_voters: bool = false,
        /// [Zone](crate::node::zones) that a further cell is to be led from; empty: any.
        pub zone: String = String::new(),
        /// The group is given up, and one node's copy of it becomes another group.
        pub recovery: Option<RecoveryRow> = None,
        /// The group that this one was recovered from, while rows of sites still name that.
        pub follows: Option<CellId> = None,
        /// The zone that all nodes with a copy are in; empty: any. Needs the feature `cell-within`.
        pub within: String = String::new(),
        /// During a replica's move, the one of four `voters` that will go. The last voter is the target, and goes if the move is withdrawn.
        pub leaving: Option<ReplicaId> = None,
    }
}

record! {
    /// The recovery of a further cell.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub struct RecoveryRow {
        /// The replica whose copy counts.
        pub from: ReplicaId,
        /// Number of the new group.
        pub into: CellId,
    }
}

impl CellRow {
    /// The voters after the move that is under way, if any.
    pub(crate) fn wanted_voters(&self) -> BTreeSet<ReplicaId> {
        self.voters.iter().copied().filter(|voter| Some(*voter) != self.leaving).collect()
    }

    /// The node that a replica is moving to.
    pub(crate) fn target(&self) -> Option<ReplicaId> {
        self.leaving.and(self.voters.last().copied())
    }

    /// The row of the first cell in this lineage.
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
    /// A site, in the directory.
    #[derive(Clone, Debug, PartialEq)]
    pub struct SiteRow {
        /// The cell that stores the site's twins.
        pub cell: CellId,
        /// Rises with each move.
        pub epoch: u64,
        /// The rule for which devices may have a twin in the site.
        pub enrolment: EnrolmentPolicy,
        /// The policy for two gateways with the same credentials.
        pub conflict: ConflictPolicy = ConflictPolicy::Replace,
        /// Whether the site is being deleted, with all that hangs on it: nothing new comes in, and the row goes last.
        pub deleting: bool = false,
        /// Idempotency keys of the site's changes.
        pub keys: UsedIdempotencyKeys = UsedIdempotencyKeys::default(),
        /// The mode and holder of the site's uplink.
        pub uplink: UplinkRow = UplinkRow::default(),
        /// Title for people; empty: they call it by its id.
        pub title: String = String::new(),
        /// Claims with lower numbers are those of an earlier site of this id.
        pub claims_from: u64 = 0,
        /// Higher than that of every earlier site of this id: the cluster's epoch floor when the site was created.
        pub incarnation: u64 = 0,
        /// Offline gateways and devices, and faults of boxes, open alarms without any rule.
        pub has_system_alarms: bool = true,
    }
}

impl SiteRow {
    /// A site as it is made, where those deleted before had epochs up to `epoch_floor`.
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
        }
    }
}
