//! The cluster's membership: how nodes join and leave.
//!
//! - [`joining`] is what a new node and the active one say to each other, on an invitation from [`invitations`], and `admission` decides on it;
//! - [`changes`] is what operators ask for;
//! - `drains` keeps a node from the lead that is to be restarted;
//! - `keeper` brings Raft's membership in line with the directory's nodes, on whichever node leads;
//! - `voters` says which losses are survived, also while the voters change;
//! - [`lineages`] decides which of two clusters with one past goes on, and [`NodeStopReason`] says why a node is no part of it;
//! - [`overview`] is what operators see of it, `seen_by_standby` what is left of that while no node leads, and `lags` how far the copies are;
//! - `announcing` says where a node is reached, and hears whether it is a member still;
//! - `rolled_back_disk` finds out that this node's disk lacks what it has acknowledged;
//! - `foreign_nodes` notices that a node of another cluster has a member's address;
//! - `replacing` lets a new node take the place of a lost one only;
//! - `handover` gives the lead to another node, and `disk_watch` does so where this one's disk is full (`full_disk`), slow (`slow_disk`) or
//!   hangs, or where nothing is committed (`commit_probe`);
//! - `disk_reports` tells the other nodes how this one's disk is, and `failover_log` writes into the log who is gone and who leads.

mod admission;
mod announcing;
pub mod changes;
mod commit_probe;
mod disk_reports;
mod disk_watch;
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
