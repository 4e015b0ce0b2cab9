//! Encodes and decodes the packets of both protocol versions, behind version-independent types.

use bytes::Bytes;
use mqtt_proto::v5::{ConnackProperties, ConnectReasonCode, PubackReasonCode, SubscribeReasonCode};
use mqtt_proto::{Pid, QoS, QosPid, TopicFilter, TopicName, VarBytes, v3, v5};

use crate::error::Error;
use crate::limits::IN_FLIGHT_MAX;
use crate::wire::{Frame, varint};

/// A version of MQTT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// MQTT 3.1.1.
    V3,
    /// MQTT 5, which lets a broker refuse an individual message.
    V5,
}

/// The contents of a CONNECT packet. Each string must be shorter than 64 KiB.
#[derive(Clone, Copy)]
pub struct Login<'a> {
    /// The protocol version.
    pub version: Version,
    /// The client id. If two connections use the same id, the broker closes the older connection.
    pub client_id: &'a str,
    /// Whether to start a clean session. If `false`, the broker keeps the subscriptions and queues messages while the
    /// client is offline.
    pub is_clean: bool,
    /// The time in seconds after which the broker may close an idle connection.
    pub keep_alive_s: u16,
    /// The user name.
    pub user: Option<&'a str>,
    /// The password. If it is set and `user` is not, an empty user name is sent.
    pub password: Option<&'a [u8]>,
}

/// A message from the broker.
#[derive(Debug)]
pub struct Message {
    /// The topic.
    pub topic: String,
    /// The payload; `None` if the packet exceeded 256 KiB and its payload was skipped.
    pub payload: Option<Bytes>,
    /// Whether this is a retained message, which the broker had stored before the subscription.
    pub is_retained: bool,
    /// The packet id to acknowledge; `None` for a message at QoS 0.
    pub id: Option<Pid>,
}

/// A packet from the broker.
pub(crate) enum Incoming {
    Connected(Box<ConnackProperties>),
    Message(Message),
    Accepted(Pid),
    Refused {
        id: Pid,
        code: PubackReasonCode,
        reason: String,
    },
    /// A SUBACK for one filter. Holds the name of the reason code if the subscription was refused.
    Subscribed(Pid, Option<String>),
    Pong,
    Other,
}

impl Login<'_> {
    pub(crate) fn encode(&self) -> Result<VarBytes, mqtt_proto::Error> {
        let username = self.user.or(self.password.map(|_| "")).map(Into::into);
        let password = self.password.map(Bytes::copy_from_slice);
        match self.version {
            Version::V3 => {
                let connect = v3::Connect::new(self.client_id.into(), self.keep_alive_s);
                v3::Packet::from(v3::Connect { clean_session: self.is_clean, username, password, ..connect }).encode()
            }
            Version::V5 => {
                let mut connect = v5::Connect::new(self.client_id.into(), self.keep_alive_s);
                // Do not announce a maximum packet size, because the broker would silently drop larger messages.
                connect.properties.receive_max = Some(IN_FLIGHT_MAX);
                connect.properties.session_expiry_interval = (!self.is_clean).then_some(u32::MAX);
                v5::Packet::from(v5::Connect { clean_start: self.is_clean, username, password, ..connect }).encode()
            }
        }
    }
}

impl Version {
    pub(crate) fn publish(self, id: QosPid, topic: TopicName, payload: Bytes) -> Result<VarBytes, mqtt_proto::Error> {
        match self {
            Self::V3 => v3::Packet::from(v3::Publish::new(id, topic, payload)).encode(),
            Self::V5 => v5::Packet::from(v5::Publish::new(id, topic, payload)).encode(),
        }
    }

    pub(crate) fn subscribe(self, pid: Pid, filter: TopicFilter) -> Result<VarBytes, mqtt_proto::Error> {
        // Make MQTT 5 behave like 3.1.1: mark a message as retained only if it was stored before the subscription.
        let options =
            v5::SubscriptionOptions { retain_as_published: false, ..v5::SubscriptionOptions::new(QoS::Level1) };
        match self {
            Self::V3 => v3::Packet::from(v3::Subscribe { pid, topics: vec![(filter, QoS::Level1)] }).encode(),
            Self::V5 => v5::Packet::from(v5::Subscribe::new(pid, vec![(filter, options)])).encode(),
        }
    }

    pub(crate) fn unsubscribe(self, pid: Pid, filter: TopicFilter) -> Result<VarBytes, mqtt_proto::Error> {
        match self {
            Self::V3 => v3::Packet::from(v3::Unsubscribe { pid, topics: vec![filter] }).encode(),
            Self::V5 => v5::Packet::from(v5::Unsubscribe::new(pid, vec![filter])).encode(),
        }
    }

    /// Decodes a packet. Returns an error for a packet that refuses the connection or disconnects.
    pub(crate) fn decode(self, frame: &Frame) -> Result<Incoming, Error> {
        let header = v3::Header::new_with(frame.type_and_flags, frame.body.len() as u32, 0)?;
        match self {
            _ if header.typ == v3::PacketType::Publish => self.decode_message(header, frame).map(Incoming::Message),
            Self::V3 => decode_v3(header, &frame.body),
            Self::V5 => decode_v5(frame),
        }
    }

    /// Decodes a PUBLISH, and skips its MQTT 5 properties unread. A broker forwards the publisher's properties, which
    /// may be wrong, and would redeliver the message on every new connection.
    fn decode_message(self, header: v3::Header, frame: &Frame) -> Result<Message, Error> {
        let v3::Publish { topic_name, payload, retain, qos_pid, .. } =
            v3::Publish::decode(&frame.body, &mut 0, header)?;
        let payload = match self {
            _ if frame.is_oversized => None,
            Self::V3 => Some(payload),
            Self::V5 => {
                let start =
                    varint(&payload).map(|(length, size)| length + size).filter(|start| *start <= payload.len());
                Some(payload.slice(start.ok_or(mqtt_proto::Error::InvalidRemainingLength)?..))
            }
        };
        Ok(Message { topic: topic_name.to_string(), payload, is_retained: retain, id: qos_pid.pid() })
    }
}

fn decode_v3(header: v3::Header, body: &[u8]) -> Result<Incoming, Error> {
    Ok(match (header.typ, body) {
        (v3::PacketType::Connack, _) => match v3::Connack::decode(body, &mut 0)?.code {
            v3::ConnectReturnCode::Accepted => Incoming::Connected(Box::default()),
            code => return Err(Error::ConnectionRefused(format!("{code:?}"))),
        },
        (v3::PacketType::Puback, &[high, low]) => Incoming::Accepted(u16::from_be_bytes([high, low]).try_into()?),
        (v3::PacketType::Suback, _) => {
            let v3::Suback { pid, topics } = v3::Suback::decode(body, &mut 0, header)?;
            Incoming::Subscribed(pid, topics.contains(&v3::SubscribeReturnCode::Failure).then(|| "Failure".to_owned()))
        }
        (v3::PacketType::Unsuback, _) => Incoming::Other,
        (v3::PacketType::Pingresp, _) => Incoming::Pong,
        (other, _) => return Err(Error::Malformed(format!("unexpected {other:?}"))),
    })
}

const PACKET_TOO_LARGE: u8 = 0x95;

fn decode_v5(Frame { type_and_flags, body, .. }: &Frame) -> Result<Incoming, Error> {
    let header = v5::Header::new_with(*type_and_flags, body.len() as u32, 0)?;
    match header.typ {
        v5::PacketType::Connack => {
            let connack = v5::Connack::decode(body, &mut 0, header)?;
            match connack.reason_code {
                ConnectReasonCode::Success => Ok(Incoming::Connected(Box::new(connack.properties))),
                ConnectReasonCode::UnsupportedProtocolVersion => Err(Error::UnsupportedVersion),
                code => Err(Error::ConnectionRefused(format!("{code:?}"))),
            }
        }
        v5::PacketType::Puback => {
            // Mosquitto refuses a message above its `message_size_limit` with this code, which the standard does not
            // allow in a PUBACK.
            if let [high, low, PACKET_TOO_LARGE, ..] = body[..] {
                let id = u16::from_be_bytes([high, low]).try_into()?;
                let reason = "the message is too large".to_owned();
                return Ok(Incoming::Refused { id, code: PubackReasonCode::PayloadFormatInvalid, reason });
            }

            let v5::Puback { pid: id, reason_code, properties } = v5::Puback::decode(body, &mut 0, header)?;
            if matches!(reason_code, PubackReasonCode::Success | PubackReasonCode::NoMatchingSubscribers) {
                return Ok(Incoming::Accepted(id));
            }
            let reason = properties.reason_string.as_deref().unwrap_or_default().to_owned();
            Ok(Incoming::Refused { id, code: reason_code, reason })
        }
        v5::PacketType::Suback => {
            use SubscribeReasonCode::{GrantedQoS0, GrantedQoS1, GrantedQoS2};
            let v5::Suback { pid, topics, .. } = v5::Suback::decode(body, &mut 0, header)?;
            let refusal = topics.iter().find(|code| !matches!(code, GrantedQoS0 | GrantedQoS1 | GrantedQoS2));
            Ok(Incoming::Subscribed(pid, refusal.map(|code| format!("{code:?}"))))
        }
        v5::PacketType::Unsuback => Ok(Incoming::Other),
        v5::PacketType::Disconnect => {
            let v5::Disconnect { reason_code, properties } = v5::Disconnect::decode(body, &mut 0, header)?;
            let reason = properties.reason_string.map_or_default(|reason| format!(": {reason}"));
            Err(Error::Disconnected(format!("{reason_code:?}{reason}")))
        }
        v5::PacketType::Pingresp => Ok(Incoming::Pong),
        other => Err(Error::Malformed(format!("unexpected {other:?}"))),
    }
}
