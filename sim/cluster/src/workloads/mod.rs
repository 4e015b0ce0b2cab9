//! The workloads of a simulation. This module sizes the workloads from `twin-workloads`, provides the boxes that they
//! run on, and adds the workloads that need the simulated disks.

mod backups;
mod boxes;
mod contents;
mod setbacks;
mod workload;

pub use backups::back_up;
pub(crate) use backups::restore_in_place;
pub use boxes::{start_agent, start_gateway};
pub(crate) use setbacks::set_back;
pub use setbacks::start_shelf;
pub use workload::{Workload, start_chillers};
