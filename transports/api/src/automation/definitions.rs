//! The state of definitions in each cell, and sinks.

use serde::{Deserialize, Serialize};

/// The state of a definition in one cell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct DefinitionInCell {
    /// The latest revision of the definitions that the cell has loaded.
    pub revision: u64,
    /// Number of sites whose twins still have to be re-evaluated after a rule or a series was edited.
    pub sites_to_sweep: u64,
    #[cfg_attr(not(feature = "openapi"), doc = "A sink's queue.")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub queue: Option<SinkQueue>,
    #[cfg_attr(not(feature = "openapi"), doc = "A policy's undelivered steps, if it has any.")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub undelivered: Option<UndeliveredSteps>,
    /// For a template with a watch, the number of twins that its watches covered in the latest audit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub watched_twins: Option<u64>,
}

/// A notification policy's undelivered steps in one cell. A step counts if neither its message nor the fallback's was
/// accepted by a receiver, and its alarm is open, not muted and not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct UndeliveredSteps {
    /// Number of undelivered steps.
    pub steps: u64,
    /// A description of the step that has been undelivered for the longest time.
    pub oldest: String,
    /// How long the oldest step has been undelivered, in seconds.
    pub oldest_seconds: u64,
}

/// A sink's queue in one cell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct SinkQueue {
    /// Number of items queued for delivery.
    pub items: u64,
    /// Size of the queued items in bytes.
    pub bytes: u64,
    /// Number of dropped items that the receiver has not yet been notified of (by an item of type `gap`).
    pub dropped: u64,
    /// The latest error; null unless deliveries are failing.
    pub error: Option<String>,
    /// When deliveries started failing.
    pub failing_since: Option<String>,
    /// Details of the dropped items; null unless an item was dropped within the last 24 hours.
    pub drops: Option<SinkDrops>,
}

/// The items that a sink has dropped in one cell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct SinkDrops {
    /// Number of items that the cell's sites have dropped since the sink was created.
    pub total: u64,
    /// When the latest item was dropped.
    pub last_at: String,
    /// Why the latest item was dropped; null if the cell's leader has changed since.
    pub reason: Option<String>,
}

/// The outcome of sending a test message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct SinkTest {
    /// Whether the receiver accepted the test message.
    pub delivered: bool,
    /// The receiver's HTTP status; null without a response, and for MQTT.
    pub status: Option<u16>,
    /// Why the test message was not delivered.
    pub error: Option<String>,
}

/// The hosts that a node allows sinks to connect to, as set by `--sink-hosts`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SinkHosts {
    /// The allowed hosts, each as `HOST` or `HOST:PORT`, sorted.
    pub hosts: Vec<String>,
}
