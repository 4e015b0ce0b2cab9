//! Why a batch was not delivered.

use std::time::Duration;

use crate::limits::REQUEST_TIMEOUT;
use crate::reason::Reason;

/// A failed delivery. The messages are safe to show and to log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The receiver rejects the content, with status 400, 413 or 422. A retry would fail again.
    #[error("the receiver rejected the request with status {}{}", .0.status, .0.reason)]
    Rejected(Rejection),
    /// An MQTT broker permanently refused every message of the batch, for example because of the messages' size or
    /// topic. A retry would fail again.
    #[error("{0}")]
    Refused(String),
    /// The receiver responded with 410 Gone, which asks the sender to stop sending requests.
    #[error("the receiver answered 410 Gone{0}")]
    Gone(Reason),
    /// Any other status outside 200 to 299.
    #[error("the receiver answered with status {status}{reason}")]
    Status {
        /// The HTTP status.
        status: u16,
        /// The receiver's `Retry-After`.
        retry_after: Option<Duration>,
        /// A sanitized excerpt of the response body.
        reason: Reason,
    },
    /// The connection failed or timed out, an MQTT broker refused the login, or a test e-mail could not be sent.
    #[error("{0}")]
    Connection(String),
    /// The sink's configuration is unusable, or an MQTT broker temporarily refused at least one message of the batch.
    #[error("{0}")]
    Configuration(String),
}

/// A response that rejects a request's content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The HTTP status.
    pub status: u16,
    /// A sanitized excerpt of the response body.
    pub reason: Reason,
}

impl SendError {
    /// The HTTP status, if the receiver has answered.
    pub const fn status(&self) -> Option<u16> {
        match self {
            Self::Rejected(Rejection { status, .. }) | Self::Status { status, .. } => Some(*status),
            Self::Gone(_) => Some(410),
            Self::Refused(_) | Self::Connection(_) | Self::Configuration(_) => None,
        }
    }

    pub(crate) fn timed_out() -> Self {
        Self::Connection(format!("no response within {} s", REQUEST_TIMEOUT.as_secs()))
    }

    pub(crate) fn connection(step: &str, error: impl std::fmt::Display) -> Self {
        Self::Connection(format!("{step}: {error}"))
    }
}

/// Returns the message of the innermost error in the `source` chain. The outer errors only say in which library layer
/// the failure occurred.
pub(crate) fn root_cause(mut error: &(dyn std::error::Error + 'static)) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
