//! The parts of HTTP that nodes and boxes share.

pub mod client;
pub mod limits;
