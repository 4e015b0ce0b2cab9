//! This node: its start and stop, its replicas of cells, and its requests to other nodes. [`NodeHandle`] is the handle to it.

mod address_conflict;
mod cell_reconciler;
mod cell_removal;
mod cell_silence;
mod cell_voters;
mod handle;
mod membership;
mod old_directory;
mod options;
mod peer_requests;
mod relay;
mod round_trips;
mod start;
mod stop;
mod zones;

pub use address_conflict::AddressConflict;
pub use handle::NodeHandle;
pub(crate) use handle::SharedNodeState;
pub use options::{ClusterOptions, StartError};
pub(crate) use peer_requests::{ClaimResults, MemberRequest, encode_response};
pub use round_trips::RoundTrip;
pub(crate) use start::{leading_bytes, once_there_is_room, random_bytes};
