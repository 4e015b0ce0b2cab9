//! Baselines: the raw throughput of the underlying components with the same bytes. Twinmesh's figures are expressed as
//! fractions of these baselines.

mod fdatasync;
mod process;
mod quic_echo;
mod redb_appends;

pub(crate) use fdatasync::fdatasync;
pub(crate) use quic_echo::{QuicEchoServer, serve as serve_echo};
pub(crate) use redb_appends::RedbAppends;
