//! The cell of a site, and why it was chosen.

use serde::{Deserialize, Serialize};

/// A site's placement: its cell, the node that serves it, and any move in progress.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Place {
    /// The name of the site's cell.
    pub cell: String,
    /// The cell's current leader; null if there is none.
    pub node: Option<String>,
    /// When the site moved to the cell; null if it was created there.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub since: Option<String>,
    /// The cell that the site is moving to; null if it is not moving. During a move, its gateways buffer reports, and
    /// requests for the site are refused with a `Retry-After`.
    pub moving: Option<String>,
    /// Why the site was moved. If its latest move was cancelled, `stayed: ` followed by the reason for the
    /// cancellation.
    pub reason: Option<String>,
    /// How the cell was chosen. `default`: no choice has been made yet; `nearest`: by automatic placement; `pinned`: by
    /// an operator, so the site is not moved automatically.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(example = "nearest", required))]
    pub why: String,
}

/// An explanation of a site's placement.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct PlaceExplanation {
    /// The site's placement; null if the cluster has only one cell.
    pub place: Option<Place>,
    /// The placement rule that currently applies: `one-cell`, `pinned`, `unmeasured`, `nearest`, `waiting`, `held` or
    /// `moving`. More values may be added.
    #[cfg_attr(feature = "openapi", schema(example = "nearest"))]
    pub rule: String,
    /// A human-readable explanation of the decision.
    pub detail: String,
    /// The gateway that measured the round-trip times. Null if no gateway has measured them; only the round-trip time
    /// to the current leader is then known.
    pub measured_by: Option<String>,
    /// When the round-trip times were measured.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub measured_at: Option<String>,
    /// The round-trip times from the site to each cell.
    pub cells: Vec<CellDistance>,
}

/// Round-trip times between a site and a cell, in milliseconds; null if not measured.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct CellDistance {
    /// Name of the cell.
    pub name: String,
    /// The cell's leader at the time of the measurement.
    pub leader: Option<String>,
    /// Round-trip time from the site to the leader.
    pub to_leader_ms: Option<f64>,
    /// Round-trip time from the leader to the nearest other voter.
    pub to_voter_ms: Option<f64>,
    /// The sum of the two round-trip times: the network latency of an acknowledgement.
    pub total_ms: Option<f64>,
}
