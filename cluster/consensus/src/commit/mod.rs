//! Turns changes into committed Raft entries, on the leader.

mod chain;
mod committer;
mod fail_point;
mod lead;
mod pace;
mod planted;
mod reads;
mod stall;

pub(crate) use committer::Committer;
pub use fail_point::refuse_next_entry;
pub use lead::{CommitCallback, CommitPermit, LeaderEpoch, LeaderHandle, LeadershipHooks, WriteGuard};
pub use planted::PlantedBug;
pub use reads::read_index;
