//! The packets that clients send, independent of the MQTT version.

use std::sync::Arc;

use bytes::Bytes;
use mqtt_proto::{Pid, Protocol, QoS, QosPid, TopicFilter, TopicName};
use twin_core::refusal::Refusal;

/// A packet that a client may send.
#[derive(Debug, PartialEq)]
pub(crate) enum ClientPacket {
    Connect(ConnectPacket),
    Publish(PublishPacket),
    Puback(Pid),
    Subscribe { packet: Pid, filters: Vec<SubscriptionRequest> },
    Unsubscribe { packet: Pid, filters: Vec<TopicFilter> },
    Pingreq,
    Disconnect,
    DisconnectWithWill,
}

/// A CONNECT packet: the identity that a client claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConnectPacket {
    pub(crate) protocol: Protocol,
    pub(crate) client_id: Arc<str>,
    pub(crate) user: Option<Arc<str>>,
    pub(crate) password: Option<Bytes>,
    /// 0: none is asked for.
    pub(crate) keep_alive_seconds: u16,
    /// The client asks for a clean session, without state from earlier connections.
    pub(crate) clean: bool,
    pub(crate) will: Option<MqttWill>,
}

/// The message to publish for a client when its connection ends without a DISCONNECT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MqttWill {
    pub(crate) qos: QoS,
    pub(crate) topic: TopicName,
    pub(crate) payload: Bytes,
}

/// A subscription that a client asks for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SubscriptionRequest {
    pub(crate) filter: TopicFilter,
    pub(crate) qos: QoS,
    pub(crate) current: RetainPolicy,
}

/// The rule for whether a new subscriber is sent retained messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetainPolicy {
    Always,
    /// Only if the client had not subscribed before.
    IfNew,
    Never,
}

/// How packets are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MqttVersion {
    /// MQTT 3.1 and 3.1.1.
    Three,
    Five,
}

/// State of a client's session when the client is let in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionState {
    /// The session is that of an earlier connection.
    pub(crate) is_resumed: bool,
    /// Seconds for which the session outlives the connection; [`u32::MAX`]: for good.
    pub(crate) kept_seconds: u32,
}

/// How a client wants to be spoken to, as its CONNECT says or its version has it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionParameters {
    pub(crate) version: MqttVersion,
    /// Seconds for which the client's session is to outlive the connection; 0: not at all.
    pub(crate) session_seconds: u32,
    /// Largest packet that the client takes.
    pub(crate) packet_bytes_max: usize,
    /// Messages with QoS 1 that it takes before it confirms one.
    pub(crate) receive_max: u16,
    /// 0: none is asked for.
    pub(crate) keep_alive_seconds: u16,
    /// Whether the client wants reasons in words, also where a message was refused.
    pub(crate) wants_reasons: bool,
    /// The client asks for authentication in more than one packet.
    pub(crate) wants_exchange: bool,
    /// The client sent no client id.
    pub(crate) wants_id: bool,
}

impl ConnectionParameters {
    /// `lasts`: its session outlives the connection.
    pub(crate) fn of_version3(lasts: bool) -> Self {
        Self {
            version: MqttVersion::Three,
            session_seconds: if lasts { u32::MAX } else { 0 },
            packet_bytes_max: usize::MAX,
            receive_max: u16::MAX,
            keep_alive_seconds: 0,
            wants_reasons: false,
            wants_exchange: false,
            wants_id: false,
        }
    }
}

/// A PUBLISH packet.
#[derive(Debug, PartialEq)]
pub(crate) struct PublishPacket {
    pub(crate) qos_pid: QosPid,
    pub(crate) topic: TopicName,
    /// Refused where it was too large to be kept.
    pub(crate) payload: Result<Bytes, Refusal>,
}

/// Why a client is not let in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnackFailure {
    Version,
    Identifier,
    Unauthorized,
    /// The client asks for authentication in more than one packet, which is not supported.
    Exchange,
    Unavailable,
}
