//! The client's error types.

use mqtt_proto::v5::ErrorV5;

use crate::limits::QUEUED_MAX;

/// A fatal error, after which the client must be dropped. Reason codes are given by their MQTT names.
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
    /// The broker sent an invalid packet, or a response that matches no request.
    #[error("malformed MQTT packet from the broker: {0}")]
    Malformed(String),
    /// The broker refused MQTT 5.
    #[error("the broker does not support MQTT 5")]
    UnsupportedVersion,
    /// The broker refused the login, with this code.
    #[error("the broker refused the connection: {0}")]
    ConnectionRefused(String),
    /// The broker refused a message. Returned to callers that do not handle refusals individually.
    #[error(transparent)]
    MessageRefused(#[from] Refusal),
    /// An MQTT 5 broker ended the connection, with this reason code and the broker's unsanitized explanation.
    #[error("the broker disconnected: {0}")]
    Disconnected(String),
    /// A topic filter is invalid.
    #[error("{0} is not a valid MQTT topic")]
    InvalidTopic(String),
    /// A packet exceeds the size limit of the broker or of MQTT. Holds the limit, in bytes.
    #[error("the packet exceeds the broker's limit of {0} bytes")]
    TooLarge(usize),
    /// The send queue is full, because the broker is not keeping up.
    #[error("more than {QUEUED_MAX} packets are waiting to be sent to the broker")]
    QueueFull,
}

impl Error {
    /// Returns whether an MQTT 5 login may have failed because the broker supports only an older version. Such a broker
    /// responds in its own format, or closes the connection.
    pub const fn suggests_older_broker(&self) -> bool {
        matches!(
            self,
            Self::UnsupportedVersion | Self::Malformed(_) | Self::Closed | Self::Io(_) | Self::Disconnected(_)
        )
    }
}

/// A published message that the broker refused, or that was not sent because it exceeds the broker's limits or has an
/// invalid topic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the broker refused the message on {topic}: {code}")]
pub struct Refusal {
    /// The number that [`Client::publish`](crate::Client::publish) returned.
    pub number: u64,
    /// The message's topic.
    pub topic: String,
    /// The name of the reason code.
    pub code: String,
    /// The broker's unsanitized explanation, or the client's own explanation of a size limit. May be empty.
    pub reason: String,
    /// Whether the same message would be refused again.
    pub is_permanent: bool,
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
