//! A node put together: storage, cells, the QUIC endpoint and the admin REST.
//!
//! [`NodeOptions`] -> [`Node::start`] -> [`Node`]. [`telemetry`] sets up logs and traces, once per process; [`token`] hands
//! over the first admin token, [`identity`] says who a data directory is, [`restore`] makes one of a backup; `rest` is the REST and
//! `metrics` what it shows under `/metrics`.

mod addresses;
mod audit;
mod bidi;
mod error;
mod features;
pub mod identity;
pub mod limits;
mod log_queue;
pub mod member;
mod metrics;
mod mqtt;
mod node;
mod options;
mod rejoin;
mod reload;
mod rest;
pub mod restore;
mod security_events;
pub mod telemetry;
pub mod token;

pub use error::NodeError;
pub use node::Node;
pub use options::{JoinOptions, NodeOptions, PeerOptions};
pub use rejoin::rejoin;
pub use reload::ReloadError;
pub use twin_automation_engine::AllowedHost;
pub use twin_cluster::membership::NodeStopReason;
pub use twin_cluster::zones::Zone;
pub use twin_storage::{DirectoryDisk, StateKey, compact};
pub use twin_transports::open_files;
pub use twin_transports::swap::CertificateFiles;

/// The OpenAPI description that `/openapi.json` serves, for tools that want it without a node.
pub fn openapi_json() -> String {
    serde_json::to_string(&rest::openapi::description::description()).unwrap_or_default()
}
