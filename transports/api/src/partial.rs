//! Responses that lack the data of unavailable cells.

use serde::{Deserialize, Serialize};

/// An unavailable cell whose data is missing from a partial response.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MissingCell {
    pub name: String,
    /// Number of sites in the cell.
    pub sites: usize,
    /// The ids of the cell's first 100 sites.
    #[serde(default, rename = "siteIds")]
    pub site_ids: Vec<String>,
}
