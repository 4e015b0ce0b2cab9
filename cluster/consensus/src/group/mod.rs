//! The replica of a Raft group on this node.

mod group;
mod kept_log;
mod log_keeper;
mod ticks;

pub use group::{FOUNDING_REPLICA, GroupError, GroupOptions, RaftGroup, is_sole_voter};
