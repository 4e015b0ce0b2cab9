//! MQTT over WebSockets, on the port that also serves HTTP, because many firewalls allow only outgoing HTTPS.
//!
//! Azure's SDKs can connect this way. A connection's first request decides how it is served (`opening.rs`). A WebSocket
//! becomes an ordinary byte stream (`stream.rs`). Any other HTTP request is passed to the HTTP handler, with the bytes
//! that were already read (`read_ahead.rs`).
//!
//! Payloads are streamed (`frames.rs`), not collected into messages, so memory use is bounded by the MQTT packet size
//! limits.

mod frames;
mod opening;
mod read_ahead;
mod stream;

pub(crate) use opening::{SniffedConnection, open};
pub use read_ahead::ReadAhead;
