//! Routing: the active node and the way to it, the age of this node's own copy, and whether this node leaves the lead to others.

mod copy;
mod drain;
mod elections;
pub mod role;
mod route;

pub(crate) use role::NodeRole;
pub(crate) use route::LeaderRoute;
