//! This node's own name, addresses and identity.

use std::sync::OnceLock;

use twin_consensus::peers::{ClusterMember, PeerLinks};
use twin_core::numbers::WallTime;
use twin_storage::consensus::ReplicaId;

use super::PeersOptions;

/// The default name of a new node.
pub const NODE_NAME_DEFAULT: &str = "node-1";

/// The facts about this node that it announces to others.
pub(crate) struct LocalNodeInfo {
    /// The configured display name; `None` keeps the stored name.
    pub(crate) given_name: Option<String>,
    /// The address that the REST API listens on.
    pub(crate) http: Option<String>,
    /// The address that the QUIC endpoint listens on.
    pub(crate) quic: Option<String>,
    /// The addresses at which REST clients and gateways reach this node, once they are known.
    pub(crate) reached_at: OnceLock<(String, String)>,
    /// This node's replica id, which is the same in all groups.
    pub(crate) replica: ReplicaId,
    /// When the node started.
    pub(crate) started_at: WallTime,
    /// Options for links to other nodes; `None` on a standalone node.
    pub(crate) options: Option<PeersOptions>,
    /// The links to other nodes; `None` on a standalone node.
    pub(crate) peers: Option<PeerLinks>,
}

impl LocalNodeInfo {
    /// Builds the member record that this node announces. `name` is the node's current name in the cluster; a
    /// configured name takes precedence.
    pub(super) fn member(&self, name: Option<String>) -> ClusterMember {
        let listens = || self.peers.as_ref().and_then(|peers| peers.local_addr().ok()).map(|addr| addr.to_string());
        let (http, quic) = self.reached_at.get().cloned().unzip();
        let advertised = self.options.as_ref().and_then(|peers| peers.advertise.clone());
        ClusterMember {
            node: 0,
            name: self.given_name.clone().or(name).unwrap_or_else(|| NODE_NAME_DEFAULT.to_owned()),
            replica: self.replica,
            key: self.options.as_ref().map_or([0; 32], |peers| peers.key),
            peer: advertised.or_else(listens).unwrap_or_default(),
            http: http.or(self.http.clone()).unwrap_or_default(),
            quic: quic.or(self.quic.clone()).unwrap_or_default(),
        }
    }
}
