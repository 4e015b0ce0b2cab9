//! MQTT in WebSockets, at the port that serves HTTP as well: many firewalls let nothing else out.
//!
//! Azure's SDKs come so. The first request of a connection says what it is (`opening.rs`): a WebSocket, which becomes a byte stream like any
//! other (`stream.rs`), or HTTP, which is handed on with what was read of it (`read_ahead.rs`).
//!
//! Frames are read as they come (`frames.rs`), not message by message as WebSocket libraries have it: MQTT takes the payloads for one stream, so
//! nothing is kept that the bounds of MQTT's packets do not know of.

mod frames;
mod opening;
mod read_ahead;
mod stream;

pub(crate) use opening::{SniffedConnection, open};
pub use read_ahead::ReadAhead;
