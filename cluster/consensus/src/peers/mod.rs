//! Traffic between nodes: Raft and joining, over one QUIC connection from each node to each other, and the traffic that a standby forwards
//! for clients and devices, over further connections.
//!
//! - [`wire`] says what lies on a stream: a header that names the cluster's life and the replica it is for, then what is asked;
//! - `links` opens streams to other nodes, `accept` serves those that they open;
//! - `group_peers` is what each of the groups that share them makes of them;
//! - `devices` carries devices that reached a standby;
//! - `network` is Raft's side of it;
//! - `requests` is what else nodes ask each other about cells;
//! - `copies` remembers who was sent a copy of the state, and `acknowledged` who had what of the log;
//! - `lineage` asks nodes that may be of another cluster by now;
//! - `foreign_nodes` notices nodes of another cluster that answer or call instead of members;
//! - `member` says what a node knows of another;
//! - `threads` are what all of this runs on.
//!
//! **Invariant:** a message reaches a replica only if it names that replica, its group and the present life of the cluster. openraft's own
//! messages name no target, and addresses are used again: otherwise one disk could vote as two replicas, and a restored backup could talk
//! its way into the cluster that it was taken from.

mod accept;
mod acknowledged;
mod copies;
mod devices;
mod foreign_nodes;
mod group_peers;
mod lineage;
mod links;
mod member;
mod network;
mod requests;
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
