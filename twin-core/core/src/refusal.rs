//! Refusals of commands. Every refusal has a stable code, and a message that says what was wrong and what to do. A
//! refusal means that nothing changed, except that [`Refusal::OutcomeUnknown`], [`Refusal::Unavailable`] and
//! [`Refusal::TimedOut`] leave the outcome unknown.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::{GatewayName, SiteId};
use crate::limits::IDEMPOTENCY_KEPT_MIN;
use crate::numbers::{AttachmentNo, Boot, Seq};

/// A violation of a document rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}{}", if pointer.is_empty() { String::new() } else { format!(" (at {pointer:?})") })]
pub struct RuleViolation {
    /// Stable code: `depth`, `key`, `string-length`, `integer-range`, `number`, `nodes`, `not-an-object`, ...
    pub code: String,
    /// JSON pointer to the offending value, from the document's root (`/desired/a/b`) if the section is known.
    pub pointer: String,
    /// A human-readable explanation, with the value and the limit.
    pub message: String,
    /// The limit that was exceeded, if it is a number.
    pub limit: Option<u64>,
}

/// Why a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// No such twin.
    #[error(
        "there is no twin {twin}; register it with PUT, or set its site's enrolment to \"open\" so that its gateway can attach it"
    )]
    NotFound {
        /// The requested twin id.
        twin: String,
    },
    /// No property exists at the path.
    #[error("there is no property at {pointer}")]
    PathNotFound {
        /// JSON pointer to the missing property.
        pointer: String,
    },
    /// `If-Match` or `If-None-Match` does not hold.
    #[error("precondition failed: {message}")]
    PreconditionFailed {
        /// Describes the condition and the actual state.
        message: String,
    },
    /// A document rule is broken.
    #[error(transparent)]
    Rule(#[from] RuleViolation),
    /// A section, payload or message is too large.
    #[error("{what} would have {size_bytes} bytes, which exceeds the limit of {limit_bytes}")]
    TooLarge {
        /// Names the thing that is too large, such as `desired`.
        what: String,
        /// JSON pointer to the part that is too large.
        pointer: String,
        /// The actual size, in bytes.
        size_bytes: u64,
        /// The limit, in bytes.
        limit_bytes: u64,
    },
    /// The twin belongs to another site.
    #[error("the twin belongs to another site ({site}); a twin id can be used in only one site")]
    OtherSite {
        /// The site that the twin belongs to. Gateways and devices get `undisclosed`. If the id is only reserved for
        /// another site, this is the caller's own site.
        site: SiteId,
    },
    /// No such site.
    #[error("there is no site {site}; check the id, or create it with PUT /api/v1/sites/{site}")]
    SiteNotFound {
        /// The site.
        site: SiteId,
    },
    /// No such gateway.
    #[error("site {site} has no gateway {name}")]
    GatewayNotFound {
        /// The site.
        site: SiteId,
        /// The requested gateway name.
        name: GatewayName,
    },
    /// The gateway name is already taken. The existing gateway's credentials cannot be shown again, only rotated.
    #[error(
        "site {site} already has a gateway {name}; its credentials are shown only once: rotate them to get new ones \
         (`twinctl gateway rotate`)"
    )]
    GatewayExists {
        /// The site.
        site: SiteId,
        /// The gateway name that is already taken.
        name: GatewayName,
    },
    /// The gateway's boot number is not greater than its last committed boot number: its disk was rolled back, or two
    /// gateways share an identity.
    #[error(
        "the gateway's outbox is outdated or was replaced (boot number {boot}, last recorded {committed}): the \
         gateway's disk was rolled back or copied, or a second process uses the same credentials; run one process \
         per gateway, give any other process its own credentials, and continue with a new outbox"
    )]
    StaleBoot {
        /// The boot number in the gateway's hello.
        boot: Boot,
        /// The gateway's last committed boot number.
        committed: Boot,
    },
    /// Another gateway has a session with these credentials, and the site's policy refuses a second session.
    #[error(
        "another gateway is already connected with the credentials of {gateway}: give each gateway its own \
         credentials, or rotate these credentials"
    )]
    CredentialInUse {
        /// The gateway whose credentials are in use.
        gateway: String,
    },
    /// The gateway has not attached the device for this `Stay`, or the node no longer knows the attachment. The gateway
    /// must attach first.
    #[error("the device is not attached to this gateway: attach it first")]
    NotAttached,
    /// A newer `Stay` or another gateway's attachment has taken over the device, so the message will never be applied.
    #[error("superseded: the device has since reconnected, through this or another gateway")]
    Superseded,
    /// Earlier sequence numbers are missing: resend from `next`.
    #[error("gap in sequence numbers: the gateway must resend from {next}")]
    Gap {
        /// The first sequence number that the twin has not seen.
        next: Seq,
    },
    /// The twin has a newer attachment than the gateway knew of. The gateway should retry when it next receives data
    /// from the device.
    #[error(
        "the device has a newer connection to a gateway (connection {last}): retry when this gateway next receives \
         data from the device"
    )]
    Conflict {
        /// The current attachment.
        last: AttachmentNo,
    },
    /// The device's gateway is not connected, or no gateway ever attached it.
    #[error("the device is not connected: {message}")]
    NotConnected {
        /// Describes which connection is missing.
        message: String,
    },
    /// The gateway has no handler for that method.
    #[error("the device's gateway has no method {method:?}")]
    MethodNotFound {
        /// The method.
        method: String,
    },
    /// The device did not respond to a method call in time. It may still execute the call.
    #[error("the device did not respond within {timeout_ms} ms; it may or may not have executed the call")]
    TimedOut {
        /// The timeout, in milliseconds.
        timeout_ms: u64,
    },
    /// The request may or may not have taken effect, for example because the connection or the node was lost after a
    /// method call was sent.
    #[error(
        "the connection was lost after the call was sent; the device may or may not have executed the call, which is not retried"
    )]
    OutcomeUnknown,
    /// A resource budget is exhausted.
    #[error("busy: {what}; try again in {retry_after_ms} ms")]
    Busy {
        /// The cause as a clause, such as "too many downloads are in progress".
        what: String,
        /// How long to wait before retrying, in milliseconds.
        retry_after_ms: u64,
    },
    /// The request cannot be served right now, for example because leadership or a preceding log entry was lost. Reads
    /// can be retried. A write's outcome is unknown, and a retry is safe if the change has a sequence number or a
    /// precondition.
    #[error("unavailable: {message}; try again in {retry_after_ms} ms")]
    Unavailable {
        /// Description of the cause.
        message: String,
        /// How long to wait before retrying, in milliseconds.
        retry_after_ms: u64,
    },
    /// The request is inconsistent or violates the protocol.
    #[error("{message}")]
    Invalid {
        /// Description of the invalid input.
        message: String,
    },
    /// The site still has twins or gateways.
    #[error("site {site} still has {hanging}; delete them first, or delete them with the site (cascade=true)")]
    SiteNotEmpty {
        /// The site.
        site: SiteId,
        /// Describes the twins and gateways that the site still has.
        hanging: String,
    },
    /// The site is being deleted. Nothing can be added to it, and the deletion cannot be cancelled.
    #[error("site {site} is being deleted; it can be created again once the deletion has finished")]
    SiteDeleting {
        /// The site.
        site: SiteId,
    },
    /// The default site cannot be deleted.
    #[error("site {site} always exists and cannot be deleted")]
    SiteNeeded {
        /// The site.
        site: SiteId,
    },
    /// The idempotency key was already used for a different request.
    #[error(
        "idempotency key {key:?} was already used for {used_for}, and this request differs; a key stays bound to its \
         request for at least {minutes} minutes: repeat the original request unchanged, or use a new key",
        minutes = IDEMPOTENCY_KEPT_MIN.as_secs() / 60
    )]
    KeyReused {
        /// The key.
        key: String,
        /// Describes the key's earlier use: "change 7 of twin a".
        used_for: String,
    },
    /// The limit of stored idempotency keys is reached, and the oldest key has not expired yet.
    #[error(
        "the limit of {keys} idempotency keys for {of} is reached, and each key is kept for at least {minutes} \
         minutes; the oldest expires in {retry_after_ms} ms: try again then, combine several requests into one, or \
         send this request without a key",
        minutes = IDEMPOTENCY_KEPT_MIN.as_secs() / 60
    )]
    KeysUsedUp {
        /// The maximum number of stored keys.
        keys: u64,
        /// Describes the scope to which the limit applies, such as "changes of twin a".
        of: String,
        /// Time until the oldest key expires, in milliseconds.
        retry_after_ms: u64,
    },
    /// The idempotency key was already used to create credentials. Their secret is not stored, so it cannot be shown
    /// again, and no new credentials are created.
    #[error(
        "idempotency key {key:?} already created {what}: the secret was shown once and is not stored, and this \
         request created nothing. If the first response was lost, {instead}"
    )]
    KeySpent {
        /// The key.
        key: String,
        /// Describes the credentials that the key's first use created.
        what: String,
        /// Advice on what to do instead.
        instead: String,
    },
}

impl Refusal {
    /// Stable code for programs: REST bodies, frames and metrics carry it.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotFound { .. } => "twin-not-found",
            Self::PathNotFound { .. } => "path-not-found",
            Self::PreconditionFailed { .. } => "precondition-failed",
            Self::Rule(_) => "document-rule",
            Self::TooLarge { .. } => "too-large",
            Self::OtherSite { .. } => "other-site",
            Self::SiteNotFound { .. } => "site-not-found",
            Self::GatewayNotFound { .. } => "gateway-not-found",
            Self::GatewayExists { .. } => "gateway-exists",
            Self::StaleBoot { .. } => "stale-boot",
            Self::CredentialInUse { .. } => "credential-in-use",
            Self::NotAttached => "not-attached",
            Self::Superseded => "superseded",
            Self::Gap { .. } => "gap",
            Self::Conflict { .. } => "attach-conflict",
            Self::NotConnected { .. } => "not-connected",
            Self::MethodNotFound { .. } => "method-not-found",
            Self::TimedOut { .. } => "method-timed-out",
            Self::OutcomeUnknown => "outcome-unknown",
            Self::Busy { .. } => "busy",
            Self::Unavailable { .. } => "unavailable",
            Self::Invalid { .. } => "invalid",
            Self::SiteNotEmpty { .. } => "site-not-empty",
            Self::SiteDeleting { .. } => "site-deleting",
            Self::SiteNeeded { .. } => "site-needed",
            Self::KeyReused { .. } => "idempotency-key-reused",
            Self::KeysUsedUp { .. } => "idempotency-keys-used-up",
            Self::KeySpent { .. } => "idempotency-key-spent",
        }
    }

    /// Hides the site's name in an `OtherSite` refusal, since gateways and devices must not learn the names of other
    /// sites.
    pub fn without_foreign_site(self) -> Self {
        match self {
            Self::OtherSite { .. } => Self::OtherSite { site: SiteId::undisclosed() },
            other => other,
        }
    }

    /// Returns how long to wait before retrying, if the refusal specifies a retry delay.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Busy { retry_after_ms, .. }
            | Self::Unavailable { retry_after_ms, .. }
            | Self::KeysUsedUp { retry_after_ms, .. } => Some(Duration::from_millis(*retry_after_ms)),
            _ => None,
        }
    }
}
