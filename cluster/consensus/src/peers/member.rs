//! The record that nodes keep of each member.

use serde::{Deserialize, Serialize};
use twin_storage::consensus::ReplicaId;

use super::wire::ClusterIncarnation;

/// A node of the cluster, as others need to know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMember {
    /// The node's number, which is never reused.
    pub node: u64,
    /// The node's name, for display.
    pub name: String,
    /// The node's replica of the group.
    pub replica: ReplicaId,
    /// SHA-256 of the public half of the node's key.
    pub key: [u8; 32],
    /// The node's address for other nodes, `host:port`.
    pub peer: String,
    /// The address of the node's REST API.
    pub http: String,
    /// The node's address for gateways, `host:port`.
    pub quic: String,
}

/// The nodes, as the links between them need to know them.
pub trait MemberLookup: Send + Sync + 'static {
    /// The present life of the cluster.
    fn life(&self) -> ClusterIncarnation;

    /// The lineage of this node's data; 0: there are no rows yet.
    fn lineage(&self) -> u64;

    /// The node that has this replica.
    fn by_replica(&self, replica: ReplicaId) -> Option<ClusterMember>;

    /// The node that has this key.
    fn by_key(&self, key: &[u8; 32]) -> Option<ClusterMember>;
}
