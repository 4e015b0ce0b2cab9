//! UDP, TCP, Unix sockets, epoll and eventfd, in memory. Nothing here blocks: a call that cannot proceed returns
//! `EAGAIN`.
//!
//! There is no IPv6 and no ICMP.

mod address;
mod connection;
mod datagram;
mod link;
mod network;
mod readiness;
mod socket;
mod stream;

pub(crate) use address::Address;
pub use link::Link;
pub(crate) use network::Network;
pub(crate) use socket::{Kind, SocketId};

/// The result of a system call. The error is an `errno` value.
pub(crate) type Checked<T> = Result<T, libc::c_int>;
