//! Why a batch was not delivered.

use std::time::Duration;

/// A failed delivery. The messages are safe to show and to log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The receiver rejects the content, with status 400, 413 or 422. A retry would fail again.
    #[error("the receiver rejected the request with status {0}")]
    Rejected(u16),
    /// The receiver wants no more requests.
    #[error("the receiver answered 410 Gone")]
    Gone,
    /// Any other status outside 200 to 299.
    #[error("the receiver answered with status {status}")]
    Status {
        /// The HTTP status.
        status: u16,
        /// The receiver's `Retry-After`.
        retry_after: Option<Duration>,
    },
    /// The connection failed or timed out.
    #[error("{0}")]
    Connection(String),
    /// The sink cannot be used as it is configured.
    #[error("{0}")]
    Configuration(String),
}

impl SendError {
    /// The HTTP status, if the receiver has answered.
    pub const fn status(&self) -> Option<u16> {
        match self {
            Self::Rejected(status) | Self::Status { status, .. } => Some(*status),
            Self::Gone => Some(410),
            Self::Connection(_) | Self::Configuration(_) => None,
        }
    }

    pub(crate) fn connection(step: &str, error: impl std::fmt::Display) -> Self {
        Self::Connection(format!("{step}: {error}"))
    }
}
