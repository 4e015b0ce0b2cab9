//! How an attempt or a session ended.

use std::time::Duration;

use tokio::time::Instant;
use twin_transports::codec::FrameError;
use twin_transports::frames::session::Refused;
use twin_transports::link::LinkError;
use twin_transports::refuse::RefusalCode;

/// The reason why a session ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SessionEnd {
    /// The gateway stops.
    #[error("stopped")]
    Stopped,
    /// The node said no, or no more.
    #[error("{code}: {message}")]
    Refused {
        /// Stable code.
        code: String,
        /// The explanation for people.
        message: String,
        /// When to try again, if the node said so.
        retry_after: Option<Duration>,
        /// `host:port` of the node that serves instead, if this one said so.
        next: Option<String>,
    },
    /// The node serves no gateways now.
    #[error("{0}")]
    Standby(String),
    /// The node lives in a lineage before one that this gateway has reported to.
    #[error("{0}")]
    GivenUp(String),
    /// The link failed.
    #[error("{0}")]
    Failed(String),
    /// Several nodes were asked, and none of them gave a session.
    #[error("{text}")]
    NoneServes {
        /// The answer that says when to try again.
        decisive: Box<SessionEnd>,
        /// The answer of each node, as text.
        text: String,
        /// The time at which a standby or a busy node was to be asked again.
        again_at: Option<Instant>,
    },
}

impl SessionEnd {
    pub(crate) fn failed(error: impl std::fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }

    /// The answer that counts, where several nodes answered.
    pub(crate) fn decisive(&self) -> &Self {
        match self {
            Self::NoneServes { decisive, .. } => decisive,
            end => end,
        }
    }

    /// The time to ask again, whatever the pause: a standby may be the active node by now, and a busy node may have room.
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

    /// The node that serves instead, if the last one said so.
    pub(crate) fn next(&self) -> Option<&str> {
        match self {
            Self::Refused { next, .. } => next.as_deref(),
            _ => None,
        }
    }

    /// Did the session end with this refusal?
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
