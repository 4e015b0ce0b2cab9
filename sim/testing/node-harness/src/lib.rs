//! Starts real nodes and calls them, for tests and benchmarks.
//!
//! - [`start_node`] and [`BlockingNode`] run a node in this process, and [`client_of`] calls it.
//! - [`Process`] runs a node, an agent or any other program as a child process.
//! - [`http`] has the HTTP/1 client, and building blocks for scripted servers and proxies.
//!
//! Functions that benchmarks use return errors. The others panic, which fails the test.
//!
//! A test marked `#[twin_sim_kernel::test]` runs its nodes in a simulation, and other tests run them on the real
//! system. Both modes are needed, because a test that also runs `twinctl` or an earlier release cannot be simulated.
//! They share this harness to avoid duplication.

pub mod http;
mod node;
mod process;

pub use node::{BlockingNode, client_of, shut_down, start_node};
pub use process::Process;
