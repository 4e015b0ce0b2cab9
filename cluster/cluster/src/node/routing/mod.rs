//! Routing: the active node and the route to it, the staleness of the local replica, and this node's drain state.

mod copy;
mod drain;
mod elections;
pub mod role;
mod route;

pub(crate) use role::NodeRole;
pub(crate) use route::LeaderRoute;
