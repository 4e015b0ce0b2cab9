//! The request that starts a change.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::ChangeMethod;

/// A change of many twins.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(bound = ""))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ChangeInput<V = Value> {
    /// A name for the change, which also makes retries safe: the same change with the same id is started only once.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$", example = "prices-1223")
    )]
    pub id: String,
    /// A query condition (see docs/queries.md). The change applies to the twins that match it when the change starts.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 8000, example = "tags.sku = '4711'"))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub r#where: Option<String>,
    /// Instead of `where`: `true` means that the twins are uploaded with `PUT /api/v1/changes/{id}/twins`, each with
    /// its own values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub list: Option<bool>,
    /// Merge patch of `desired`.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::SectionInput>))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub desired: Option<V>,
    /// Merge patch of `tags`.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::SectionInput>))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<V>,
    /// Instead of `desired` and `tags`: a method to call on each device, at most once. Not allowed with `list` or
    /// `settle`.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<ChangeMethod>))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<ChangeMethod<V>>,
    /// The earliest start time, by the node's clock. It needs a time zone, and must not be over a day ago.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_at: Option<String>,
    /// The waves, in rollout order; the last must be `{"percent": 100}`. By default all twins are changed at once.
    #[cfg_attr(feature = "openapi", schema(max_items = 16))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waves: Option<Vec<ChangeWave>>,
    /// The condition for starting the next wave, checked once all devices have responded or `settle` has elapsed.
    /// Without `next` and `halt`, 90 % are required, unless the change writes only tags.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<ChangeNext>,
    /// The condition that pauses the change, checked continuously.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub halt: Option<ChangeHalt>,
    /// Number of devices in a wave that must respond before `next` and `halt` are evaluated (all devices, in a smaller
    /// wave); 1 by default.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 10_000_000))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_least: Option<u64>,
    /// How long the devices of a wave have to respond, as an ISO 8601 duration; 30 minutes by default, 30 days at most.
    #[cfg_attr(
        feature = "openapi",
        schema(
            example = "PT30M",
            max_length = 32,
            pattern = "^([0-9]+[smhd]|P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)$"
        )
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settle: Option<String>,
    /// The soak time: how long to wait after a wave has passed before checking `next` and `halt` again. An ISO 8601
    /// duration of at most 30 days; none by default. Needs at least two waves.
    #[cfg_attr(
        feature = "openapi",
        schema(
            example = "PT10M",
            max_length = 32,
            pattern = "^([0-9]+[smhd]|P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)$"
        )
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub soak: Option<String>,
    /// Pauses before each wave after the first, until `POST /api/v1/changes/{id}/approve`. Needs at least two waves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approve: Option<bool>,
    /// Prefetches the uploaded content that `desired` references to each wave's gateways before the wave's twins are
    /// patched. The value is the longest wait for the downloads, as an ISO 8601 duration of at most 30 days.
    #[cfg_attr(
        feature = "openapi",
        schema(
            example = "PT6H",
            max_length = 32,
            pattern = "^([0-9]+[smhd]|P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)$"
        )
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefetch: Option<String>,
    /// A query condition. A patched twin counts as applied only while it matches the condition.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 8000, example = "properties.reported.version = '2.1'")
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied_if: Option<String>,
    /// A query condition. A patched twin counts as rejected while it matches the condition.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 8000, example = "properties.reported.selfTest.passed = false")
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_if: Option<String>,
}

/// A wave: whole sites that are changed together. Specify either `sites` or `percent`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ChangeWave {
    /// The ids of the wave's sites.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(min_items = 1, max_items = 1000))]
    pub sites: Option<Vec<String>>,
    /// Adds sites until this wave and the earlier ones cover this percentage of all twins.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 0.01, maximum = 100))]
    pub percent: Option<f64>,
}

/// The condition for starting the next wave.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ChangeNext {
    /// Percentage of devices that must have applied the change. Offline devices that have not responded do not count.
    /// With 0, the next wave starts even if no device responds.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 100))]
    pub applied_percent: f64,
}

/// The condition for pausing a change.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ChangeHalt {
    /// The change pauses if more than this percentage of the responding devices reject it.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 100))]
    pub rejected_percent: f64,
}

impl ChangeWave {
    pub const fn of_sites(sites: Vec<String>) -> Self {
        Self { sites: Some(sites), percent: None }
    }

    pub const fn of_percent(percent: f64) -> Self {
        Self { sites: None, percent: Some(percent) }
    }
}
