//! Counts of a change's twins, before and while it runs.

use serde::{Deserialize, Serialize};

/// The progress of a prefetch in one site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = ChangePrefetched))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct SitePrefetch {
    #[cfg_attr(not(feature = "openapi"), doc = "The site's id.")]
    pub site: String,
    /// Number of connected gateways that have the complete content.
    pub complete: u32,
    /// Number of connected gateways that can fetch content.
    pub gateways: u32,
}

/// The first wave with twins that have not been changed yet.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeNextWave {
    /// The wave number, starting at 1.
    pub wave: u32,
    pub twins: u64,
    pub sites: u64,
}

/// A change's twin counts at one point in time, excluding `waiting` and `gone` twins.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeSample {
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub at: String,
    /// The wave at that time, starting at 1.
    pub wave: u32,
    /// Twins that were `applied` or `superseded`.
    pub done: u64,
    /// Twins that were `pending` or `delivered`.
    pub open: u64,
    /// Twins that were `rejected`, `failed` or `unknown`.
    pub failed: u64,
}

/// Twin counts by state. Each twin is counted in exactly one state; `away` is a subset of `pending` and `delivered`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeCounts {
    /// Twins that have not been changed yet.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub waiting: u64,
    /// Twins that were changed, but whose new values have not yet reached the device's gateway.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub pending: u64,
    /// Twins whose new values were delivered to the device's gateway.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub delivered: u64,
    /// Twins whose device has applied the change.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub applied: u64,
    /// Twins whose change was rejected by the device or refused by a filter or a document rule, twins that match
    /// `failedIf`, and twins whose device did not confirm new content in time.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub rejected: u64,
    /// Twins in which all of the change's values have since been overwritten by other writes.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub superseded: u64,
    /// Twins that were deleted, or that now belong to another site.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub gone: u64,
    /// Pending or delivered twins whose device is offline: no connected gateway serves it.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub away: u64,
    /// Method calls that could not be delivered to the device's handler. For a method call, `pending` means in
    /// progress, `applied` means a response with a 2xx status, and `rejected` a response with any other status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed: Option<u64>,
    /// Method calls with an unknown outcome: the device may have executed the method.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unknown: Option<u64>,
}

/// A change's progress in one site.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeSite {
    pub site: String,
    /// The site's wave, starting at 1.
    pub wave: u32,
    pub twins: u64,
    pub counts: ChangeCounts,
}

/// A twin whose device has not applied a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = LateTwin))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct LateDevice {
    #[cfg_attr(not(feature = "openapi"), doc = "The twin's id.")]
    pub device_id: String,
    #[cfg_attr(not(feature = "openapi"), doc = "The site's id.")]
    pub site: String,
    /// The gateway that serves the device; null if there is none, or if the change calls a method.
    pub gateway: Option<String>,
    /// `pending`, `delivered` or `rejected`; for a method call also `failed` or `unknown`.
    pub state: String,
    /// The reason for the state, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub reason: Option<String>,
}

/// The size of a wave.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeWaveSize {
    pub sites: u64,
    pub twins: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Suggestion {
    pub r#where: String,
    pub twins: u64,
}
