//! The failures of a client.

use mqtt_proto::v5::ErrorV5;

use crate::limits::QUEUED_MAX;

/// A failure, after which the client must be dropped. A `code` is the name of an MQTT reason code.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The stream failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The stream ended.
    #[error("the broker closed the connection")]
    Closed,
    /// The broker sent nothing for 30 seconds.
    #[error("the MQTT broker is not responding")]
    Silent,
    /// The broker sent a packet that is invalid, or that answers no request.
    #[error("malformed MQTT packet from the broker: {0}")]
    Malformed(String),
    /// The broker refused MQTT 5.
    #[error("the broker does not support MQTT 5")]
    UnsupportedVersion,
    /// The broker refused the login, with this code.
    #[error("the broker refused the connection: {0}")]
    ConnectionRefused(String),
    /// The broker refused at least one topic filter.
    #[error("the broker refused a subscription")]
    SubscriptionRefused,
    /// An MQTT 5 broker refused a published message.
    #[error("the broker refused the message on {topic}: {code}")]
    MessageRefused {
        /// The message's topic.
        topic: String,
        /// The reason code.
        code: String,
        /// The broker's unfiltered explanation, which may be empty.
        reason: String,
    },
    /// An MQTT 5 broker ended the connection, with this code and unfiltered explanation.
    #[error("the broker disconnected: {0}")]
    Disconnected(String),
    /// A topic or topic filter cannot be sent.
    #[error("{0} is not a valid MQTT topic")]
    InvalidTopic(String),
    /// A packet exceeds the limit of the broker or of MQTT, in bytes.
    #[error("the packet exceeds the broker's limit of {0} bytes")]
    TooLarge(usize),
    /// The broker does not keep up.
    #[error("more than {QUEUED_MAX} packets are waiting to be sent to the broker")]
    QueueFull,
}

impl From<mqtt_proto::Error> for Error {
    fn from(error: mqtt_proto::Error) -> Self {
        Self::Malformed(error.to_string())
    }
}

impl From<ErrorV5> for Error {
    fn from(error: ErrorV5) -> Self {
        Self::Malformed(error.to_string())
    }
}
