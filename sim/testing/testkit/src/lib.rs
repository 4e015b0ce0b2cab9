//! Support for the tests of all crates.
//!
//! - [`until`] and [`wait_for`] poll for a condition in async tests. The module [`blocking`] has their synchronous
//!   equivalents.
//! - [`AheadClock`] lets a test skip a long timer.
//! - [`generated`] keeps the generated pages of the manual up to date.
//! - [`ports`] reserves ports for a process that restarts on the same address.
//! - [`acquire_cluster_slot`] limits how many tests run a cluster at once.
//! - [`test_size`] scales a slow test down in the default test run.

pub mod blocking;
mod clock;
pub mod generated;
mod limits;
pub mod ports;
mod size;
mod slots;
mod wait;

pub use clock::AheadClock;
pub use size::test_size;
pub use slots::{acquire_all_cluster_slots, acquire_cluster_slot};
pub use wait::{Outcome, until, wait_for};
