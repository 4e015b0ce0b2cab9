//! Nodes, sites and tokens: few rows that every node has, and where each site lives. No twins.

pub(crate) mod aws_certificates;
pub(crate) mod aws_sessions;
mod cell_recovery;
mod cell_removal;
mod cells;
pub(crate) mod certificates;
pub(crate) mod claim_rules;
mod console_tokens;
mod directory;
mod gates;
pub(crate) mod moves;
mod nearer_moves;
mod nodes;
mod policies;
mod roster;
mod rows;
mod scopes;
mod sealed_sites;
mod site_moves;
mod site_rows;
mod site_tokens;
mod sites;
pub mod tokens;
mod tokens_read;
mod uplinks;

pub use cell_removal::CellChangeError;
pub(crate) use cells::{ClaimRow, FIRST_CELL_NAME, in_another_cell};
pub(crate) use directory::Directory;
pub(crate) use gates::{ClosedGateGuard, GateEntryGuard, SiteGates};
pub(crate) use nodes::gateway_address;
pub use nodes::{is_founder_of_others, is_of_member};
pub use roster::JoinedCluster;
pub(crate) use roster::MemberRoster;
pub(crate) use rows::{CellRow, ClusterRow, FormerDeviceKey, InvitationRow, NodeRow, SiteRow};
pub(crate) use site_moves::MoveRequestOutcome;
pub use sites::{ConflictPolicy, EnrolmentPolicy, SiteChange, SiteChangeOutcome};
