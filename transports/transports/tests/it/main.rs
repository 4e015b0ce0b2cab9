//! Integration tests of the transport against a real endpoint on loopback, with a mock backend that records the calls
//! that it receives.

#![allow(clippy::disallowed_methods, reason = "tests may use the clock")]
#![allow(clippy::cast_possible_wrap, reason = "small numbers")]

mod backend;
mod batcher;
mod batches;
mod by_certificate;
mod byte_streams;
mod codec;
mod connector;
mod control;
mod corpus;
mod credit;
mod desired;
mod desired_many;
mod gateway;
mod gateway_memory;
mod handshake;
mod hostile;
mod http_proxy;
mod interning;
mod key_exchange;
mod node_cost;
mod packets;
mod provenance;
mod readings;
mod restart;
mod server;
mod silence;
mod standby;
mod uplink;
mod wire_size;
