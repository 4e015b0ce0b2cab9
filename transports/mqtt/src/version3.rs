//! Encodes and decodes the packets of MQTT 3.1 and 3.1.1.

use mqtt_proto::v3::{
    Connack, Connect as Connect3, ConnectReturnCode, Header, Packet as Written, PacketType, Publish as Publish3,
    Subscribe, Unsubscribe,
};
use mqtt_proto::{Error, Pid, QoS, QosPid, TopicName, VarBytes};

use crate::frame::FrameError;
use crate::packet::{
    ClientPacket, ConnackFailure, ConnectPacket, ConnectionParameters, MqttWill, PublishFlags, PublishPacket,
    RetainPolicy, SubscriptionRequest,
};

/// The SUBACK return code for a refused filter.
const SUBACK_FAILURE: u8 = 0x80;

impl From<Publish3> for PublishPacket {
    fn from(publish: Publish3) -> Self {
        Self { qos_pid: publish.qos_pid, topic: publish.topic_name, payload: Ok(publish.payload) }
    }
}

/// Decodes a PUBLISH, or its first bytes, which must include the topic and packet id.
pub(crate) fn decode_publish(first: u8, body: &[u8]) -> Result<Publish3, Error> {
    let header = Header::new_with(first, body.len() as u32, 0)?;
    Publish3::decode(body, &mut 0, header)
}

/// Decodes a CONNECT and the connection's parameters.
pub(crate) fn connect(body: &[u8]) -> Result<(ConnectPacket, ConnectionParameters), FrameError> {
    let at = &mut 0;
    let connect = Connect3::decode(body, at)?;
    check_no_trailing_bytes(body, *at)?;
    let parameters = ConnectionParameters::of_version3(!connect.clean_session);
    let connect = ConnectPacket {
        protocol: connect.protocol,
        client_id: connect.client_id,
        user: connect.username,
        password: connect.password,
        keep_alive_seconds: connect.keep_alive,
        clean: connect.clean_session,
        will: connect.last_will.map(|will| MqttWill { qos: will.qos, topic: will.topic_name, payload: will.message }),
    };
    Ok((connect, parameters))
}

/// Decodes any packet but a CONNECT.
pub(crate) fn decode(first: u8, body: &[u8]) -> Result<ClientPacket, FrameError> {
    let header = Header::new_with(first, body.len() as u32, 0)?;
    let at = &mut 0;
    let packet = match header.typ {
        PacketType::Publish => ClientPacket::Publish(Publish3::decode(body, at, header)?.into()),
        PacketType::Subscribe => {
            let Subscribe { pid, topics } = Subscribe::decode(body, at, header)?;
            let wanted = |(filter, qos)| SubscriptionRequest { filter, qos, current: RetainPolicy::Always };
            ClientPacket::Subscribe { packet: pid, filters: topics.into_iter().map(wanted).collect() }
        }
        PacketType::Unsubscribe => {
            let Unsubscribe { pid, topics } = Unsubscribe::decode(body, at, header)?;
            ClientPacket::Unsubscribe { packet: pid, filters: topics }
        }
        PacketType::Puback => {
            let Some(&[high, low]) = body.first_chunk() else { return Err(Error::InvalidRemainingLength.into()) };
            *at = 2;
            ClientPacket::Puback(Pid::try_from(u16::from_be_bytes([high, low]))?)
        }
        PacketType::Pingreq => ClientPacket::Pingreq,
        PacketType::Disconnect => ClientPacket::Disconnect,
        _ => return Err(FrameError::NotForServers),
    };

    check_no_trailing_bytes(body, *at)?;
    Ok(packet)
}

/// Checks that no bytes follow the packet.
pub(crate) fn check_no_trailing_bytes(body: &[u8], read: usize) -> Result<(), FrameError> {
    if read == body.len() { Ok(()) } else { Err(FrameError::Trailing) }
}

pub(crate) fn connack(is_resumed: bool) -> Result<VarBytes, Error> {
    Written::from(Connack::new(is_resumed, ConnectReturnCode::Accepted)).encode()
}

pub(crate) fn denied(denial: ConnackFailure) -> Result<VarBytes, Error> {
    let code = match denial {
        ConnackFailure::Version => ConnectReturnCode::UnacceptableProtocolVersion,
        ConnackFailure::Identifier => ConnectReturnCode::IdentifierRejected,
        ConnackFailure::Unauthorized | ConnackFailure::EnhancedAuth => ConnectReturnCode::NotAuthorized,
        ConnackFailure::Unavailable => ConnectReturnCode::ServerUnavailable,
    };
    Written::from(Connack::new(false, code)).encode()
}

pub(crate) fn publish(
    qos_pid: QosPid,
    flags: PublishFlags,
    topic: TopicName,
    payload: Vec<u8>,
) -> Result<VarBytes, Error> {
    Written::from(Publish3 { retain: flags.retain, dup: flags.dup, ..Publish3::new(qos_pid, topic, payload.into()) })
        .encode()
}

pub(crate) fn puback(packet: Pid) -> Result<VarBytes, Error> {
    Written::Puback(packet).encode()
}

/// Encodes a SUBACK by hand, because mqtt-proto 0.4.0 encodes a failure as 3, which is not a valid return code.
pub(crate) fn suback(packet: Pid, granted: &[Option<QoS>]) -> Vec<u8> {
    let mut suback = vec![0x90, 2 + granted.len() as u8];
    suback.extend(packet.value().to_be_bytes());
    suback.extend(granted.iter().map(|qos| qos.map_or(SUBACK_FAILURE, |qos| qos as u8)));
    suback
}

pub(crate) fn unsuback(packet: Pid) -> Result<VarBytes, Error> {
    Written::Unsuback(packet).encode()
}
