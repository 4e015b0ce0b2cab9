//! Why a replay ended before every row was acked.

use twin_core::ids::SiteId;
use twin_gateway::{OpenError, ReportError};

use super::recording_error::RecordingError;
use super::refused::Refused;
use super::state_owner::StateError;
use crate::handled::HandledError;

/// Why a replay ended before every row was acked. What was reported is kept: run it again to go on.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// The credentials are of another site.
    #[error("the credentials are for site {found}, but --site is {asked}; a gateway can report only for its own site")]
    OtherSite {
        /// The site of the credentials.
        found: SiteId,
        /// The site asked for.
        asked: SiteId,
    },
    /// A recording.
    #[error(transparent)]
    Recording(#[from] RecordingError),
    /// The state folder.
    #[error(transparent)]
    State(#[from] StateError),
    /// The record of handled dead letters cannot be used.
    #[error(transparent)]
    Handled(#[from] HandledError),
    /// The outbox.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A row was not taken by the outbox.
    #[error(transparent)]
    Report(#[from] ReportError),
    /// The disk of the outbox failed.
    #[error("failed to write the outbox: {message}; fix the disk and run the replay again")]
    Disk {
        /// Description of the disk error.
        message: String,
    },
    /// The node will not have this gateway, and only a person can mend that.
    #[error("the node refused this gateway ({code}): {message}")]
    GatewayRefused {
        /// Stable code.
        code: String,
        /// For people.
        message: String,
    },
    /// Rows were refused for good.
    #[error(transparent)]
    RowsRefused(#[from] Refused),
    /// Stopped on request.
    #[error("stopped at {acked} of {rows} rows acked ({reported} queued or sent); run the replay again to resume")]
    Stopped {
        /// Rows of all recordings.
        rows: u64,
        /// Rows reported.
        reported: u64,
        /// Rows acked.
        acked: u64,
    },
}
