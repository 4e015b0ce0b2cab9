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

/// A CONNECT packet, including the identity that the client claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConnectPacket {
    pub(crate) protocol: Protocol,
    pub(crate) client_id: Arc<str>,
    pub(crate) user: Option<Arc<str>>,
    pub(crate) password: Option<Bytes>,
    /// The requested keep-alive interval. 0 requests no keep-alive, and is treated as `KEEP_ALIVE_MAX`.
    pub(crate) keep_alive_seconds: u16,
    /// The client asks for a clean session, without state from earlier connections.
    pub(crate) clean: bool,
    pub(crate) will: Option<MqttWill>,
}

/// The message to publish for a client when its connection ends without a normal DISCONNECT.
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
    /// Send retained messages only if the subscription is new.
    IfNew,
    Never,
}

/// The protocol version, which determines how packets are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MqttVersion {
    /// MQTT 3.1 and 3.1.1.
    Three,
    Five,
}

/// The state of a client's session, as the CONNACK reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionState {
    /// Whether the session of an earlier connection is resumed.
    pub(crate) is_resumed: bool,
    /// Seconds for which the session outlives the connection; [`u32::MAX`] means forever.
    pub(crate) kept_seconds: u32,
}

/// A connection's parameters, from the client's CONNECT or the defaults of its protocol version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionParameters {
    pub(crate) version: MqttVersion,
    /// The requested session expiry interval, in seconds; 0 if the session ends with the connection.
    pub(crate) session_seconds: u32,
    /// The largest packet that the client accepts.
    pub(crate) packet_bytes_max: usize,
    /// The maximum number of unacknowledged QoS 1 messages that the client accepts (Receive Maximum).
    pub(crate) receive_max: u16,
    /// The keep-alive interval that the client requested, needed to build an MQTT 5 CONNACK. 0 if the client requested
    /// no keep-alive, and always 0 under MQTT 3.
    pub(crate) keep_alive_seconds: u16,
    /// Whether the client accepts reason strings in a PUBACK (Request Problem Information).
    pub(crate) wants_reasons: bool,
    /// Whether the client requests MQTT 5's enhanced authentication.
    pub(crate) wants_enhanced_auth: bool,
    /// Whether the client sent no client id, so that the server must assign one.
    pub(crate) wants_id: bool,
}

impl ConnectionParameters {
    /// The parameters of an MQTT 3 connection. `lasts` is true if the session outlives the connection.
    pub(crate) fn of_version3(lasts: bool) -> Self {
        Self {
            version: MqttVersion::Three,
            session_seconds: if lasts { u32::MAX } else { 0 },
            packet_bytes_max: usize::MAX,
            receive_max: u16::MAX,
            keep_alive_seconds: 0,
            wants_reasons: false,
            wants_enhanced_auth: false,
            wants_id: false,
        }
    }
}

/// A PUBLISH packet.
#[derive(Debug, PartialEq)]
pub(crate) struct PublishPacket {
    pub(crate) qos_pid: QosPid,
    pub(crate) topic: TopicName,
    /// The payload, or a refusal if it was too large and has been discarded.
    pub(crate) payload: Result<Bytes, Refusal>,
}

/// The flags of a PUBLISH to a client.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PublishFlags {
    pub(crate) retain: bool,
    /// The message is a redelivery.
    pub(crate) dup: bool,
}

/// Why a CONNECT is refused, as the CONNACK reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnackFailure {
    Version,
    Identifier,
    Unauthorized,
    /// The client requests MQTT 5's enhanced authentication, which is not supported.
    EnhancedAuth,
    Unavailable,
}
