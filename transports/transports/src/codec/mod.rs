//! The encoding of frames on a stream: a 4-byte big-endian length, followed by that many bytes of MessagePack `[kind,
//! body]`.
//!
//! Reading is bounded at every step. The length is checked against the limit before anything is allocated, and the
//! buffer grows only with the bytes that arrive. A pass ahead of serde (`skim.rs`: no recursion, no allocation) ensures
//! that the frame is complete, is not too deep, and declares no more elements than it has bytes.

mod error;
mod frame;
pub mod pack;
mod reader;
mod skim;
mod writer;

pub use error::FrameError;
pub use frame::{Frame, UplinkFrame, decode, decode_datagram, decode_reading, decode_uplink, encode, encode_datagram};
pub use reader::FrameReader;
pub use writer::FrameWriter;
