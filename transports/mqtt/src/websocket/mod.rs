//! MQTT in WebSockets, at the port that serves HTTP as well: many firewalls let nothing else out.
//!
//! Azure's SDKs come so. The first request of a connection says what it is (`opening.rs`): a WebSocket, which becomes a byte stream like any
//! other (`stream.rs`), or HTTP, which is handed on with what was read of it (`read_ahead.rs`).
//!
//! Payloads are streamed (`frames.rs`), not collected into messages, so the limits of MQTT packets bound all memory.

mod frames;
mod opening;
mod read_ahead;
mod stream;

pub(crate) use opening::{SniffedConnection, open};
pub use read_ahead::ReadAhead;
