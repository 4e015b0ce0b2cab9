//! Signing in to the console.

use serde::{Deserialize, Serialize};

/// A one-time code for signing in to the console.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ConsoleCode {
    /// The code to append to the console's URL after `/#code=`. Valid once.
    pub code: String,
    /// Seconds until the code expires.
    pub expires_in_seconds: u64,
}
