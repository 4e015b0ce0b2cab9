//! The REST server's connections: its threads and listeners, and the limit on unauthenticated connections.

pub(crate) mod admitted;
pub(crate) mod forwarded;
pub(crate) mod server;
pub(crate) mod starting;
pub(crate) mod unauthenticated;
pub(crate) mod workers;
