//! The local node: its startup and shutdown, its replicas of cells, and its requests to other nodes. All are accessed
//! through [`NodeHandle`].
//!
//! - [`membership`]: joining, voting, leaving, and handing over leadership;
//! - [`routing`]: finding the active node, recent elections, and the staleness of the local replica;
//! - [`stored`]: restoring and recovering from the files of a stopped node or a backup.

mod address_conflict;
pub(crate) mod bridge;
mod cell_departure;
mod cell_reconciler;
mod cell_removal;
mod cell_silence;
mod cluster_version;
mod handle;
mod member;
pub mod membership;
mod migration;
mod options;
mod peer_requests;
pub(crate) mod profiles;
mod relay;
mod round_trips;
pub(crate) mod routing;
mod start;
mod stop;
pub(crate) mod stored;
pub(crate) mod voter_rule;
mod zone_announcement;
pub mod zones;

pub use address_conflict::AddressConflict;
pub use handle::NodeHandle;
pub(crate) use handle::SharedNodeState;
pub use options::{ClusterOptions, StartError};
pub(crate) use peer_requests::{ClaimResults, encode_response, member_request};
pub use round_trips::RoundTrip;
pub(crate) use start::{leading_bytes, random_bytes, retry_while_disk_is_full};
