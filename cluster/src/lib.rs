//! The cluster: what turns storage and transport into a twin service.
//!
//! One Raft group runs on all nodes. It holds the directory (nodes, sites, tokens) and the first cell (the twins). Its committer alone
//! proposes to it, under the chain rule. The leader is the active node: it hosts the grains and serves gateways; the others stand by.
//! [`Cluster`] is the handle to all of it, for REST and for gateway sessions.
//!
//! The group itself is `twin_consensus`. Each folder has one job, and uses only those above it:
//!
//! - `changes`: rows and rules of changes of many twins;
//! - `nearness`: the rule by which sites go to their nearest cell;
//! - `directory`: nodes, sites and tokens;
//! - `events`: who hears of what is committed;
//! - `grains`: active twins;
//! - `cell`: the group that stores twins, on this node;
//! - `gateways`: credentials, sessions, method calls;
//! - `routing`: which node is active;
//! - [`membership`]: how nodes come and go;
//! - `service`: what REST and sessions call.

mod cell;
mod changes;
mod directory;
mod events;
mod gateways;
mod grains;
pub mod limits;
pub mod membership;
mod nearness;
pub mod one_cell;
pub mod recovery;
mod refusals;
mod routing;
mod rows;
pub mod secrets;
mod service;
mod stats;
pub mod stored_cells;
mod stored_copy;
mod twin_hash;
pub mod zones;

use twin_core::numbers::CellId;

pub use twin_consensus::PlantedBug;

pub use cell::WillPage;
pub use changes::{
    AzureJobFields, ChangeMethod, ChangePlan, ChangeSample, ChangeTargets, ChangeTwinCounts, PauseReason, RolloutWave,
    SiteChangeShare, WaveAdvanceRule,
};
pub use directory::CellChangeError;
pub use directory::aws_certificates::ThingAccess;
pub use directory::aws_sessions::AwsSession;
pub use directory::moves::PlacedBy;
pub use directory::{
    ConflictPolicy, EnrolmentPolicy, SiteChange, SiteChangeOutcome, is_founder_of_others, is_of_member, tokens,
};
pub use events::{ReportSelection, arrival, event_ring, event_stream, followers, observers, replay, security};
pub use gateways::{
    CredentialKind, GatewayStatus, GatewaysSummary, IdempotentCallAnswer, MethodAnswer, RSSI_STEPS_DBM,
};
pub use membership::{DiskView, GroupView, NodeView};
pub use service::nearness::{AutoMovePauseGuard, CellDistance, PlacementExplanation, PlacementReason};
pub use service::{
    AddressConflict, CellView, ChangeCounts, ChangeError, ChangeList, ChangeState, ChangeView, Cluster, ClusterOptions,
    ClusterStats, DeletionHandle, DeviceCells, DeviceJobsPage, DeviceOutcome, DevicesChanged, ExportCursor, ExportPage,
    ExportQuery, GatewayView, LateTwin, ListFault, ListedTwin, MergedAnswer, MergedRow, MethodCall, MoveBreakpoint,
    MqttDevice, NewGateway, PartialAnswer, PlacementView, QueryError, QueryPage, QueryRequest, QueryRow, RoundTrip,
    SiteAlarm, SiteCounts, SitePage, SiteView, StartError, TwinPage, TwinQuery, UnmetUplinkRequirement, UplinkView,
};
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
