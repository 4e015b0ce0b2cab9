//! Connections of the REST: its threads and listeners, and clients that have shown no token yet.

pub(crate) mod admitted;
pub(crate) mod forwarded;
pub(crate) mod server;
pub(crate) mod starting;
pub(crate) mod unauthenticated;
pub(crate) mod workers;
