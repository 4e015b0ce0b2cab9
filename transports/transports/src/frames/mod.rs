//! Frames: the messages between gateways and nodes.
//!
//! On a stream, a frame is a 4-byte big-endian length followed by that many bytes of MessagePack: the array `[kind,
//! body]`. Bodies are arrays that only ever grow at the end ([`twin_core::wire`]). The protocol's version is in the
//! [`Hello`](session::Hello) and in the ALPN name. A frame of an unknown kind is skipped. In the table, "up" is from
//! gateway to node, and "down" from node to gateway.
//!
//! | stream | opened by | carries |
//! |---|---|---|
//! | control | gateway, first | handshake, attach, desired changes down, method calls down, requests to features |
//! | state | gateway | [`batch::StateBatch`] up, [`batch::BatchAck`] down |
//! | telemetry | gateway | [`batch::EventBatch`] up, [`batch::BatchAck`] down |
//! | alarms | gateway | [`batch::StateBatch`] of alarms up, [`batch::BatchAck`] down |
//! | readings | gateway | [`readings::Get`] up, [`readings::Views`] down |
//! | state, alarms, telemetry | | [`session::Credit`] down |
//! | relayed | gateway | no frames: the bytes of another gateway that uses this one as its proxy |
//! | datagrams | gateway | [`session::Heartbeat`], without acks |
//! | the link's own, only over a byte stream | gateway, before control | replacements for QUIC's datagrams, keep-alive and close: [`session::Heartbeat`], [`link::Ping`], [`link::Pong`] and [`session::Refused`] |
//!
//! The first frame of every stream except the link's own is [`session::Open`].

pub mod batch;
pub mod content;
pub mod device;
pub mod feature;
pub mod fleet;
pub mod health;
pub mod incoming;
pub mod link;
pub(crate) mod provenance;
pub mod readings;
mod record;
pub mod session;
pub mod survey;
pub mod uplink;
