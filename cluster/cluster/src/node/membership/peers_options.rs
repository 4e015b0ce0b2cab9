//! Configuration of the links between nodes.

use std::net::SocketAddr;
use std::path::PathBuf;

use twin_transports::tls::PeerTls;

use super::JoinedCluster;
use super::joining::SharedFiles;

/// Options for a node's links to other nodes.
#[derive(Clone)]
pub struct PeersOptions {
    /// The address to listen on for other nodes.
    pub addr: SocketAddr,
    /// The directory for incoming snapshots while they are being received, and for the fence files of cells that this
    /// node has left.
    pub data_dir: PathBuf,
    /// The `host:port` at which other nodes reach this node; `None` means the listen address.
    pub advertise: Option<String>,
    /// The configured address of another node. Used to find the cluster if all nodes have restarted at new addresses.
    pub join_at: Option<String>,
    /// The certificate that this node presents, and the CA that it trusts.
    pub tls: PeerTls,
    /// The SHA-256 of this node's public key.
    pub key: [u8; 32],
    /// The cluster's response when this node joined; `None` if the node founded the cluster.
    pub joined: Option<JoinedCluster>,
    /// Provides the shared files that this node sends to joining nodes.
    pub files: SharedFiles,
    /// Whether this node encrypts stored secrets with a state key. If so, nodes that join must too.
    pub seals: bool,
    /// Whether this node encrypts all stored data. If so, nodes that join must too.
    pub encrypts: bool,
}
