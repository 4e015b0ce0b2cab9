//! Why sessions end.

use std::time::Duration;

use twin_core::refusal::Refusal;

use crate::frame::FrameError;

/// Said of a connection when a newer one of the device takes its place.
pub(crate) const REPLACED: &str = "the device has signed in anew";
/// Said of all connections then.
pub(crate) const STOPPING: &str = "the node stops";

/// Why a session is over.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DisconnectReason {
    #[error("the connection was lost")]
    Lost,
    #[error("the device took its leave")]
    Left,
    #[error("{0}")]
    Closed(String),
    #[error("the device was silent for {0:?}")]
    Silent(Duration),
    #[error("the device does not read what it is sent")]
    Slow,
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("a message with QoS 2: use 1")]
    QoS2,
    #[error("{0}")]
    Forbidden(String),
    #[error("a message could not be taken: {0}")]
    NotTaken(Refusal),
}
