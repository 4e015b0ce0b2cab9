//! Carries bytes between the broker and the MQTT client, and covers two cases in which the client would lose its connection.
//!
//! The client fails at a packet above its limit, which the broker then resends on each connection. And it can keep a connection alive
//! only while it reads, which it must not while the outbox is full.

use std::convert::Infallible;

use anyhow::{Context as _, ensure};
use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, split};
use tokio::time::timeout;

use crate::limits::{MQTT_BUFFER_BYTES, MQTT_PACKET_BYTES_MAX, MQTT_PING, MQTT_SILENCE_MAX};

const PINGREQ: [u8; 2] = [0xc0, 0];

/// Runs until the connection fails.
pub(super) async fn relay(broker: impl AsyncRead + AsyncWrite, client: DuplexStream) -> anyhow::Error {
    let (from_broker, to_broker) = split(broker);
    let (from_client, to_client) = split(client);
    let Err(error) = tokio::select! {
        ended = send(from_client, to_broker) => ended,
        ended = receive(from_broker, to_client) => ended,
    };
    error
}

async fn send(mut client: impl AsyncRead + Unpin, mut broker: impl AsyncWrite + Unpin) -> anyhow::Result<Infallible> {
    let mut bytes = Vec::with_capacity(MQTT_BUFFER_BYTES);
    loop {
        bytes.clear();
        match timeout(MQTT_PING, client.read_buf(&mut bytes)).await {
            Ok(read) => ensure!(read? > 0, "the MQTT client has ended"),
            // The client writes whole packets, so it is between two.
            Err(_) => bytes.extend(PINGREQ),
        }
        broker.write_all(&bytes).await?;
        broker.flush().await?;
    }
}

async fn receive(
    mut broker: impl AsyncRead + Unpin,
    mut client: impl AsyncWrite + Unpin,
) -> anyhow::Result<Infallible> {
    let mut input = BytesMut::new();
    let mut cutter = Cutter::default();
    loop {
        input.reserve(MQTT_BUFFER_BYTES);
        let read = timeout(MQTT_SILENCE_MAX, broker.read_buf(&mut input)).await;
        ensure!(read.context("the MQTT broker is not responding")?? > 0, "the broker closed the connection");
        client.write_all(&cutter.cut(&mut input)?).await?;
    }
}

/// Cuts the bodies of packets to [`MQTT_PACKET_BYTES_MAX`]. A message keeps its topic and its id, so it can be acknowledged.
#[derive(Default)]
struct Cutter {
    /// Bytes of the current body that are still to be passed on.
    passed: usize,
    /// Bytes after those that are still to be discarded.
    discarded: usize,
}

impl Cutter {
    /// Takes all of the input but an incomplete header.
    fn cut(&mut self, input: &mut BytesMut) -> anyhow::Result<Vec<u8>> {
        let mut output = Vec::with_capacity(input.len());
        loop {
            let passed = input.split_to(self.passed.min(input.len()));
            output.extend_from_slice(&passed);
            self.passed -= passed.len();
            let discarded = self.discarded.min(input.len());
            input.advance(discarded);
            self.discarded -= discarded;

            // A header is the packet's type, and the length of its body in up to four groups of seven bits, the lowest first.
            let Some(last) = input.iter().skip(1).take(4).position(|byte| byte & 0x80 == 0) else {
                ensure!(input.len() < 5, "malformed MQTT packet from the broker");
                return Ok(output);
            };
            let header = input.split_to(last + 2);
            let length = header[1..].iter().rev().fold(0, |length, byte| length << 7 | usize::from(byte & 0x7f));
            self.passed = length.min(MQTT_PACKET_BYTES_MAX);
            self.discarded = length - self.passed;
            output.push(header[0]);
            let mut rest = self.passed;
            while rest >= 0x80 {
                output.push(rest as u8 | 0x80);
                rest >>= 7;
            }
            output.push(rest as u8);
        }
    }
}

#[cfg(test)]
mod tests {
    use rumqttc_v4::{Packet, Publish, QoS};

    use super::*;

    #[test]
    fn only_an_oversized_packet_is_cut_however_the_bytes_arrive() {
        let encoded = |payloads: [usize; 4]| {
            let mut bytes = BytesMut::new();
            for payload in payloads {
                let publish = Publish { pkid: 7, ..Publish::new("t", QoS::AtLeastOnce, vec![0xff; payload]) };
                Packet::Publish(publish).write(&mut bytes, usize::MAX).unwrap();
                bytes.extend([0xd0, 0]);
            }
            bytes
        };
        // The topic and the id take five bytes.
        let expected = encoded([0, 123, MQTT_PACKET_BYTES_MAX - 5, 122]);
        for chunk_bytes in [1, 7, usize::MAX] {
            let mut cutter = Cutter::default();
            let mut input = BytesMut::new();
            let mut output = Vec::new();
            for chunk in encoded([0, 123, MQTT_PACKET_BYTES_MAX + 1000, 122]).chunks(chunk_bytes) {
                input.extend_from_slice(chunk);
                output.extend(cutter.cut(&mut input).unwrap());
            }
            assert!(output == expected, "in chunks of {chunk_bytes}");
        }
        assert!(Cutter::default().cut(&mut BytesMut::from(&[0xff; 5][..])).is_err());
    }
}
