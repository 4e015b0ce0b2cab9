//! The cell on this node: the group that stores the twins of some sites, what it admits, and the floors under their versions.

mod admission;
mod cell;
mod committed_read;
mod histories;
mod kept_events;
mod leadership;
mod merged_events;
mod slots;
mod transactions;
mod wills;

pub(crate) use admission::AdmissionControl;
pub(crate) use cell::Cell;
pub(crate) use slots::HomeSlotRow;
#[cfg(test)]
pub(crate) use slots::VersionFloors;
pub use wills::WillPage;
pub(crate) use wills::left_by_other_cell;
