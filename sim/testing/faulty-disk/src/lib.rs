//! An in-memory disk that can lose power, fill up and be slow, for testing code that stores its data in redb.
//!
//! The disk tracks synced and unsynced writes separately. On a power failure, each write since the last sync may be
//! lost, kept, or torn at a sector boundary.

mod content;
mod cuts;
mod disk;
mod fate;
mod file;

pub use cuts::PowerCuts;
pub use disk::FaultyDisk;
pub use fate::{PowerCutEffect, SeededRng};
