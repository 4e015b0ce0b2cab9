//! A group replicated by Raft. It knows no twins: what computes on its state is a [`LeadershipHooks`], which is given a [`LeaderHandle`] while this node leads.
//!
//! - `group` starts a replica and keeps its log short;
//! - `commit` turns many changes into one entry, under the chain rule, and proves that reads are the newest;
//! - [`peers`] is what nodes say to each other.

mod commit;
mod counters;
mod group;
pub mod limits;
pub mod peers;
pub mod refusals;

pub use commit::{
    CommitCallback, CommitPermit, LeaderEpoch, LeaderHandle, LeadershipHooks, PlantedBug, WriteGuard, read_index,
};
pub use counters::CommitCounters;
pub use group::{FOUNDING_REPLICA, GroupError, GroupOptions, RaftGroup, is_sole_voter};
