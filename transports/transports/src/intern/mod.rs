//! Interning of twin ids and property paths as small integers.
//!
//! A site's few thousand ids and few dozen paths recur constantly. After its first use, each costs one to three bytes.
//! Each stream has its own tables, which start empty, so a reconnect needs no agreement on what the peer still knows.
//!
//! [`BatchEncoder`] is the sending side: it builds batches from encoded bodies, within all limits of the receiving
//! side. [`InternReceiver`] is the receiving side: it checks additions against the limits, and resolves the indexes in
//! messages.

mod receiver;
mod size;
mod splicer;

pub use receiver::{InternError, InternReceiver, ReceivedBody, ReceivedState};
pub use size::path_weight_bytes;
pub use splicer::{BatchEncoder, BatchMessageStamp, EncodedBatch, PushError};
