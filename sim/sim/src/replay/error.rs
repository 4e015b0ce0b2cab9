//! Why a replay ended before every row was acked.

use twin_core::ids::SiteId;
use twin_gateway::{OpenError, ReportError};

use super::recording_error::RecordingError;
use super::refused::Refused;
use super::state_owner::StateError;
use crate::handled::HandledError;

/// Why a replay ended before every row was acked. Reported rows are kept, so running the replay again resumes it.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// The credentials are for another site.
    #[error("the credentials are for site {found}, but --site is {asked}; a gateway can report only for its own site")]
    OtherSite {
        /// The site of the credentials.
        found: SiteId,
        /// The requested site.
        asked: SiteId,
    },
    /// A recording is invalid or unreadable.
    #[error(transparent)]
    Recording(#[from] RecordingError),
    /// The state folder cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// The record of handled dead letters cannot be used.
    #[error(transparent)]
    Handled(#[from] HandledError),
    /// The outbox cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The outbox refused a row.
    #[error(transparent)]
    Report(#[from] ReportError),
    /// The disk of the outbox failed.
    #[error("failed to write the outbox: {message}; fix the disk and run the replay again")]
    Disk {
        /// Description of the disk error.
        message: String,
    },
    /// The node refused this gateway's session, and an operator must intervene.
    #[error("the node refused this gateway ({code}): {message}")]
    GatewayRefused {
        /// The stable error code of the refusal.
        code: String,
        /// Human-readable description.
        message: String,
    },
    /// Rows were permanently refused.
    #[error(transparent)]
    RowsRefused(#[from] Refused),
    /// Stopped on request.
    #[error("stopped at {acked} of {rows} rows acked ({reported} queued or sent); run the replay again to resume")]
    Stopped {
        /// Total number of rows in all recordings.
        rows: u64,
        /// The number of rows that were reported: queued in the outbox, or sent.
        reported: u64,
        /// Rows acked.
        acked: u64,
    },
}
