//! The request that creates or changes a site.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{CredentialConflict, Enrolment, SystemAlarms, UplinkMode};
use crate::Patch;

/// The request body for creating or changing a site.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct SitePut {
    /// Display name; unchanged if absent. If null or empty, the site's id is shown.
    #[serde(default, skip_serializing_if = "Patch::is_keep")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, max_length = 100, example = "Kassel Harbour"))]
    pub title: Patch<String>,
    /// Replaces all of the site's tags; unchanged if absent. The values may be strings, numbers or booleans.
    #[serde(default, skip_serializing_if = "Patch::is_keep")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>, example = json!({"region": "north"})))]
    pub tags: Patch<Value>,
    /// An IANA time zone; unchanged if absent. If null, the site has none, and uses UTC.
    #[serde(default, skip_serializing_if = "Patch::is_keep")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, example = "Europe/Berlin"))]
    pub time_zone: Patch<Value>,
    /// The site's opening date and closures. Omitted members stay unchanged, and null removes a member. A closure
    /// (`closed`) suppresses notifications only if `off` is set.
    #[serde(default, skip_serializing_if = "Patch::is_keep")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<super::SiteCalendar>, nullable = false))]
    pub calendar: Patch<Value>,
    /// Which devices may have a twin in the site. Unchanged if absent; `registered` for a new site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enrolment: Option<Enrolment>,
    /// What happens if two gateways connect with the same credentials. Unchanged if absent; `replace` for a new site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credential_conflict: Option<CredentialConflict>,
    /// Whether the site's system alarms are enabled. Unchanged if absent; `on` for a new site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub system_alarms: Option<SystemAlarms>,
    /// How the site's gateways reach the nodes; unchanged if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uplink: Option<UplinkPut>,
    /// The requested placement of the site. If the site is currently in another cell, it starts moving. By default, a
    /// new site goes to the cell that has the fewest sites; the cell `first` is chosen only if it is the only cell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub place: Option<PlacePut>,
}

/// The requested placement of a site.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PlacePut {
    /// The name of the target cell. Naming the site's current cell cancels a move, if that is still possible.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cell: Option<String>,
    /// A human-readable reason for the placement.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(max_length = 256))]
    pub reason: Option<String>,
    /// Enables automatic placement in the nearest cell, starting from `cell` or the current cell. Otherwise the site is
    /// pinned to `cell`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto: Option<bool>,
}

/// How the gateways of a site reach the nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct UplinkPut {
    /// Whether the gateways connect separately or share one uplink. Unchanged if absent; `each` for a new site.
    #[serde(default, skip_serializing_if = "Patch::is_keep")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<UplinkMode>))]
    pub mode: Patch<UplinkMode>,
    /// The preferred gateway for holding the shared uplink; null for no preference.
    #[serde(default, skip_serializing_if = "Patch::is_keep")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$"))]
    pub proxy: Patch<String>,
}
