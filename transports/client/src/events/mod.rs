//! Server-sent events: [`EventConnection`] reads one connection, and [`Events`] reconnects to form a continuous stream.

mod connection;
mod event;
mod parser;
mod stream;

pub use connection::{Disconnected, EventConnection};
pub use event::{Event, EventFilter, Gap, Notice};
pub use stream::Events;
