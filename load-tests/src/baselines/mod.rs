//! Baselines: the latency of the disk and of QUIC alone, which bound the latency of a durable write.

mod fdatasync;
mod quic_echo;

pub(crate) use fdatasync::fdatasync;
pub(crate) use quic_echo::{round_trips, serve as serve_echo};
