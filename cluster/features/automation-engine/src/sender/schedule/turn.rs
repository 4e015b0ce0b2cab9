//! The schedule's output (a delivery turn to run) and its input (that turn's outcome).

use std::time::Duration;

use twin_core::ids::SiteId;
use twin_sinks::SendError;

use crate::limits::BACKOFF_MAX;
use crate::queues::QueueRow;

/// The pseudo sequence number of a gap message. The sequence numbers of items begin at 1.
pub(crate) const GAP: u64 = 0;

/// A delivery turn: requests that are sent one after the other.
#[derive(Debug)]
pub(crate) struct Turn {
    /// The sites and their queues. If there are several sites, one request holds all their items.
    pub(crate) queues: Vec<(SiteId, QueueRow)>,
    pub(crate) work: Work,
    pub(super) started_at: Duration,
    pub(super) is_retry: bool,
}

/// Which items a [`Turn`] sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// Sends the oldest items, until a request fails.
    Oldest {
        /// Maximum number of deliveries per request.
        batch: usize,
        /// Maximum number of requests in the turn.
        requests: usize,
        /// Whether a pending gap message goes first.
        with_gap: bool,
        /// The sequence number of an item that the receiver has already accepted as a witness. Once that item is the
        /// oldest, it is removed without another request.
        accepted: Option<u64>,
    },
    /// Sends the first item at or after this sequence number, and leaves it in the queue. If the receiver accepts this
    /// **witness**, then the configuration is correct, and an earlier rejected item is itself at fault.
    Witness(u64),
}

/// The result of a [`Turn`]. The default value means that there was nothing to send, or that the leadership could not
/// be confirmed.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// Number of accepted requests.
    pub(crate) accepted: u32,
    /// The sequence number of the last completed delivery.
    pub(crate) last: Option<u64>,
    /// The failed request that ended the turn, if any.
    pub(crate) failed: Option<FailedRequest>,
}

#[derive(Debug)]
pub(crate) struct FailedRequest {
    /// The sequence number of the first delivery.
    pub(crate) first: u64,
    /// Number of deliveries.
    pub(crate) deliveries: usize,
    /// Whether the first delivery was adopted from a deleted site.
    pub(crate) is_adopted: bool,
    pub(crate) failure: Failure,
}

#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) kind: FailureKind,
    pub(crate) retry_after: Option<Duration>,
    pub(crate) message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// The receiver rejected the request's content. A wrong secret or URL can cause the same status as a bad item.
    Rejected,
    /// Status 429.
    TooManyRequests,
    /// Status 503: an outage, or nginx's default for a rate limit.
    Unavailable,
    /// Status 410.
    Gone,
    Other,
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Self {
        let kind = match error.status() {
            _ if matches!(error, SendError::Rejected(_) | SendError::Refused(_)) => FailureKind::Rejected,
            Some(429) => FailureKind::TooManyRequests,
            Some(503) => FailureKind::Unavailable,
            Some(410) => FailureKind::Gone,
            _ => FailureKind::Other,
        };
        let retry_after = if let SendError::Status { retry_after, .. } = error { retry_after } else { None };
        Self { kind, retry_after: retry_after.map(|asked| asked.min(BACKOFF_MAX)), message: error.to_string() }
    }
}
