//! Admin tokens.

use serde::{Deserialize, Serialize};

/// The permissions of a token. Each scope but `edit` includes those before it.
#[cfg(feature = "openapi")]
#[derive(utoipa::ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// Read twins and sites.
    Read,
    /// Also update twins and call device methods.
    Steer,
    /// Also manage sites, gateways and tokens, and read nodes and the audit log.
    Operate,
    /// For a handheld: edit twins on the boxes of the token's `site`. Nodes refuse such a token.
    Edit,
}

/// A token's metadata, without its secret.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Token {
    pub name: String,
    #[cfg_attr(feature = "openapi", schema(value_type = Scope))]
    pub scope: String,
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub created_at: Option<String>,
    /// When the token expires; null if it never does.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub expires_at: Option<String>,
    /// Whether the token has expired.
    pub expired: bool,
    /// Only for an Azure policy: the site in which it registers devices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub azure_site: Option<String>,
    /// Only for a console token: the admin token that it was derived from, and that it is revoked with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub console_of: Option<String>,
    /// The only site that the token can access; absent if it can access all sites.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
}

/// A new token.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct NewToken {
    #[serde(flatten)]
    pub about: Token,
    /// The token's secret. It is shown only once and is not stored.
    pub token: String,
}

/// All tokens.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Tokens {
    /// The tokens, ordered by name.
    pub tokens: Vec<Token>,
}
