//! Delivers the items of sinks to other systems: webhooks, chats, Alertmanager, InfluxDB and MQTT brokers.
//!
//! A [`SinkClient`] sends one batch of [`Delivery`]s at a time, in a sink's format. Queues and retries are the caller's.
//!
//! **Invariants**
//! - A client connects only to a host and port on the node's list of [`AllowedHost`]s, and follows no redirect.
//! - No error names more of a URL than its scheme, host and port, and none contains a response body.

mod client;
mod connect;
mod endpoint;
mod error;
mod formats;
mod http;
pub mod limits;
mod mqtt;
mod signature;

pub use client::{Delivery, SinkClient};
pub use endpoint::{AllowedHost, Endpoint};
pub use error::SendError;
pub use signature::new_secret;
