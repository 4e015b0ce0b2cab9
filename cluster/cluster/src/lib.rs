//! The cluster layer, which builds the twin service from storage and transports.
//!
//! Each cell is a Raft group (`twin_consensus`) whose leader hosts the grains of its twins and serves their gateways.
//! The first cell runs on all nodes, and also holds the registry. Three handles define what a caller can access:
//!
//! - [`NodeHandle`]: this node, with its storage, its links to other nodes and its replicas;
//! - [`CellHandle`]: this node's replica of one cell, with its twins, [`Sites`], [`GatewayBackend`] and
//!   [`MqttDevices`];
//! - [`RegistryHandle`]: nodes, cells, tokens, and the cell of each site.
//!
//! Capabilities in other crates, such as changes and queries, use the interface in [`feature`].
//!
//! ARCHITECTURE.md has the map of this crate's folders.

mod blocking;
mod cell;
pub mod feature;
pub mod limits;
mod node;
mod refusals;
mod registry;
pub mod rows;
mod thread_safe;

use twin_core::numbers::CellId;

pub use twin_consensus::{PlantedBug, refuse_next_entry};

pub use blocking::run_blocking;
pub use cell::events::{ReportSelection, arrival, event_ring, event_stream, followers, observers, replay, security};
pub use cell::gateways::{
    CredentialKind, GatewayStatus, GatewaysSummary, IdempotentCallAnswer, MethodAnswer, RSSI_STEPS_DBM,
};
pub use cell::mqtt_devices::{DeviceCells, GroupCounts, GroupCredentials, GroupMembership, MqttDevice, MqttDevices};
pub use cell::session_backend::{GatewayBackend, UnmetUplinkRequirement, UplinkView};
pub use cell::sites::{
    DeletionHandle, DevicesChanged, GatewayView, NewGateway, PlacementView, SitePage, SiteView, Sites,
};
pub use cell::store::WillPage;
pub use cell::twin_hash::twin_hash;
pub use cell::{
    CellHandle, ClusterStats, FaultCount, MethodCall, SiteAlarm, SiteCounts, TransferHold, TransferPermit, TwinPage,
    TwinQuery,
};
pub use node::bridge::announced_features;
pub use node::membership::{DiskView, GroupView, NodeView};
pub use node::stored::{one_cell, recovery, secrets, stored_cells};
pub use node::{AddressConflict, ClusterOptions, NodeHandle, RoundTrip, StartError};
pub use node::{membership, zones};
pub use registry::auto_placement::{AutoPlacement, CellDistance, PlacementExplanation, PlacementReason};
pub use registry::cell_recovery::ReplicaStanding;
pub use registry::controller::BalanceStatus;
pub use registry::directory::aws_certificates::ThingAccess;
pub use registry::directory::aws_sessions::AwsSession;
pub use registry::directory::backups::{BackupHistory, Restore};
pub use registry::directory::moves::PlacedBy;
pub use registry::directory::{CellChangeError, FIRST_CELL_NAME};
pub use registry::directory::{
    ConflictPolicy, EnrolmentPolicy, SiteChange, SiteChangeOutcome, is_founder_of_others, is_storage_of_non_founder,
    tokens,
};
pub use registry::fleet::{
    Acceptance, Fleet, FleetRequest, FleetResponse, FleetState, NewInvitation, WaitReason, WaitingBox,
};
pub use registry::moves::{MoveBreakpoint, SiteHold};
pub use registry::{CellView, Departure, RegistryHandle};

/// Types for communication between nodes.
pub mod peers {
    pub use twin_consensus::peers::{
        ByteStream, DeviceConnectionInfo, ForwardedStream, OnForwarded, OnForwardedDevice,
    };

    pub use crate::node::membership::PeersOptions;
}

/// The id of the Raft group that held the directory of sites and nodes, up to state format 3.
pub const OLD_DIRECTORY: CellId = CellId::new(0);
/// The cell that every cluster starts with. It also holds the registry.
pub const FIRST_CELL: CellId = CellId::new(1);

pub use cell::session_backend::{AdmissionTerms, UnknownDevice};
pub use node::profiles::MQTT_ABILITY;
