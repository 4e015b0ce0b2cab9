//! The result of testing a configuration.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The result of a configuration test, with one entry for each item of the request, in request order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct ConfigTest {
    /// The result for each definition in the request.
    pub definitions: Vec<TestedItem>,
    /// The result for each site in the request.
    pub sites: Vec<TestedItem>,
    /// Warnings about readings that would be deleted, and about series whose steps would span midnight in a site's time
    /// zone. With `effects`, also about twins that would lose a rule or a series, rules that would evaluate no twin,
    /// and notification steps that would reach nobody.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// With `effects`: true if a value would be left without a working rule of at least its former severity, or without
    /// a series. Also true if some twins could not be checked.
    #[serde(default)]
    pub loses_coverage: bool,
    /// Like `losesCoverage`, but false if the only reason is a cell that could not be checked.
    pub loses_checked_coverage: Option<bool>,
    /// Whether stored readings of a long-term series would be deleted.
    #[serde(default)]
    pub loses_readings: bool,
    /// The names of the series that templates' watches would use. Pruning does not delete these series.
    #[serde(default)]
    pub watch_series: Vec<String>,
    /// The revision of the definitions that were tested. The plan's steps send it as the parameter `checked`.
    pub revision: Option<u64>,
    /// For each stored definition that a configuration folder wrote last, as `COLLECTION/NAME`, that folder's name.
    #[serde(default)]
    pub folders: std::collections::BTreeMap<String, String>,
}

/// The effect that storing an item would have.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct TestedItem {
    /// Why the item would be refused; null if it would be accepted.
    pub problem: Option<String>,
    /// The JSON pointer to the member with the problem.
    pub pointer: Option<String>,
    /// The stored definition, without secrets; null if the definition is new.
    pub before: Value,
    /// The definition, or a site's tags and time zone, as they would be stored.
    pub after: Value,
    /// Whether a stored URL, token or key would change.
    pub changes_secrets: bool,
    /// The secret members that the item omits. Their stored values would stay in use.
    #[serde(default)]
    pub kept_secrets: Vec<String>,
}
