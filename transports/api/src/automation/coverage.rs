//! Coverage: whether it is enabled, and which twins are watched.

use serde::{Deserialize, Serialize};

/// The cluster's coverage settings. Coverage enables the expiry of values, and alarms for lapses, late readings and
/// directly connected devices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct Coverage {
    /// Always true: values expire, and lapses raise alarms.
    pub enabled: bool,
    /// Always true: a configuration change that causes a loss of coverage must be confirmed.
    pub explicit: bool,
    /// Always true: templates may define watches, and lapses of binding limits open alarms.
    pub limits: bool,
}

/// A twin paired with an alarm rule or series that applies to it, or with a binding limit that has its own lapse.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct CoveragePair {
    /// The twin's site.
    pub site: String,
    /// The twin's id.
    pub device_id: String,
    /// The kind of definition that the twin is paired with: `rule`, `series` or `limit`.
    pub kind: String,
    /// The name of the rule or series, or of the limit's template.
    pub name: String,
    /// The severity of a rule's alarm.
    pub severity: Option<String>,
    /// The cause of the lapse; null if the pair is watched. One of `pending`, `offline`, `unserved`, `silent`,
    /// `unknown`, `unreadable`, `untagged`, `unrouted`, `unguarded`, `outside` or `unrecorded`. Later releases may add
    /// causes.
    pub cause: Option<String>,
    /// A human-readable explanation of the lapse.
    pub reason: Option<String>,
}

/// A page of a site's coverage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct CoveragePairs {
    /// The pairs, ordered by twin.
    pub items: Vec<CoveragePair>,
    /// The cursor for the next page; null on the last page.
    pub next: Option<String>,
}
