//! Encodes and decodes the packets of MQTT 5.
//!
//! Topic aliases are not offered, so using one is a protocol violation. The Payload Format Indicator is ignored.
//! `mqtt-proto` fails on a payload that is wrongly marked as UTF-8, and a device would retry that packet for ever.

use std::sync::Arc;

use mqtt_proto::v3::Publish as Publish3;
use mqtt_proto::v5::{
    Connack, ConnackProperties, Connect as Connect5, ConnectProperties, ConnectReasonCode, Disconnect,
    DisconnectProperties, DisconnectReasonCode, ErrorV5, Header, Packet as Written, PacketType, Puback,
    PubackProperties, PubackReasonCode, Publish as Publish5, PublishProperties, RetainHandling, Suback, Subscribe,
    SubscribeReasonCode, Unsuback, Unsubscribe, UnsubscribeReasonCode, WillProperties,
};
use mqtt_proto::{Error, Pid, QoS, QosPid, TopicName, VarBytes};
use twin_core::refusal::Refusal;

use crate::ended::{DisconnectReason, REPLACED, STOPPING};
use crate::frame::FrameError;
use crate::limits::{KEEP_ALIVE_MAX, REASON_CHARS_MAX};
use crate::packet::{
    ClientPacket, ConnackFailure, ConnectPacket, ConnectionParameters, MqttVersion, MqttWill, PublishFlags,
    PublishPacket, RetainPolicy, SessionState, SubscriptionRequest,
};
use crate::version3::{check_no_trailing_bytes, decode_publish};

/// Decodes a CONNECT and the connection's parameters.
pub(crate) fn connect(first: u8, body: &[u8]) -> Result<(ConnectPacket, ConnectionParameters), FrameError> {
    let at = &mut 0;
    let connect = match Connect5::decode(body, at, Header::new_with(first, body.len() as u32, 0)?) {
        Err(ErrorV5::InvalidPayloadFormat) => return connect(first, &without_will_properties(body)?),
        connect => connect?,
    };
    check_no_trailing_bytes(body, *at)?;
    let asked = connect.properties;
    if asked.receive_max == Some(0) || asked.max_packet_size == Some(0) {
        return Err(FrameError::Forbidden("Receive Maximum and Maximum Packet Size must not be 0"));
    }

    let parameters = ConnectionParameters {
        version: MqttVersion::Five,
        session_seconds: asked.session_expiry_interval.unwrap_or_default(),
        packet_bytes_max: asked.max_packet_size.map_or(usize::MAX, |bytes| bytes as usize),
        receive_max: asked.receive_max.unwrap_or(u16::MAX),
        // Request Problem Information defaults to true.
        wants_reasons: asked.request_problem_info != Some(false),
        wants_enhanced_auth: asked.auth_method.is_some(),
        wants_id: connect.client_id.is_empty(),
        keep_alive_seconds: connect.keep_alive,
    };

    let connect = ConnectPacket {
        protocol: connect.protocol,
        client_id: connect.client_id,
        user: connect.username,
        password: connect.password,
        keep_alive_seconds: connect.keep_alive,
        clean: connect.clean_start,
        will: connect.last_will.map(|will| MqttWill { qos: will.qos, topic: will.topic_name, payload: will.payload }),
    };

    Ok((connect, parameters))
}

/// Removes the will's properties, none of which the node uses, from a CONNECT that is well-formed up to the will's end.
fn without_will_properties(body: &[u8]) -> Result<Vec<u8>, ErrorV5> {
    // The protocol's name and level, the flags and the keep-alive interval take ten bytes.
    let mut at = 10;
    ConnectProperties::decode(body, &mut at, PacketType::Connect)?;
    let client_id_bytes = u16::from_be_bytes([body[at], body[at + 1]]);
    at += 2 + usize::from(client_id_bytes);

    let head = &body[..at];
    WillProperties::decode(body, &mut at)?;
    Ok([head, &[0], &body[at..]].concat())
}

/// Decodes any packet but a CONNECT. A DISCONNECT may change the session expiry interval in `parameters`.
pub(crate) fn decode(
    first: u8,
    body: &[u8],
    parameters: &mut ConnectionParameters,
) -> Result<ClientPacket, FrameError> {
    let header = Header::new_with(first, body.len() as u32, 0)?;
    let at = &mut 0;
    let packet = match header.typ {
        PacketType::Publish => {
            // The packet has the layout of MQTT 3, with the properties in front of the payload.
            let Publish3 { qos_pid, topic_name, payload, .. } = decode_publish(first, body)?;
            if PublishProperties::decode(&payload, at, header.typ)?.topic_alias.is_some() {
                return Err(FrameError::TopicAlias);
            }
            let payload = Ok(payload.slice(*at..));
            return Ok(ClientPacket::Publish(PublishPacket { qos_pid, topic: topic_name, payload }));
        }
        PacketType::Subscribe => {
            let Subscribe { pid, properties, topics } = Subscribe::decode(body, at, header)?;
            if properties.subscription_id.is_some() {
                return Err(FrameError::SubscriptionId);
            }
            let filters = topics.into_iter().map(|(filter, options)| {
                let current = match options.retain_handling {
                    RetainHandling::SendAtSubscribe => RetainPolicy::Always,
                    RetainHandling::SendAtSubscribeIfNotExist => RetainPolicy::IfNew,
                    RetainHandling::DoNotSend => RetainPolicy::Never,
                };
                SubscriptionRequest { filter, qos: options.max_qos, current }
            });
            ClientPacket::Subscribe { packet: pid, filters: filters.collect() }
        }
        PacketType::Unsubscribe => {
            let Unsubscribe { pid, topics, .. } = Unsubscribe::decode(body, at, header)?;
            ClientPacket::Unsubscribe { packet: pid, filters: topics }
        }
        // The reason code is ignored: the client has received the message in any case.
        PacketType::Puback => ClientPacket::Puback(Puback::decode(body, at, header)?.pid),
        PacketType::Pingreq => ClientPacket::Pingreq,
        PacketType::Disconnect => {
            let Disconnect { reason_code, properties } = Disconnect::decode(body, at, header)?;
            let asked = properties.session_expiry_interval;
            if parameters.session_seconds == 0 && asked.is_some_and(|seconds| seconds > 0) {
                return Err(FrameError::Forbidden(
                    "DISCONNECT cannot set a Session Expiry Interval if it was 0 in CONNECT",
                ));
            }
            parameters.session_seconds = asked.unwrap_or(parameters.session_seconds);
            // Any reason code other than Normal disconnection causes the will to be published.
            let is_normal = reason_code == DisconnectReasonCode::NormalDisconnect;
            if is_normal { ClientPacket::Disconnect } else { ClientPacket::DisconnectWithWill }
        }
        _ => return Err(FrameError::NotForServers),
    };

    check_no_trailing_bytes(body, *at)?;
    Ok(packet)
}

/// Encodes a successful CONNACK. `name` is assigned as the client id if the client sent no id. `packet_bytes_max` is
/// the largest packet size that the client may send.
pub(crate) fn connack(
    parameters: &ConnectionParameters,
    state: SessionState,
    name: &str,
    packet_bytes_max: usize,
) -> Result<VarBytes, Error> {
    let keep_alive_max = KEEP_ALIVE_MAX.as_secs() as u16;
    let has_keep_alive = (1..=keep_alive_max).contains(&parameters.keep_alive_seconds);
    let properties = ConnackProperties {
        // Omitted if the client gets the session expiry interval that it requested, or if it requested 0.
        session_expiry_interval: Some(state.kept_seconds)
            .filter(|kept| parameters.session_seconds > 0 && parameters.session_seconds != *kept),
        max_qos: Some(QoS::Level1),
        max_packet_size: Some(packet_bytes_max as u32),
        assigned_client_id: parameters.wants_id.then(|| name.into()),
        subscription_id_available: Some(false),
        shared_subscription_available: Some(false),
        server_keep_alive: (!has_keep_alive).then_some(keep_alive_max),
        ..ConnackProperties::default()
    };
    let reason_code = ConnectReasonCode::Success;
    Written::from(Connack { session_present: state.is_resumed, reason_code, properties }).encode()
}

/// Encodes a refusing CONNACK. It has no reason string, so that an unauthenticated client learns nothing about devices
/// and their keys.
pub(crate) fn denied(denial: ConnackFailure) -> Result<VarBytes, Error> {
    let code = match denial {
        ConnackFailure::Version => ConnectReasonCode::UnsupportedProtocolVersion,
        ConnackFailure::Identifier => ConnectReasonCode::ClientIdentifierNotValid,
        ConnackFailure::Unauthorized => ConnectReasonCode::NotAuthorized,
        ConnackFailure::EnhancedAuth => ConnectReasonCode::BadAuthMethod,
        ConnackFailure::Unavailable => ConnectReasonCode::ServerUnavailable,
    };
    Written::from(Connack::new(false, code)).encode()
}

pub(crate) fn publish(
    qos_pid: QosPid,
    flags: PublishFlags,
    topic: TopicName,
    payload: Vec<u8>,
) -> Result<VarBytes, Error> {
    Written::from(Publish5 { retain: flags.retain, dup: flags.dup, ..Publish5::new(qos_pid, topic, payload.into()) })
        .encode()
}

/// Encodes a PUBACK, with an error code if the message was refused.
pub(crate) fn puback(
    parameters: &ConnectionParameters,
    packet: Pid,
    refusal: Option<&Refusal>,
) -> Result<VarBytes, Error> {
    let Some(refusal) = refusal else { return Written::from(Puback::new_success(packet)).encode() };
    let reason_code = match refusal {
        Refusal::TooLarge { .. } | Refusal::Busy { .. } | Refusal::KeysUsedUp { .. } => PubackReasonCode::QuotaExceeded,
        Refusal::Invalid { .. } => PubackReasonCode::PayloadFormatInvalid,
        _ => PubackReasonCode::ImplementationSpecificError,
    };
    refusing_puback(parameters, packet, reason_code, refusal)
}

/// Encodes a PUBACK that refuses a message because the client may not publish to its topic.
pub(crate) fn forbidding_puback(parameters: &ConnectionParameters, packet: Pid, why: &str) -> Result<VarBytes, Error> {
    refusing_puback(parameters, packet, PubackReasonCode::NotAuthorized, &why)
}

fn refusing_puback(
    parameters: &ConnectionParameters,
    packet: Pid,
    reason_code: PubackReasonCode,
    why: &impl ToString,
) -> Result<VarBytes, Error> {
    let mut puback = Puback::new(packet, reason_code);
    let code_alone = Written::from(puback.clone()).encode()?;
    if !parameters.wants_reasons {
        return Ok(code_alone);
    }
    puback.properties = PubackProperties { reason_string: Some(reason(why)), ..PubackProperties::default() };
    let whole = Written::from(puback).encode()?;
    Ok(if whole.as_ref().len() <= parameters.packet_bytes_max { whole } else { code_alone })
}

pub(crate) fn suback(packet: Pid, granted: &[Option<QoS>]) -> Result<VarBytes, Error> {
    let code = |qos: &Option<QoS>| match qos {
        Some(QoS::Level0) => SubscribeReasonCode::GrantedQoS0,
        Some(_) => SubscribeReasonCode::GrantedQoS1,
        None => SubscribeReasonCode::NotAuthorized,
    };
    Written::from(Suback::new(packet, granted.iter().map(code).collect())).encode()
}

pub(crate) fn unsuback(packet: Pid, filters: usize) -> Result<VarBytes, Error> {
    Written::from(Unsuback::new(packet, vec![UnsubscribeReasonCode::Success; filters])).encode()
}

/// Encodes the DISCONNECT to send before closing. Returns `None` if the connection is lost, the client has
/// disconnected, or the packet exceeds the client's maximum packet size.
pub(crate) fn disconnect(parameters: &ConnectionParameters, ended: &DisconnectReason) -> Option<VarBytes> {
    let reason_code = match ended {
        DisconnectReason::Lost | DisconnectReason::Left => return None,
        DisconnectReason::Closed(why) if why == REPLACED => DisconnectReasonCode::SessionTakenOver,
        DisconnectReason::Closed(why) if why == STOPPING => DisconnectReasonCode::ServerShuttingDown,
        DisconnectReason::Closed(_) => DisconnectReasonCode::AdministrativeAction,
        DisconnectReason::Silent(_) => DisconnectReasonCode::KeepAliveTimeout,
        DisconnectReason::Slow => DisconnectReasonCode::UnspecifiedError,
        DisconnectReason::QoS2 => DisconnectReasonCode::QoSNotSupported,
        DisconnectReason::Forbidden(_) => DisconnectReasonCode::NotAuthorized,
        DisconnectReason::NotTaken(_) => DisconnectReasonCode::ServerBusy,
        DisconnectReason::Frame(error) => match error {
            FrameError::TooLarge { .. } => DisconnectReasonCode::PacketTooLarge,
            FrameError::Malformed(_) | FrameError::Malformed5(_) | FrameError::Trailing => {
                DisconnectReasonCode::MalformedPacket
            }
            FrameError::TopicAlias => DisconnectReasonCode::TopicAliasInvalid,
            FrameError::SubscriptionId => DisconnectReasonCode::SubscriptionIdentifiersNotSupported,
            FrameError::NotForServers | FrameError::Forbidden(_) => DisconnectReasonCode::ProtocolError,
        },
    };

    let mut disconnect = Disconnect::new(reason_code);
    disconnect.properties = DisconnectProperties { reason_string: Some(reason(ended)), ..Default::default() };

    let fits = |packet: &VarBytes| packet.as_ref().len() <= parameters.packet_bytes_max;
    let whole = Written::from(disconnect).encode().ok().filter(fits);
    whole.or_else(|| Written::from(Disconnect::new(reason_code)).encode().ok().filter(fits))
}

fn reason(why: &impl ToString) -> Arc<str> {
    // Remove control characters, because a client may refuse a packet that contains them.
    why.to_string().chars().filter(|char| !char.is_control()).take(REASON_CHARS_MAX).collect::<String>().into()
}

impl From<ErrorV5> for FrameError {
    fn from(error: ErrorV5) -> Self {
        Self::Malformed5(error)
    }
}
