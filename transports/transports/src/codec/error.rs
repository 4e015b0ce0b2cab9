//! Errors in reading and writing frames.

/// Why a frame could not be read or written. After a read error or an I/O error the stream is unusable.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The frame exceeds the stream's current size limit. When reading, this is detected before any memory is allocated
    /// for the frame.
    #[error(
        "frame length of {claimed_bytes} bytes exceeds the limit of {limit_bytes}; split the batch or shorten the text"
    )]
    TooLong {
        /// The size that the frame's length prefix claims, or the encoded size of a frame being written.
        claimed_bytes: u64,
        /// The largest size allowed.
        limit_bytes: usize,
    },
    /// The stream ended inside a frame.
    #[error("incomplete network frame: the stream ended after {got_bytes} of a frame's {expected_bytes} bytes")]
    Truncated {
        /// Bytes that arrived, the length prefix included.
        got_bytes: usize,
        /// Bytes that were announced, the length prefix included.
        expected_bytes: usize,
    },
    /// The frame is not valid MessagePack, is not an array `[kind, body]`, has a body that does not match its kind,
    /// exceeds a limit on nesting depth or element counts, or cannot be encoded.
    #[error("malformed frame: {message}")]
    Malformed {
        /// Description and location of the error.
        message: String,
    },
    /// The underlying stream failed.
    #[error("I/O error on the network connection: {0}")]
    Io(#[from] std::io::Error),
}

impl FrameError {
    pub(crate) fn malformed(message: impl Into<String>) -> Self {
        Self::Malformed { message: message.into() }
    }
}
