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

/// The request that exchanges a one-time code for a token.
#[derive(Debug, Serialize, Deserialize)]
pub struct CodeExchange {
    pub code: Option<String>,
}

/// The request for a sign-in link by e-mail.
#[derive(Debug, Serialize, Deserialize)]
pub struct LinkRequest {
    #[serde(default)]
    pub address: String,
    /// The console's screen that the link opens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub back: Option<String>,
}
