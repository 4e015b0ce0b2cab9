//! A group replicated by Raft. It knows no twins: what computes on its state is a [`Host`], which is given a [`Lead`] while this node leads.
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

pub use commit::{Done, Epoch, Host, Lead, Permit, PlantedBug, Writing, read_index};
pub use counters::Counters;
pub use group::{FOUNDING_REPLICA, Group, GroupError, GroupOptions, is_sole_voter};
