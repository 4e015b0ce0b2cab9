//! Cluster membership: how nodes join and leave.
//!
//! - [`joining`] is the protocol between a new node and the active node, [`invitations`] issues its tokens, and
//!   `admission` decides on a request;
//! - [`changes`] has the operators' commands;
//! - `drains` keeps leadership away from a node that is about to be restarted;
//! - `keeper` runs on the leader, and reconciles Raft's membership with the registry's nodes;
//! - `voters` computes how many losses the voters survive, also during joint consensus;
//! - [`lineages`] decides which of two clusters with a common history continues, and [`NodeStopReason`] says why a node
//!   must stop;
//! - [`overview`] is the operators' view of the nodes, `seen_by_standby` is that view without a leader, and `lags`
//!   tracks replication lag;
//! - `announcing` publishes a node's addresses, and checks that it is still a member;
//! - `rolled_back_disk` detects that this node's disk lacks entries that it has acknowledged;
//! - `foreign_nodes` detects a node of another cluster at a member's address;
//! - `replacing` ensures that only a lost node is replaced;
//! - `handover` transfers leadership, and `disk_watch` triggers a transfer if the local disk is full (`full_disk`),
//!   slow (`slow_disk`) or hangs, or if commits stall (`commit_probe`);
//! - `disk_reports` sends the disk's condition to the other nodes, and `failover_log` logs silent nodes and leader
//!   changes.

mod admission;
mod announcing;
pub mod changes;
mod commit_probe;
mod disk_reports;
mod disk_watch;
mod distances;
mod drains;
mod failover_log;
mod foreign_nodes;
mod full_disk;
mod handover;
pub mod invitations;
pub mod joining;
mod keeper;
mod lags;
pub mod lineages;
pub mod overview;
mod own_node;
mod participant;
mod peers_options;
mod replacing;
mod rolled_back_disk;
mod seen_by_standby;
mod slow_disk;
mod stop_reason;
mod voters;

pub use twin_consensus::peers::ClusterMember;

pub use crate::node::routing::role;
pub use crate::registry::directory::JoinedCluster;
pub(crate) use handover::SuccessorRequirement;
pub(crate) use keeper::voters_and_current;
pub use overview::{DiskView, GroupView, NodeView};
pub(crate) use own_node::LocalNodeInfo;
pub use own_node::NODE_NAME_DEFAULT;
pub(crate) use participant::Membership;
pub use peers_options::PeersOptions;
pub use stop_reason::NodeStopReason;
pub(crate) use voters::is_majority;
