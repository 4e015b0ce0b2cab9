//! The cluster layer, which builds the twin service from storage and transports.
//!
//! Each cell is a Raft group (`twin_consensus`) whose leader hosts the grains of its twins and serves their gateways. The first cell runs on
//! all nodes, and also holds the registry. Three handles define what a caller can access:
//!
//! - [`NodeHandle`]: this node, with its storage, its links to other nodes and its replicas;
//! - [`CellHandle`]: this node's replica of one cell, with its twins, [`Sites`], [`GatewayBackend`] and [`MqttDevices`];
//! - [`RegistryHandle`]: nodes, cells, tokens, and the cell of each site.
//!
//! Capabilities in other crates, such as changes and queries, use the interface in [`feature`].
//!
//! ARCHITECTURE.md has the map of this crate's folders.

mod auto_placement;
mod cell;
mod cell_recovery;
mod directory;
mod events;
pub mod feature;
mod fleet;
mod gateways;
mod grains;
pub mod limits;
pub mod membership;
mod moves;
mod mqtt_devices;
mod nearness;
mod node;
pub mod one_cell;
pub mod recovery;
mod refusals;
mod registry;
mod replica;
mod routing;
pub mod rows;
pub mod secrets;
mod sessions;
mod sites;
mod stats;
pub mod stored_cells;
mod stored_copy;
mod twin_hash;
pub mod zones;

use twin_core::numbers::CellId;

pub use twin_consensus::PlantedBug;

pub use auto_placement::{AutoMovePauseGuard, AutoPlacement, CellDistance, PlacementExplanation, PlacementReason};
pub use cell::WillPage;
pub use directory::aws_certificates::ThingAccess;
pub use directory::aws_sessions::AwsSession;
pub use directory::moves::PlacedBy;
pub use directory::{CellChangeError, FIRST_CELL_NAME};
pub use directory::{
    ConflictPolicy, EnrolmentPolicy, SiteChange, SiteChangeOutcome, is_founder_of_others, is_of_member, tokens,
};
pub use events::{ReportSelection, arrival, event_ring, event_stream, followers, observers, replay, security};
pub use fleet::{Acceptance, Fleet, FleetRequest, FleetResponse, FleetState, NewInvitation, WaitReason, WaitingBox};
pub use gateways::{
    CredentialKind, GatewayStatus, GatewaysSummary, IdempotentCallAnswer, MethodAnswer, RSSI_STEPS_DBM,
};
pub use membership::{DiskView, GroupView, NodeView};
pub use moves::MoveBreakpoint;
pub use mqtt_devices::{DeviceCells, MqttDevice, MqttDevices};
pub use node::{AddressConflict, ClusterOptions, NodeHandle, RoundTrip, StartError};
pub use registry::{CellView, FeatureError, RegistryHandle};
pub use replica::{
    CellHandle, ClusterStats, FaultCount, MethodCall, SiteAlarm, SiteCounts, TransferHold, TransferPermit, TwinPage,
    TwinQuery,
};
pub use sessions::{GatewayBackend, UnmetUplinkRequirement, UplinkView};
pub use sites::{DeletionHandle, DevicesChanged, GatewayView, NewGateway, PlacementView, SitePage, SiteView, Sites};
pub use twin_hash::twin_hash;

/// Types for the traffic between nodes.
pub mod peers {
    pub use twin_consensus::peers::{
        ByteStream, DeviceConnectionInfo, ForwardedStream, OnForwarded, OnForwardedDevice,
    };

    pub use crate::membership::PeersOptions;
}

/// The group that held the directory up to state format 3.
pub const OLD_DIRECTORY: CellId = CellId::new(0);
/// The cell that a new cluster begins with; it also holds the directory and the home slots.
pub const FIRST_CELL: CellId = CellId::new(1);
