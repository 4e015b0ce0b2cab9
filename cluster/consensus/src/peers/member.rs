//! The record that nodes keep of each member.

use serde::{Deserialize, Serialize};
use twin_storage::consensus::ReplicaId;

use super::wire::ClusterIncarnation;

/// The identity and addresses of a cluster node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMember {
    /// The node's number, which is never reused.
    pub node: u64,
    /// The node's name, for display.
    pub name: String,
    /// The node's replica id.
    pub replica: ReplicaId,
    /// SHA-256 of the node's public key.
    pub key: [u8; 32],
    /// The node's address for other nodes, `host:port`.
    pub peer: String,
    /// The address of the node's REST API.
    pub http: String,
    /// The node's address for gateways, `host:port`.
    pub quic: String,
}

/// Gives the links access to the cluster's members and identity.
pub trait MemberLookup: Send + Sync + 'static {
    /// The cluster's current incarnation.
    fn life(&self) -> ClusterIncarnation;

    /// The lineage of this node's data; 0 if it has no rows yet.
    fn lineage(&self) -> u64;

    /// The node that has this replica.
    fn by_replica(&self, replica: ReplicaId) -> Option<ClusterMember>;

    /// The node that has this key.
    fn by_key(&self, key: &[u8; 32]) -> Option<ClusterMember>;
}
