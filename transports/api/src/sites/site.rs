//! A site, its settings and its problems.

use serde::{Deserialize, Serialize};

use super::{Gateway, Place};
use crate::MissingCell;

/// All sites, or a page of them.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Sites {
    pub sites: Vec<Site>,
    /// Cursor for the next page; null on the last page.
    pub next: Option<String>,
    /// With `partial`: the unavailable cells whose data is missing from the result. Absent if there are none.
    #[serde(default, rename = "missingCells", skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<MissingCell>,
}

/// A site's calendar: whether the site is planned, closed or archived. Dates are in the site's time zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct SiteCalendar {
    /// The site's opening day, such as `2027-03-01`. Until that day, the site's alarms notify nobody.
    pub opens: Option<String>,
    /// The first and the last day of a closure, such as `2027-08-02..2027-08-15`.
    pub closed: Option<String>,
    /// The devices whose alarms notify nobody during the closure: a condition, or `all`.
    pub off: Option<String>,
    /// Whether the site is archived. An archived site is hidden from the overview while it has no problem. Archiving
    /// silences no alarms.
    #[serde(default)]
    pub archived: bool,
    /// Whether `twinctl config apply` made the calendar's latest edit. If so, that command also clears settings that
    /// are later removed from the configuration folder.
    #[serde(default)]
    pub from_folder: bool,
}

/// A site.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Site {
    pub id: String,
    /// Display name; if null, the site's id is shown.
    pub title: Option<String>,
    /// The tags, which conditions read as `site.tags.NAME`. Absent if there are none.
    #[serde(default, skip_serializing_if = "serde_json::Map::is_empty")]
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub tags: serde_json::Map<String, serde_json::Value>,
    /// The IANA time zone. Absent if none is set, in which case the site uses UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The site's calendar; absent if none of its settings is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub calendar: Option<SiteCalendar>,
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = Enrolment, required))]
    pub enrolment: String,
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = CredentialConflict, required))]
    pub credential_conflict: String,
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = SystemAlarms, required))]
    pub system_alarms: String,
    /// The Raft group that stores the site's twins.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub cell: u32,
    /// The site's placement; present only if there are several cells.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub place: Option<Place>,
    /// A counter that increases each time the site moves to another cell.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub epoch: u64,
    /// Whether the site is being deleted, together with its twins and gateways. Such a site accepts no new twins or
    /// gateways.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub deleting: bool,
    /// How the site's gateways reach the nodes.
    #[cfg_attr(feature = "openapi", schema(value_type = Uplink))]
    pub uplink: Option<Uplink>,
    /// The site's gateways, ordered by name.
    pub gateways: Vec<Gateway>,
}

/// The rule for which devices may have a twin in a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Enrolment {
    /// Only devices that were registered by PUT, or that a template admits.
    Registered,
    /// Any device, which is registered when it first attaches.
    Open,
    /// Devices that were registered by PUT, and devices on the site's list, which are registered when they first
    /// attach.
    List,
}

/// The policy for two gateways that connect with the same credentials but different outboxes. Conflicts are reported to
/// both gateways and in the audit log. A gateway that reconnects with its own outbox always replaces its older session
/// immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum CredentialConflict {
    /// The newer connection is accepted, and the older session is closed.
    Replace,
    /// The newer connection is refused while the older session is open.
    DenyNew,
}

/// Whether offline gateways and devices, and faults of boxes, open alarms without any rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum SystemAlarms {
    On,
    Off,
}

/// How the gateways of a site reach the nodes.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Uplink {
    #[cfg_attr(feature = "openapi", schema(value_type = UplinkMode))]
    pub mode: String,
    /// The preferred gateway for holding the shared uplink; null for no preference.
    pub proxy: Option<String>,
    /// The gateway that was last elected to hold the shared uplink; null if there is none, or if the mode is `each`.
    /// The uplink is shared only while `connections` is 1.
    pub holder: Option<String>,
    /// Increases each time the shared uplink moves to another gateway.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub epoch: u64,
    /// When the shared uplink last moved to another gateway.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub since: Option<String>,
    /// Why the shared uplink last moved: `free`, `pinned`, `holder-silent`, `reached-by-more`, `holder-left`,
    /// `holder-removed` or `mode-changed`. More values may be added.
    pub why: Option<String>,
    /// Number of direct connections from the site's gateways to the node; null in a response from a standby
    /// (`consistency=stale`).
    #[cfg_attr(feature = "openapi", schema(required))]
    pub connections: Option<usize>,
    /// Why the gateway in `proxy` does not hold the uplink. `session`: it has no session. `lan-address`: it lacks LAN
    /// settings or an address that it can listen on. `reached-by-fewer`: fewer neighbours reach it than reach the
    /// holder. Null if no reason is known.
    #[cfg_attr(feature = "openapi", schema(example = "lan-address"))]
    pub proxy_lacks: Option<String>,
}

/// `each`: every gateway has its own connection. `one`: one of the gateways with LAN settings holds a shared uplink,
/// and the others connect through it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum UplinkMode {
    Each,
    One,
}

/// A problem of a site.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct SiteProblem {
    /// The kind of problem: `offline`, `alarms`, `unwatched`, `devices-offline`, `sensor-faults`, `box-faults`,
    /// `damaged-twins`, `rejected`, `late`, `partly-offline`, `held`, `refused-devices`, `renamed-devices`, `backlog`
    /// or `uplink-not-shared`. Later releases may add kinds. A site needs no attention if its first problem has the
    /// kind `planned`, `closed` or `archived`.
    pub kind: String,
    /// Number of affected gateways, devices, alarms or messages.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub count: u64,
    /// When the problem began; null if that is unknown.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub since: Option<String>,
    /// The id of one of the affected devices, if any.
    pub device_id: Option<String>,
    /// For the kind `alarms`: the highest severity among the alarms.
    pub severity: Option<String>,
    /// A human-readable description of the problem and its cause.
    pub message: String,
    /// How to resolve the problem.
    pub remedy: String,
}
