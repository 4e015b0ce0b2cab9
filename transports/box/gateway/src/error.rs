//! The SDK's errors and their remedies.

use std::time::Duration;

use twin_core::refusal::{Refusal, RuleViolation};

use crate::core::admission::AppendError;
use crate::limits::READINGS_MAX;
use crate::outbox::file::OutboxError;

/// Why a gateway could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// An option is invalid.
    #[error("invalid value {value} for option {name}: {rule}")]
    Option {
        /// The option's name.
        name: &'static str,
        /// The rejected value.
        value: String,
        /// The rule that the value must satisfy.
        rule: String,
    },
    /// The outbox could not be opened.
    #[error(transparent)]
    Outbox(#[from] OutboxError),
    /// The outbox writer thread could not be started.
    #[error("cannot start the outbox writer thread: {0}")]
    Thread(std::io::Error),
    /// The operating system provided no random bytes.
    #[error(transparent)]
    Entropy(#[from] twin_transports::entropy::EntropyError),
}

/// Why a message was not accepted. Nothing has changed, except possibly after [`ReportError::NotDurable`].
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    /// The node would refuse the message: it violates a rule for documents, names or payloads, or its device is
    /// [refused](crate::Gateway::refusal) and may not queue more messages.
    #[error(transparent)]
    Invalid(#[from] Refusal),
    /// The outbox did not accept the message.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The message was accepted, but the disk failed before it was durable: whether it takes effect is unknown.
    #[error("the disk failed before the message was durable, so the message may or may not take effect: {message}")]
    NotDurable {
        /// Description of the disk error.
        message: String,
    },
}

impl From<RuleViolation> for ReportError {
    fn from(violation: RuleViolation) -> Self {
        Self::Invalid(violation.into())
    }
}

impl ReportError {
    /// Returns whether the outbox, its disk or its flash budget is currently full, so that a retry may succeed.
    pub fn is_full(&self) -> bool {
        matches!(
            self,
            Self::Append(AppendError::Full { .. } | AppendError::NoRoom { .. } | AppendError::FlashBudget { .. })
        )
    }

    /// Returns how long to wait before retrying, if known.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Append(error) => error.retry_after(),
            _ => None,
        }
    }
}

/// Why a twin read or a feature request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GetError {
    /// There is no session, or the session ended and no new one opened in time.
    #[error("the gateway is not connected to the node")]
    NotConnected,
    /// Too many reads or feature requests are in progress.
    #[error("too many concurrent reads (the limit is {READINGS_MAX} twins); wait for some to complete")]
    Busy,
    /// The node refused the request, or the gateway refused it locally as too large.
    #[error(transparent)]
    Refused(Refusal),
    /// The node did not respond in time.
    #[error("timed out waiting for the node to respond")]
    TimedOut,
}
