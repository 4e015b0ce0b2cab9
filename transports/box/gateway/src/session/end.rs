//! How an attempt or a session ended.

use std::time::Duration;

use tokio::time::Instant;
use twin_transports::codec::FrameError;
use twin_transports::frames::session::Refused;
use twin_transports::link::LinkError;
use twin_transports::refuse::RefusalCode;

/// The reason why a session or a connection attempt ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SessionEnd {
    /// The gateway is shutting down.
    #[error("stopped")]
    Stopped,
    /// The node refused or ended the session.
    #[error("{code}: {message}")]
    Refused {
        /// The stable, machine-readable refusal code.
        code: String,
        /// A human-readable explanation.
        message: String,
        /// The retry delay, if the node gave one.
        retry_after: Option<Duration>,
        /// The `host:port` of the node to connect to instead, if this node redirected the gateway.
        next: Option<String>,
    },
    /// The node is a standby, and accepts no gateways at the moment.
    #[error("{0}")]
    Standby(String),
    /// The node belongs to an abandoned cluster: this gateway has already reported to a higher lineage (restore count).
    #[error("{0}")]
    GivenUp(String),
    /// Any other failure, such as a lost link, a timeout or a protocol error.
    #[error("{0}")]
    Failed(String),
    /// A node search ended without a session. Combines the outcomes of all addresses that were tried.
    #[error("{text}")]
    NoneServes {
        /// The outcome that decides the retry delay.
        decisive: Box<SessionEnd>,
        /// The outcome of each attempt, and any other failures of the search, as text.
        text: String,
        /// The time at which the search would have retried a standby or a busy node.
        again_at: Option<Instant>,
    },
}

impl SessionEnd {
    pub(crate) fn failed(error: impl std::fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }

    /// Returns the outcome that decides the retry delay: the `decisive` field of `NoneServes`, and otherwise `self`.
    pub(crate) fn decisive(&self) -> &Self {
        match self {
            Self::NoneServes { decisive, .. } => decisive,
            end => end,
        }
    }

    /// Returns the latest time at which to retry, regardless of the backoff: by then a standby may have become active,
    /// or a busy node may have capacity.
    pub(crate) fn again_at(&self) -> Option<Instant> {
        match self {
            Self::NoneServes { decisive, again_at, .. }
                if matches!(**decisive, Self::Standby(_)) || self.is(RefusalCode::Busy) =>
            {
                *again_at
            }
            _ => None,
        }
    }

    /// Returns the node to which the gateway was redirected, if any.
    pub(crate) fn next(&self) -> Option<&str> {
        match self {
            Self::Refused { next, .. } => next.as_deref(),
            _ => None,
        }
    }

    /// Returns whether the session ended with this refusal.
    pub(crate) fn is(&self, wanted: RefusalCode) -> bool {
        matches!(self.decisive(), Self::Refused { code, .. } if code == wanted.as_str())
    }
}

impl From<Refused> for SessionEnd {
    fn from(refused: Refused) -> Self {
        Self::Refused {
            code: refused.code,
            message: refused.message,
            retry_after: refused.retry_after_ms.map(Duration::from_millis),
            next: refused.next,
        }
    }
}

impl From<FrameError> for SessionEnd {
    fn from(error: FrameError) -> Self {
        Self::failed(error)
    }
}

impl From<LinkError> for SessionEnd {
    fn from(error: LinkError) -> Self {
        match error {
            LinkError::Refused(refused) => refused.into(),
            LinkError::Lost(text) => Self::Failed(text),
        }
    }
}
