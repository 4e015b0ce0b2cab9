//! The faults, and their random schedule.

mod fault;
mod impatience;
mod machines;
mod network;
mod operator;
mod schedule;
mod sickness;

pub use fault::Fault;
pub(crate) use impatience::run_impatiently;
pub(crate) use operator::DISK_WIPED;
pub(crate) use schedule::{inject_randomly, note_event};
pub use sickness::Sickness;
