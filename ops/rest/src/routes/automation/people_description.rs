//! The OpenAPI schemas of the request bodies about people: roles, sign-in, notification policies, notes and mutes.

#![allow(dead_code, reason = "the types document bodies that other crates parse")]

use std::collections::BTreeMap;

use utoipa::ToSchema;

/// A role: grants its members a permission scope in a set of sites.
#[derive(ToSchema)]
pub(super) struct RoleInput {
    #[schema(pattern = "^(read|steer|operate)$")]
    scope: String,
    /// The sites to which the role applies: `all`, or a condition on sites. Optional if every member is a pattern.
    #[schema(nullable = false, example = "site.tags.region = 'north'")]
    sites: Option<String>,
    /// The members' e-mail addresses. A pattern with `{site}` or `{site.tags.NAME}` gives a person access to the sites
    /// for which the pattern matches the person's address.
    #[schema(nullable = false)]
    members: Option<Vec<String>>,
    /// For each claim of the identity provider, the values or patterns that make a person a member.
    #[schema(nullable = false, example = json!({"groups": ["store-{site}"]}))]
    claims: Option<BTreeMap<String, Vec<ClaimValue>>>,
}

/// A value or pattern of a claim. Numbers and booleans match by their text, and are stored as text.
#[derive(ToSchema)]
#[serde(untagged)]
pub(super) enum ClaimValue {
    Text(String),
    Number(f64),
    Boolean(bool),
}

/// The settings for how people sign in.
#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct SignInInput {
    /// The console's URL. The identity provider's redirect URI is this URL followed by `/sign-in/callback`.
    console_url: String,
    /// The contact that is shown to a person who has no role.
    #[schema(nullable = false)]
    contact: Option<String>,
    /// Whether listed members can sign in by a link in an e-mail; by default only if there is no `issuer`.
    #[schema(nullable = false)]
    links: Option<bool>,
    /// The OpenID Connect issuer, whose host must be in `--sink-hosts`.
    #[schema(nullable = false)]
    issuer: Option<String>,
    #[schema(nullable = false)]
    client_id: Option<String>,
    /// The client secret for the identity provider. Never returned. If omitted, the stored secret is kept as long as
    /// `issuer` and `clientId` are unchanged.
    #[schema(nullable = false)]
    client_secret: Option<String>,
    /// Scopes to request besides `openid`, `email` and `profile`.
    #[schema(nullable = false)]
    scopes: Option<Vec<String>>,
    /// Whether to accept an e-mail address without the claim `email_verified`. Use this only with a provider that
    /// serves a single organisation.
    #[schema(nullable = false)]
    trust_addresses: Option<bool>,
    /// PEM certificates to trust in place of the system's.
    #[schema(nullable = false)]
    ca: Option<String>,
}

/// Defines who is notified of alarms, and how to escalate if nobody acknowledges them.
#[derive(ToSchema)]
pub(super) struct PolicyInput {
    /// Selects the twins by their id, site and tags; all by default.
    #[schema(nullable = false)]
    r#where: Option<String>,
    /// The names of the alarms that the policy applies to; all by default.
    #[schema(nullable = false)]
    alarms: Option<Vec<String>>,
    /// The names of alarms to leave out.
    #[schema(nullable = false)]
    except: Option<Vec<String>>,
    /// The severities that the policy applies to: any of `warning`, `major` and `critical`; all by default.
    #[schema(nullable = false)]
    severity: Option<Vec<String>>,
    #[schema(inline)]
    steps: Vec<PolicyStep>,
    /// The recipient who is notified if a step reaches nobody.
    #[schema(inline)]
    fallback: Recipient,
}

#[derive(ToSchema)]
struct PolicyStep {
    #[schema(inline)]
    to: Recipient,
    /// The delay after the alarm opens, in ISO 8601; none by default.
    #[schema(nullable = false)]
    after: Option<String>,
    /// The interval at which the step repeats.
    #[schema(nullable = false)]
    every: Option<String>,
    /// The maximum number of repetitions.
    #[schema(nullable = false)]
    count: Option<u32>,
    /// The periods of the site's local time in which the step applies, as in a rule.
    #[schema(nullable = false, value_type = Option<serde_json::Value>)]
    during: Option<()>,
}

/// The recipient of a notification. Set exactly one of the members.
#[derive(ToSchema)]
struct Recipient {
    /// A role. Notifies those of its members who have access to the alarm's site.
    #[schema(nullable = false)]
    role: Option<String>,
    /// An e-mail address.
    #[schema(nullable = false)]
    address: Option<String>,
    /// The name of a sink.
    #[schema(nullable = false)]
    sink: Option<String>,
}

/// A note on an alarm.
#[derive(ToSchema)]
pub(super) struct NoteInput {
    #[schema(max_length = 500, example = "stock moved")]
    note: Option<String>,
}

/// A mute. It needs `for` or `until`, and must end within seven days.
#[derive(ToSchema)]
pub(super) struct MuteInput {
    /// How long the mute lasts, as an ISO 8601 duration.
    #[schema(nullable = false, example = "PT2H")]
    r#for: Option<String>,
    /// When the mute ends, as an RFC 3339 time.
    #[schema(nullable = false)]
    until: Option<String>,
    #[schema(min_length = 1, example = "cleaning")]
    reason: String,
}
