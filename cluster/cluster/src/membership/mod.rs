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
//! - `set_back` finds out that this node's disk lacks what it has acknowledged;
//! - `foreign_nodes` notices that a node of another cluster has a member's address;
//! - `replacing` lets a new node take the place of a lost one only;
//! - `handing_over` gives the lead to another node, and `watching_disk` does so where this one's disk is full (`full_disk`), slow (`slow_disk`) or
//!   hangs, or where nothing is committed (`commit_probe`);
//! - `telling_condition` tells the other nodes how this one's disk is, and `telling_people` writes into the log who is gone and who leads.

mod admission;
mod announcing;
pub mod changes;
mod commit_probe;
mod drains;
mod foreign_nodes;
mod full_disk;
mod given_up;
mod handing_over;
pub mod invitations;
pub mod joining;
mod keeper;
mod lags;
pub mod lineages;
pub mod overview;
mod own_node;
mod peers_options;
mod replacing;
mod seen_by_standby;
mod set_back;
mod slow_disk;
mod taking_part;
mod telling_condition;
mod telling_people;
mod voters;
mod watching_disk;

pub use twin_consensus::peers::ClusterMember;

pub use crate::directory::JoinedCluster;
pub use crate::routing::role;
pub use given_up::NodeStopReason;
pub(crate) use handing_over::SuccessorRequirement;
pub use overview::{DiskView, GroupView, NodeView};
pub(crate) use own_node::LocalNodeInfo;
pub use own_node::NODE_NAME_DEFAULT;
pub use peers_options::PeersOptions;
pub(crate) use taking_part::Membership;
pub(crate) use voters::is_majority;
