//! Support for the tests of all crates.
//!
//! - [`until`] and [`wait_for`] poll for a condition in async tests, and those of [`blocking`] in synchronous tests.
//! - [`generated`] keeps the generated pages of the manual up to date.
//! - [`ports`] reserves ports for a process that restarts on the same address.
//! - [`acquire_cluster_slot`] limits how many tests run a cluster at once.
//! - [`test_size`] makes a slow test smaller in the usual run.

pub mod blocking;
pub mod generated;
mod limits;
pub mod ports;
mod size;
mod slots;
mod wait;

pub use size::test_size;
pub use slots::acquire_cluster_slot;
pub use wait::{Outcome, until, wait_for};
