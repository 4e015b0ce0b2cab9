//! Recovers a further cell that has lost its majority. One node's surviving replica becomes a new Raft group with the
//! same cell name.
//!
//! 1. The registry abandons the old group. Each node stops its replica when it learns this.
//! 2. The surviving node founds the new group alone, and commits the valid rows to it, with all counters raised
//!    (`survivor`, `rows`).
//! 3. The registry replaces the old group with the new one, and reassigns the sites to it with higher epochs. All nodes
//!    delete the old group's files.
//! 4. The new group gets three voters again.
//!
//! **Invariant:** the old group commits nothing once its nodes reach any other node. Before a starting node runs its
//! replica, it asks all other nodes whether the group was abandoned. Gateways that have connected to the new group
//! refuse the old group, whose epochs are lower.
//!
//! The new group has a new number, so that old messages cannot be mistaken for new ones.

mod missing_sites;
mod recovery;
mod rows;
mod standing;
mod survivor;

pub(crate) use recovery::CellRecoveries;
pub(crate) use standing::NewestVoters;
pub use standing::ReplicaStanding;
