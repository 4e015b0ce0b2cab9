//! Starts real nodes and calls them, for tests and benchmarks.
//!
//! - [`start_node`] and [`BlockingNode`] run a node in this process, and [`client_of`] calls it.
//! - [`Process`] runs a node, an agent or any other program as a child process.
//! - [`http`] has the HTTP/1 client, and the parts of scripted servers and proxies.
//!
//! Functions that benchmarks use return errors. The others panic, which fails the test.

pub mod http;
mod node;
mod process;

pub use node::{BlockingNode, client_of, start_node};
pub use process::Process;
