//! Real clusters for tests, in one process: each node has its own storage and socket.
//!
//! - [`world`] starts a single node, and [`nodes`] several;
//! - [`cells`] adds further cells, and [`moves`] moves sites between them;
//! - [`changes`] builds plans of changes.
#![allow(clippy::disallowed_methods, reason = "tests may use the clock")]

pub mod cells;
pub mod changes;
pub mod moves;
pub mod nodes;
pub mod world;
