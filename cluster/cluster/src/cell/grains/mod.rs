//! Active twins: how they are loaded, how commands reach them, and which go when there is no room.
//!
//! A command is carried out in place where its grain is free or its twin is packed.
//! Otherwise it waits, and one of the activators carries it out.

mod activation_queue;
mod activator;
mod grains;
mod loader;
mod owner;
mod supervisor;

pub(crate) use grains::{BatchContext, GrainTable, sampled_span};
pub(crate) use loader::{load, load_many};
pub(crate) use owner::GrainOwner;
