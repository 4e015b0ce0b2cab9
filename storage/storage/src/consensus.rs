//! Our openraft type configuration, and the only place that names its generic types.
//!
//! The chain rule relies on `leader_id_std` (one leader per term): the term in a log id then identifies the leader that
//! proposed the entry.

use std::fmt;

use openraft::type_config::alias;
use serde::{Deserialize, Serialize};

use crate::entry::{ApplyOutcome, EntryData};
use crate::state::{SnapshotData, StateMachine};

pub use openraft;

/// Identifies a replica of a group. A node gets a fresh replica id each time it joins. The node id is not used, because
/// a wiped node that returned with its old replica id could elect itself alone.
pub type ReplicaId = u64;

/// Identifies a node, for the lifetime of its data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(u64);

impl NodeId {
    /// Wraps a raw number.
    pub const fn new(raw: u64) -> Self {
        Self(raw)
    }

    /// The raw number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The node and address of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The node that holds the replica.
    pub node: NodeId,
    /// The node's address for other nodes, `host:port`. Empty for a node without peers.
    pub address: String,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} at {}", self.node, self.address)
    }
}

openraft::declare_raft_types!(
    /// The type configuration of all our Raft groups.
    pub TypeConfig:
        D = EntryData,
        R = ApplyOutcome,
        NodeId = ReplicaId,
        Node = Peer,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
);

/// A running replica of a group.
pub type Raft = openraft::Raft<TypeConfig, StateMachine>;
/// Term and index of an entry.
pub type LogId = alias::LogIdOf<TypeConfig>;
/// A vote: term, replica, and whether a quorum granted it.
pub type Vote = alias::VoteOf<TypeConfig>;
/// A candidate or leader: term and replica.
pub type LeaderId = alias::LeaderIdOf<TypeConfig>;
/// The leader's part of a [`LogId`]: its term.
pub type CommittedLeaderId = alias::CommittedLeaderIdOf<TypeConfig>;
/// An entry of a group's log.
pub type Entry = alias::EntryOf<TypeConfig>;
/// An entry's payload: blank, an `EntryData`, or a membership configuration.
pub type EntryPayload = openraft::EntryPayload<EntryData, Membership>;
/// A membership and the log id of the entry that introduced it.
pub type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
/// The replicas of a group.
pub type Membership = openraft::Membership<ReplicaId, Peer>;
/// Metadata that describes the state a snapshot covers.
pub type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
/// A snapshot: its metadata and its rows.
pub type Snapshot = alias::SnapshotOf<TypeConfig, SnapshotData>;
/// The metrics that a running replica reports.
pub type RaftMetrics = openraft::RaftMetrics<TypeConfig>;
