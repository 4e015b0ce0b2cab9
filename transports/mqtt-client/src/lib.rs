//! The MQTT client of sinks and of the agent. It publishes at QoS 1 by MQTT 3.1.1 or 5, and subscribes by 3.1.1.
//!
//! A [`Client`] uses a stream that the caller has opened. It has no task, never reconnects, and acknowledges nothing by itself.

mod client;
mod error;
mod limits;
mod packets;
#[cfg(test)]
mod tests;
mod wire;

pub use client::Client;
pub use error::Error;
pub use packets::{Login, Message, Version};
pub use wire::Transport;
