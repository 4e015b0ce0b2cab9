//! Admin tokens.

use serde::{Deserialize, Serialize};

/// The permissions of a token. `steer` includes `read`, and `operate` includes `steer`. `edit` and `report` include no
/// other scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// Read twins and sites.
    Read,
    /// Also update twins and call device methods.
    Steer,
    /// Also manage sites, gateways and tokens, and read nodes and the audit log.
    Operate,
    /// For a handheld terminal: edit twins on the boxes of the token's `site`. Nodes refuse such a token.
    Edit,
    /// Only post device messages to a template's `messages` endpoint.
    Report,
}

/// A token's metadata, without its secret.
#[derive(Debug, Default, Serialize, Deserialize)]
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
    /// The site in which an Azure access policy registers devices; absent for other tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub azure_site: Option<String>,
    /// The admin token from which a console token was derived; absent for other tokens. Revoking that admin token also
    /// revokes this token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub console_of: Option<String>,
    /// The only site that the token can access; absent if it can access a group of sites, or all sites.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// The condition that selects the token's group of sites; absent if the token is not restricted to a group of
    /// sites.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sites: Option<String>,
    /// The sites that currently belong to the token's group of sites. Returned only for the caller's own token and for
    /// a newly created token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_sites: Option<Vec<String>>,
    /// The sites in which a person has the scope `steer`. Absent if these are the same sites that the person can read,
    /// or if the person cannot steer in any site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub steer_sites: Option<Vec<String>>,
    /// Present and true if the token is a person's session; `name` is then the person's name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub person: bool,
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

/// The ways in which people can sign in.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SignInOptions {
    /// The URL at which sign-in with the identity provider begins, if a provider is configured.
    pub provider: Option<String>,
    /// Whether a sign-in link can be sent by e-mail.
    pub links: bool,
    /// The contact whom a person without a role should ask for access.
    pub contact: Option<String>,
}

/// A person who has signed in, or requested a sign-in link, within the last 90 days.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Person {
    pub id: String,
    /// The person's name as shown in histories, alarms and the audit log.
    pub name: String,
    /// The verified e-mail address.
    pub address: Option<String>,
    /// The identity provider; null for a sign-in by e-mail.
    pub issuer: Option<String>,
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub signed_in_at: String,
    /// The number of open sessions.
    pub sessions: usize,
    /// The roles that the person has now.
    pub roles: Vec<String>,
}

/// A page of people.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct People {
    /// The people, ordered by id.
    pub items: Vec<Person>,
    /// The `cursor` for the next page; null on the last page.
    pub next: Option<String>,
}

/// The request body for creating a token.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenPost {
    /// The token's name, shown in listings and in the audit log.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$")
    )]
    pub name: String,
    /// The token's permissions.
    pub scope: Scope,
    /// The token's lifetime in seconds, measured by the node's clock. By default, the token never expires.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 316_224_000))]
    pub expires_in_seconds: Option<u64>,
    /// Makes the token a shared access policy for Azure's service SDKs, which use it to sign requests instead of
    /// sending it. The value is the site in which the policy registers devices.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$")
    )]
    pub azure_site: Option<String>,
    /// Limits the token to the twins of this site; deleting the site revokes the token. Not allowed with scope
    /// `operate` or with `azureSite`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$")
    )]
    pub site: Option<String>,
    /// In place of `site`: limits the token to the sites for which this condition holds at the time of each request.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(example = "site.tags.region = 'north'"))]
    pub sites: Option<String>,
}
