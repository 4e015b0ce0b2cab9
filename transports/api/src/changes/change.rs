//! A change and its plan.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{ChangeCounts, ChangeNextWave, ChangeSample, ChangeSite, LateDevice, SitePrefetch};

/// All retained changes.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Changes {
    /// The changes, newest first.
    pub changes: Vec<Change>,
}

/// A change of many twins.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Change {
    pub id: String,
    #[cfg_attr(feature = "openapi", schema(value_type = ChangeState))]
    pub state: String,
    /// Why the change is paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Name of the admin token that created the change.
    pub by: String,
    /// The condition that selected the twins when the change started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub r#where: Option<String>,
    /// The id of the change that this one reverts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reverts: Option<String>,
    /// Merge patch of `desired`. Omitted when changes are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub desired: Option<Value>,
    /// Merge patch of `tags`. Omitted when changes are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub tags: Option<Value>,
    /// The method that is called on each device.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<ChangeMethod>,
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub made_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub start_at: Option<String>,
    /// When the first twins were changed; null if no twin has been changed yet.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub begun_at: Option<String>,
    /// When the change ended; null if it has not ended.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub ended_at: Option<String>,
    /// The current wave, starting at 1.
    pub wave: u32,
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub waves: Vec<ChangeWaveView>,
    /// How long the devices of a wave have to respond.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub settle: String,
    /// The soak time: how long a wave that has passed its check waits before it is checked again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub soak: Option<String>,
    /// True while the current wave waits for its soak time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub soaking: Option<bool>,
    /// True if each wave after the first needs approval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approve: Option<bool>,
    /// True while the change is paused until its next wave is approved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaiting_approval: Option<bool>,
    /// The maximum time to wait for a wave's gateways to fetch the content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefetch: Option<String>,
    /// True while the current wave waits for its gateways to fetch the content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefetching: Option<bool>,
    /// The condition under which a twin counts as applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied_if: Option<String>,
    /// The condition under which a twin counts as rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_if: Option<String>,
    /// Number of twins that had no previous value at the property where the change set content. A revert removes that
    /// property, and their devices keep their current content. In the response to a revert, this counts twins of the
    /// reverted change. Omitted if zero.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub without_previous: Option<u64>,
    /// The sites that were asked to prefetch the content. Returned only with `by=site`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefetched: Option<Vec<SitePrefetch>>,
    /// Number of twins selected so far.
    pub twins: u64,
    /// Twin counts by state. When changes are listed, only the newest 20 have counts, and only if the counts are
    /// available within two seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub counts: Option<ChangeCounts>,
    /// The twins that a paused change would change next. Omitted when changes are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_wave: Option<ChangeNextWave>,
    /// The twin counts for each site. Returned only with `by=site`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sites: Option<Vec<ChangeSite>>,
    /// The first 100 twins whose devices have not applied the change. Omitted when changes are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub late: Option<Vec<LateDevice>>,
    /// Up to 120 earlier samples of the twin counts, oldest first, each different from the previous sample. They are
    /// kept in the active node's memory, and reset when another node becomes active. Omitted when changes are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeline: Option<Vec<ChangeSample>>,
}

/// State of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum ChangeState {
    /// The change is waiting for its twin list to be uploaded.
    Listing,
    /// The change starts at a later time.
    Scheduled,
    /// The twins are being selected.
    Preparing,
    /// Twins are being changed, or the change is waiting for devices to respond.
    Running,
    /// The change is paused; `why` gives the reason.
    Paused,
    /// All twins were changed, and their devices have had time to respond.
    Completed,
    /// The change was cancelled before it completed.
    Cancelled,
    /// A state that this version does not know.
    // `skip_serializing` keeps the variant out of the schema.
    #[serde(other, skip_serializing)]
    Other,
}

/// A wave: whole sites that are changed together.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeWaveView {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sites: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percent: Option<f64>,
}

/// A method to call on each device, at most once.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(bound = ""))]
#[serde(rename_all = "camelCase")]
pub struct ChangeMethod<V = Value> {
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 128, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$", example = "reboot")
    )]
    pub name: String,
    /// Payload for the device's handler. Omitted when changes are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Value>))]
    pub payload: Option<V>,
    /// Timeout for each device's response, in seconds: up to 300, and 30 by default.
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub timeout_seconds: Option<f64>,
}
