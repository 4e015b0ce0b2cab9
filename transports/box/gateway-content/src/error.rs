//! Why a content is not available.

use twin_gateway::{GetError, Refusal};
use twin_transports::frames::content::Denial;

/// Why a content is not available. The cache keeps retrying for as long as a twin references the content.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ContentError {
    /// The site may not read the content.
    #[error("this site may not download the content: none of its twins references it in its desired properties")]
    NotNamed,
    /// The cluster does not have the content.
    #[error("the content file has not been uploaded; upload it with `twinctl content put`")]
    Missing,
    /// The cache or its disk is full of contents that are in use.
    #[error(
        "the download needs {needed_bytes} bytes, but only {free_bytes} can be freed; raise the cache's size limit"
    )]
    NoRoom {
        /// The space that the content needs, in bytes.
        needed_bytes: u64,
        /// The space that eviction could make available, in bytes.
        free_bytes: u64,
    },
    /// The content cannot be fetched at present; retry later.
    #[error("the content file is not available yet: {0}")]
    Unavailable(String),
    /// Data did not match its hash or expected size, or the content's index is malformed. The data is discarded and
    /// fetched again.
    #[error("a chunk of the content file does not match its hash")]
    Damaged,
    /// The cache's files cannot be read or written, or the chunks that match the index do not add up to the content's
    /// id.
    #[error("cannot use the content cache: {0}")]
    Disk(String),
    /// The content has no valid signature by the given public key, or that key is malformed.
    #[error("cannot verify the content's signature: {0}")]
    Signature(String),
}

impl ContentError {
    /// Returns whether a retry may succeed without an operator's action.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Damaged)
    }
}

impl From<std::io::Error> for ContentError {
    fn from(error: std::io::Error) -> Self {
        Self::Disk(error.to_string())
    }
}

impl From<GetError> for ContentError {
    fn from(error: GetError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<Refusal> for ContentError {
    fn from(refusal: Refusal) -> Self {
        Self::Unavailable(refusal.to_string())
    }
}

impl From<Denial> for ContentError {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::NotNamed => Self::NotNamed,
            Denial::Missing => Self::Missing,
        }
    }
}
