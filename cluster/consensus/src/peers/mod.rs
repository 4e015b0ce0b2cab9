//! Traffic between nodes. Raft and join requests use one QUIC connection from each node to each other node. Traffic
//! that a standby forwards for clients and devices uses separate connections.
//!
//! - [`wire`] is the stream format: a header that names the cluster's incarnation and the target replica, then the
//!   request;
//! - `links` opens streams to other nodes, and `accept` serves the streams that they open;
//! - `group_peers` is one Raft group's view of the links, which all groups share;
//! - `devices` forwards the connections of devices that reached a standby;
//! - `network` implements openraft's network traits, with `appends` and `snapshots`;
//! - `progress` ends streams on which a node makes no progress;
//! - `requests` carries other requests between nodes;
//! - `copies` tracks snapshot transfers, and `acknowledged` tracks how much of the log each replica has acknowledged;
//! - `lineage` probes nodes that may now belong to another lineage of the cluster;
//! - `foreign_nodes` detects nodes of another cluster that answer or connect in place of members;
//! - `member` describes another node;
//! - `threads` is the runtime for this traffic.
//!
//! **Invariant:** a message reaches a replica only if it names that replica, its group and the cluster's current
//! incarnation. openraft's own messages name no target, and addresses are reused. Without the check, one disk could
//! vote as two replicas, and a node restored from a backup could rejoin the cluster that the backup was taken from.

mod accept;
mod acknowledged;
mod appends;
mod copies;
mod devices;
mod foreign_nodes;
mod group_peers;
mod lineage;
mod links;
mod member;
mod network;
mod progress;
mod raft_messages;
mod requests;
mod snapshots;
mod threads;
pub mod wire;

pub use accept::{ForwardedStream, OnForwarded, OnJoin, OnRefused};
pub use devices::OnForwardedDevice;
pub use group_peers::GroupPeers;
pub use lineage::PeerPresence;
pub use links::{ByteStream, PeerLinks};
pub use member::{ClusterMember, MemberLookup};
pub(crate) use network::ReplicaClientFactory;
pub use requests::OnPeerRequest;
pub use wire::DeviceConnectionInfo;
