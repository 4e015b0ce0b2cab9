//! The registry, which every node replicates: nodes, cells, tokens, and the cell of each site. [`RegistryHandle`] is
//! the handle to it.
//!
//! - [`directory`]: the rows, and the rules of claims and moves;
//! - [`moves`], [`auto_placement`] and [`cell_recovery`]: changes of a site's cell, which the first cell's leader
//!   commits;
//! - [`controller`]: the placement of leaders, replicas, cells and sites;
//! - [`fleet`]: the enrolment of boxes.

pub(crate) mod auto_placement;
pub(crate) mod cell_recovery;
mod cells;
pub(crate) mod controller;
mod device_keys;
pub(crate) mod directory;
pub(crate) mod fleet;
mod handle;
pub(crate) mod health;
pub(crate) mod moves;
mod nodes;
mod placement;
mod removal;
mod tokens;

pub use cells::CellView;
pub use handle::RegistryHandle;
pub use removal::Departure;
