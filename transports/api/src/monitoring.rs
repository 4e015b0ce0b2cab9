//! Liveness and readiness of a node.

use serde::{Deserialize, Serialize};

/// The node's health.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Health {
    /// `alive` or `ready`.
    pub status: String,
    /// Present if two clusters claim the same node address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address_conflict: Option<AddressConflict>,
    /// A description of the stalled cells: those that this node leads, other than `first`, and whose writes are
    /// stalled. Absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stalled_cells: Option<String>,
}

/// A conflict in which two clusters claim the same node address.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AddressConflict {
    /// The member nodes whose address is used by a node of another cluster. If the list is empty, the conflict is that
    /// another cluster lists this node as a member.
    pub nodes: Vec<String>,
    /// A description of the conflict.
    pub detail: String,
    /// How to resolve the conflict.
    pub remedy: String,
}
