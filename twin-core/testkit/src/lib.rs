//! Support for the tests of all crates.
//!
//! - [`until`] and [`wait_for`] poll for a condition in async tests, and those of [`blocking`] in synchronous tests.
//! - [`ports`] reserves ports for a process that restarts on the same address.

pub mod blocking;
mod limits;
pub mod ports;
mod wait;

pub use wait::{Outcome, until, wait_for};
