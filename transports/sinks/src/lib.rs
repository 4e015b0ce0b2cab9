//! Delivers sink items to external systems: webhooks, chat services, Alertmanager, InfluxDB and MQTT brokers.
//!
//! A [`SinkClient`] sends one batch of [`Delivery`]s at a time, in the sink's format. The caller handles queueing and
//! retries.
//!
//! **Invariants**
//! - A client connects only to a host and port on the node's list of [`AllowedHost`]s, and follows no redirect.
//! - An error shows only the scheme, host and port of a URL, and never contains a response body.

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
