//! The errors of operations on contents.

use std::io;

use serde::{Deserialize, Serialize};
use twin_core::content::ContentId;
use twin_core::refusal::Refusal;

use crate::limits::RETRY_AFTER_MS;

/// Why an operation on a content failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum ContentError {
    /// The registry has no such content. It may be uploaded later.
    #[error("there is no content {0}; upload it with `twinctl content put`")]
    NotFound(ContentId),
    /// The cluster refused the operation, for example with [`Refusal::Unavailable`] if no reachable node has an intact
    /// copy.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The uploaded bytes have this hash, which differs from the announced hash.
    #[error("the upload's SHA-256 is {0}, which differs from the one in the request; nothing was stored")]
    HashMismatch(ContentId),
    /// The content would exceed the quota, or a disk has no room for it.
    #[error("no room for the content file: {0}")]
    Full(String),
    /// A twin, a rule or a change names the content.
    #[error("content {0} is still referenced by a twin, a rule or a change; remove the reference first")]
    InUse(ContentId),
}

impl From<io::Error> for ContentError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full(error.to_string()),
            _ => unavailable(format!("failed to access a content file: {error}")).into(),
        }
    }
}

pub(crate) fn unavailable(message: impl Into<String>) -> Refusal {
    Refusal::Unavailable { message: message.into(), retry_after_ms: RETRY_AFTER_MS }
}

pub(crate) fn invalid(message: impl Into<String>) -> ContentError {
    Refusal::Invalid { message: message.into() }.into()
}
