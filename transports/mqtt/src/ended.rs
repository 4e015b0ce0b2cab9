//! The reasons why a session ends.

use std::time::Duration;

use twin_core::refusal::Refusal;

use crate::frame::FrameError;

/// Reason for closing a connection that a newer connection of the same device has replaced.
pub(crate) const REPLACED: &str = "the device opened a newer connection";
/// Reason for closing all connections when the node stops.
pub(crate) const STOPPING: &str = "the node is shutting down";

/// Reason for closing a connection whose twin was deleted.
pub(crate) const DELETED: &str = "the device was deleted";

/// Reason for closing a connection whose SAS token has expired.
pub(crate) const TOKEN_ENDED: &str = "the device's token has expired";
/// Reason for closing a connection whose key is no longer accepted, as after a rotation of the master key.
pub(crate) const KEY_REPLACED: &str = "the device's key was replaced";
/// Reason for closing a connection whose device was disabled.
pub(crate) const DISABLED: &str = "the device is disabled";
/// Reason for closing a connection whose device was registered with other credentials.
pub(crate) const OTHER_CREDENTIALS: &str = "the device's credentials have changed";

/// Reason for closing a connection whose group credential was deleted, or edited to exclude the device.
pub(crate) const GROUP_ENDED: &str = "the device's group credential no longer admits it";

/// Why a session has ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DisconnectReason {
    #[error("the connection was lost")]
    Lost,
    #[error("the device sent DISCONNECT")]
    Left,
    #[error("{0}")]
    Closed(String),
    #[error("keep-alive timeout: the device was silent for {0:?}")]
    Silent(Duration),
    #[error("the device is not reading the data sent to it")]
    Slow,
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("QoS 2 is not supported: use QoS 1")]
    QoS2,
    #[error("{0}")]
    Forbidden(String),
    #[error("the node could not accept a message: {0}")]
    NotTaken(Refusal),
}

impl DisconnectReason {
    /// Whether the node closed the connection because the device's login is no longer valid.
    pub(crate) fn is_login_ended(&self) -> bool {
        matches!(self, Self::Closed(why) if [TOKEN_ENDED, KEY_REPLACED, DISABLED, OTHER_CREDENTIALS, GROUP_ENDED].contains(&why.as_str()))
    }
}
