//! Splits a byte stream into MQTT packets.

use std::io;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, BytesMut};
use mqtt_proto::Protocol;
use mqtt_proto::v5::ErrorV5;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use twin_core::refusal::Refusal;

use crate::limits::{ANSWER_TIMEOUT, PACKET_BYTES_MAX, READ_BYTES, SKIPPED_BYTES_MAX, SKIPPED_TOPIC_BYTES_MAX};
use crate::packet::{ClientPacket, ConnectionParameters, MqttVersion, PublishPacket};
use crate::{version3, version5};

/// First byte of a CONNECT.
const CONNECT: u8 = 0x10;

/// The reasons why received bytes are not a valid client packet.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("the packet has {bytes} bytes, the limit is {max}")]
    TooLarge { bytes: usize, max: usize },
    #[error("malformed MQTT 3.1.1 packet: {0}")]
    Malformed(#[from] mqtt_proto::Error),
    #[error("malformed MQTT 5 packet: {0}")]
    Malformed5(ErrorV5),
    #[error("malformed MQTT packet: trailing bytes after the end of a packet")]
    Trailing,
    #[error("unexpected packet type: server-only and QoS 2 packets are not accepted")]
    NotForServers,
    #[error("topic aliases are not supported")]
    TopicAlias,
    #[error("subscription identifiers are not supported")]
    SubscriptionId,
    #[error("protocol violation: {0}")]
    Forbidden(&'static str),
}

/// Buffers received bytes and decodes packets from them.
///
/// **Invariant:** its memory grows with the bytes received, never with the length that a header declares.
#[derive(Debug)]
pub(crate) struct PacketDecoder {
    buffer: BytesMut,
    bytes_max: usize,
    skipping: Option<OversizedMessage>,
    parameters: ConnectionParameters,
    /// The memory budget, in bytes, for packets larger than [`PACKET_BYTES_MAX`]. Shared by all connections.
    budget: Option<Arc<Semaphore>>,
    /// This connection's share of the budget for the packet that is being read.
    reserved: Option<OwnedSemaphorePermit>,
    /// The share of the budget for the last decoded packet, held while the caller processes it.
    processing: Option<OwnedSemaphorePermit>,
}

/// An oversized message whose payload is being discarded. Only its header is kept.
#[derive(Debug)]
struct OversizedMessage {
    left: usize,
    message: PublishPacket,
}

impl PacketDecoder {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            buffer: BytesMut::new(),
            bytes_max,
            skipping: None,
            parameters: ConnectionParameters::of_version3(false),
            budget: None,
            reserved: None,
            processing: None,
        }
    }

    /// Returns the connection parameters from the CONNECT packet. Meaningful only after that packet has been decoded.
    pub(crate) fn parameters(&self) -> &ConnectionParameters {
        &self.parameters
    }

    /// The size of the largest packet that is accepted.
    pub(crate) fn max(&self) -> usize {
        self.bytes_max
    }

    pub(crate) fn set_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// Sets the shared memory budget for packets above [`PACKET_BYTES_MAX`].
    pub(crate) fn set_budget(&mut self, budget: Arc<Semaphore>) {
        self.budget = Some(budget);
    }

    /// Whether the next packet has arrived completely.
    pub(crate) fn is_whole(&self) -> Result<bool, FrameError> {
        match lengths(&self.buffer)? {
            Some((head_len, body_len)) if head_len + body_len > self.bytes_max => {
                Err(FrameError::TooLarge { bytes: head_len + body_len, max: self.bytes_max })
            }
            lengths => Ok(lengths.is_some_and(|(head_len, body_len)| self.buffer.len() >= head_len + body_len)),
        }
    }

    /// The bytes received but not yet consumed.
    pub(crate) fn unconsumed(&self) -> &[u8] {
        &self.buffer
    }

    /// Decodes the next packet without consuming it, if it is complete.
    pub(crate) fn peek(&self) -> Option<ClientPacket> {
        let mut copy = Self::new(self.bytes_max);
        copy.buffer.extend_from_slice(&self.buffer);
        copy.take().ok().flatten()
    }

    /// Consumes and returns the next packet, if it is complete.
    pub(crate) fn take(&mut self) -> Result<Option<ClientPacket>, FrameError> {
        self.processing = None;
        if let Some(mut skipping) = self.skipping.take() {
            let here = skipping.left.min(self.buffer.len());
            self.advance(here);
            skipping.left -= here;
            if skipping.left == 0 {
                return Ok(Some(ClientPacket::Publish(skipping.message)));
            }
            self.skipping = Some(skipping);
            return Ok(None);
        }

        let Some((head_len, body_len)) = lengths(&self.buffer)? else { return Ok(None) };
        let bytes = head_len + body_len;
        if bytes > self.bytes_max {
            return self.skip(head_len, bytes);
        }
        if self.buffer.len() < bytes {
            return Ok(None);
        }

        let packet = self.decode(head_len, bytes);
        self.processing = self.reserved.take();
        self.advance(bytes);
        packet.map(Some)
    }

    /// Decodes the packet at the start of the buffer. A CONNECT sets the protocol version for all later packets.
    fn decode(&mut self, head_len: usize, bytes: usize) -> Result<ClientPacket, FrameError> {
        let first = self.buffer[0];
        let body = &self.buffer[head_len..bytes];
        if first != CONNECT {
            return match self.parameters.version {
                MqttVersion::Three => version3::decode(first, body),
                MqttVersion::Five => version5::decode(first, body, &mut self.parameters),
            };
        }
        let (connect, parameters) = match Protocol::decode(body, &mut 0)? {
            Protocol::V500 => version5::connect(first, body)?,
            Protocol::V310 | Protocol::V311 => version3::connect(body)?,
        };
        self.parameters = parameters;
        Ok(ClientPacket::Connect(connect))
    }

    /// Starts to discard an oversized PUBLISH, keeping its topic and packet id. Fails if the packet must close the
    /// connection instead.
    fn skip(&mut self, head_len: usize, bytes: usize) -> Result<Option<ClientPacket>, FrameError> {
        let first = self.buffer[0];
        let topic_end = head_len + SKIPPED_TOPIC_BYTES_MAX;
        // An MQTT 5 client was told the limit in the CONNACK, so its oversized packets close the connection.
        let knows_limit = self.parameters.version == MqttVersion::Five;
        if first >> 4 != 3 || knows_limit || self.bytes_max < PACKET_BYTES_MAX || bytes > SKIPPED_BYTES_MAX {
            return Err(FrameError::TooLarge { bytes, max: self.bytes_max });
        }
        if self.buffer.len() < topic_end {
            return Ok(None);
        }
        let publish = version3::decode_publish(first, &self.buffer[head_len..topic_end])?.into();
        let message = PublishPacket { payload: Err(too_large(bytes, self.bytes_max)), ..publish };
        self.skipping = Some(OversizedMessage { left: bytes, message });
        self.take()
    }

    fn advance(&mut self, bytes: usize) {
        self.buffer.advance(bytes);
        if self.buffer.is_empty() {
            // Free the buffer, so that a large packet does not leave a large allocation behind.
            self.buffer = BytesMut::new();
        }
    }

    /// Reads more bytes, and returns `false` at the end of the stream. Cancel-safe.
    pub(crate) async fn fill(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<bool> {
        // The incomplete packet has reached `PACKET_BYTES_MAX`, so it needs a share of the memory budget before more is
        // read.
        if self.buffer.len() >= PACKET_BYTES_MAX && self.reserved.is_none() {
            self.reserve().await;
        }
        let mut buffer = (&mut self.buffer).limit(READ_BYTES);
        let read = stream.read_buf(&mut buffer);
        let read = if self.reserved.is_some() {
            // Time out, because other connections may be waiting for this share of the budget.
            timeout(ANSWER_TIMEOUT, read).await.map_err(io::Error::from).flatten()
        } else {
            read.await
        };
        Ok(read? > 0)
    }

    /// Waits for a share of the memory budget for the packet at the start of the buffer.
    async fn reserve(&mut self) {
        if let (Some(budget), Ok(Some((head_len, body_len)))) = (&self.budget, lengths(&self.buffer)) {
            // The semaphore is never closed.
            self.reserved = budget.clone().acquire_many_owned((head_len + body_len) as u32).await.ok();
        }
    }
}

/// Returns the lengths of the fixed header and of the rest of the packet; `None` if the header is incomplete.
fn lengths(bytes: &[u8]) -> Result<Option<(usize, usize)>, FrameError> {
    let mut body_len = 0;
    for (at, byte) in bytes.iter().skip(1).take(4).enumerate() {
        body_len |= usize::from(byte & 0x7F) << (7 * at);
        if byte & 0x80 == 0 {
            return Ok(Some((at + 2, body_len)));
        }
    }
    if bytes.len() > 4 { Err(mqtt_proto::Error::InvalidVarByteInt.into()) } else { Ok(None) }
}

fn too_large(bytes: usize, max: usize) -> Refusal {
    let what = "the message".to_owned();
    let pointer = String::new();
    Refusal::TooLarge { what, pointer, size_bytes: bytes as u64, limit_bytes: max as u64 }
}

#[cfg(test)]
mod tests {
    use mqtt_proto::v3::{Packet as Written, Publish as Publish3};
    use mqtt_proto::{Pid, QosPid, TopicName};
    use proptest::prelude::*;

    use super::*;
    use crate::limits::MESSAGE_PACKET_BYTES_MAX;

    async fn read(mut bytes: &[u8], max: usize) -> (PacketDecoder, Result<Option<ClientPacket>, FrameError>) {
        let mut packets = PacketDecoder::new(max);
        while packets.fill(&mut bytes).await.unwrap() {}
        let first = packets.take();
        (packets, first)
    }

    #[tokio::test]
    async fn declared_packet_length_reserves_no_memory() {
        let (packets, taken) = read(&[0x10, 0xFF, 0xFF, 0xFF, 0x7F], 4096).await;
        assert_eq!(taken, Err(FrameError::TooLarge { bytes: 268_435_460, max: 4096 }));
        assert!(packets.buffer.capacity() <= 2 * READ_BYTES, "{}", packets.buffer.capacity());
        // Even if the declared length is within the limit, no memory is reserved for it.
        let (packets, taken) = read(&[0x30, 0xF0, 0x1F], 4096).await;
        assert!(taken == Ok(None) && packets.buffer.capacity() <= 2 * READ_BYTES);
    }

    #[tokio::test]
    async fn valid_packets_round_trip_and_malformed_ones_are_refused() {
        let topic = TopicName::try_from("a/b").unwrap();
        let sent = Publish3::new(QosPid::Level1(Pid::default()), topic, vec![b'x'; 300].into());
        let mut bytes = Written::from(sent.clone()).encode().unwrap().as_ref().to_vec();
        bytes.extend([0xC0, 0]);
        let (mut packets, first) = read(&bytes, 4096).await;
        let is = |packet| Ok(Some(packet));
        let sent = ClientPacket::Publish(sent.into());
        assert_eq!((first, packets.take(), packets.take()), (is(sent), is(ClientPacket::Pingreq), Ok(None)));
        for bad in [&[0x00, 0][..], &[0xC0, 1, 0], &[0x40, 1, 7], &[0x20, 2, 0, 0], &[0x30, 0x80, 0x80, 0x80, 0x80, 1]]
        {
            assert!(read(bad, 4096).await.1.is_err(), "{bad:?}");
        }
    }

    #[tokio::test]
    async fn oversized_publish_is_discarded_without_buffering() {
        let publish = |payload: Vec<u8>| {
            let topic = TopicName::try_from("a/b").unwrap();
            Publish3::new(QosPid::Level1(Pid::default()), topic, payload.into())
        };
        let sent = Written::from(publish(vec![b'x'; 300_000])).encode().unwrap().as_ref().to_vec();
        let bytes = [&sent, &[0xC0, 0][..]].concat();
        let (mut packets, mut rest) = (PacketDecoder::new(PACKET_BYTES_MAX), &bytes[..]);
        let taken = loop {
            assert!(packets.buffer.capacity() <= 4 * SKIPPED_TOPIC_BYTES_MAX, "{}", packets.buffer.capacity());
            match packets.take().unwrap() {
                Some(taken) => break taken,
                None => assert!(packets.fill(&mut rest).await.unwrap()),
            }
        };
        let message =
            PublishPacket { payload: Err(too_large(sent.len(), PACKET_BYTES_MAX)), ..publish(Vec::new()).into() };
        assert_eq!(taken, ClientPacket::Publish(message));
        while packets.fill(&mut rest).await.unwrap() {}
        assert_eq!(packets.take(), Ok(Some(ClientPacket::Pingreq)));
    }

    #[tokio::test(start_paused = true)]
    async fn large_packets_share_one_memory_budget() {
        let topic = TopicName::try_from("a/b").unwrap();
        let publish = Publish3::new(QosPid::Level1(Pid::default()), topic, vec![b'x'; 200_000].into());
        let sent = Written::from(publish).encode().unwrap().as_ref().to_vec();
        let budget = Arc::new(Semaphore::new(300_000));
        let connection = || {
            let mut packets = PacketDecoder::new(MESSAGE_PACKET_BYTES_MAX);
            packets.set_budget(budget.clone());
            packets
        };
        let read_on = async |packets: &mut PacketDecoder, bytes: &mut &[u8]| {
            while packets.take().unwrap().is_none() {
                assert!(packets.fill(bytes).await.unwrap());
            }
        };
        let (mut first, mut second, mut bytes) = (connection(), connection(), &sent[..]);
        read_on(&mut first, &mut &sent[..]).await;
        // The first connection holds its share of the memory budget while its packet is processed, so the second must
        // wait.
        assert!(timeout(ANSWER_TIMEOUT, read_on(&mut second, &mut bytes)).await.is_err());
        assert!(second.buffer.len() < PACKET_BYTES_MAX + READ_BYTES && second.reserved.is_none());
        assert_eq!(first.take(), Ok(None));
        read_on(&mut second, &mut bytes).await;
        drop(second);
        assert_eq!(budget.available_permits(), 300_000);
    }

    /// Encodes one packet of each kind that clients of this protocol level send.
    fn sample_packets(level: u8) -> Vec<Vec<u8>> {
        // An empty property list in MQTT 5; MQTT 3 has no such field.
        let none: &[u8] = if level == 5 { &[0] } else { &[] };
        let connect = [&b"\0\x04MQTT"[..], &[level, 0xC2, 0, 60], none, b"\0\x01i\0\x01u\0\x01p"].concat();
        let packets = [
            (0x10, connect),
            (0x32, [&b"\0\x03a/b\0\x07"[..], none, b"{}"].concat()),
            (0x82, [&[0, 1][..], none, b"\0\x03a/b\x01"].concat()),
            (0xA2, [&[0, 1][..], none, b"\0\x03a/b"].concat()),
            (0x40, vec![0, 7]),
            (0xC0, vec![]),
            (0xE0, vec![]),
        ];
        packets.into_iter().map(|(first, body)| [&[first, body.len() as u8][..], &body].concat()).collect()
    }

    #[test]
    fn decodes_mqtt_3_and_5_packets() {
        for level in [4, 5] {
            let mut packets = PacketDecoder::new(4096);
            for packet in sample_packets(level) {
                packets.buffer.extend_from_slice(&packet);
                assert!(packets.take().unwrap().is_some(), "{level}: {packet:?}");
            }
        }
    }

    proptest! {
        #[test]
        fn decoder_never_panics_on_mutated_packets(
            level in 4_u8..=5,
            changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
            more in prop::collection::vec(any::<u8>(), 0..64),
        ) {
            let [connect, packets @ ..] = &sample_packets(level)[..] else { unreachable!("a CONNECT is the first") };
            // Decode a valid CONNECT, followed by one mutated packet of each kind (including a CONNECT) and random
            // bytes.
            for packet in packets.iter().chain([connect]) {
                let mut bytes = packet.clone();
                for (at, byte) in &changes {
                    let at = at.index(bytes.len());
                    bytes[at] = *byte;
                }
                let mut packets = PacketDecoder::new(PACKET_BYTES_MAX);
                packets.buffer.extend_from_slice(&[connect, &bytes, &more].map(|part| &part[..]).concat());
                while let Ok(Some(_)) = packets.take() {}
            }
        }
    }
}
