//! Active twins: how they are loaded, how commands reach them, and how they are evicted when memory is short.
//!
//! A command runs inline, on the submitter's thread, if its grain is idle or its twin is packed. Otherwise it is
//! queued, and an activator runs it. Slow turns move on to a lane of their site ([`slow_turns`]).

mod activation_queue;
mod activator;
mod grains;
mod loader;
mod owner;
mod slow_turns;
mod supervisor;

pub(crate) use grains::GrainTable;
pub(crate) use loader::{load, load_many};
pub(crate) use owner::GrainOwner;
