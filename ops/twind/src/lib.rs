//! `twind`, the Twinmesh server. Runs a node or a demo, checks a node's health, and restores or recovers a data
//! directory.
//!
//! The library exists for the program and for its simulated tests, and is not a stable interface.

mod bootstrap;
mod cli;
mod compact;
mod demo;
mod health;
mod memory;
mod open_files;
mod program;
mod recover;
mod restore;
mod serve;
mod state_key;
mod supervisor;

pub use program::{main, node_options};
pub use serve::ready_event;
#[cfg(feature = "default")]
use twin_workspace_features as _;
