//! A device that speaks MQTT 3.1.1 as simply as it can: one message at a time, each with QoS 1.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// How long a connection or an answer may take.
const PATIENCE: Duration = Duration::from_secs(30);
/// The keep-alive that devices ask for: long, since pings would distort the measurement.
const KEEP_ALIVE_S: u16 = 600;

pub(crate) trait AsyncByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> AsyncByteStream for T {}

/// The broker that devices connect to.
#[derive(Clone)]
pub(crate) struct BrokerEndpoint {
    pub(crate) addr: SocketAddr,
    pub(crate) tls: Arc<ClientConfig>,
}

impl BrokerEndpoint {
    /// By TCP, from this address.
    pub(crate) async fn reach(&self, from: Ipv4Addr) -> std::io::Result<TcpStream> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((from, 0).into())?;
        let stream = socket.connect(self.addr).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// Agrees on TLS.
    pub(crate) async fn agree(&self, stream: TcpStream) -> std::io::Result<TlsStream<TcpStream>> {
        TlsConnector::from(self.tls.clone()).connect(ServerName::from(self.addr.ip()), stream).await
    }
}

/// A connection.
pub(crate) struct MqttDevice {
    stream: Box<dyn AsyncByteStream>,
    packet: u16,
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn packet(first: u8, body: &[u8]) -> Vec<u8> {
    let (mut packet, mut length) = (vec![first], body.len());
    // Seven bits a byte.
    while length >= 128 {
        packet.push((length % 128) as u8 | 0x80);
        length /= 128;
    }
    packet.push(length as u8);
    packet.extend_from_slice(body);
    packet
}

impl MqttDevice {
    /// Connects, and signs in.
    pub(crate) async fn connect(broker: &BrokerEndpoint, id: &str, key: &str) -> anyhow::Result<Self> {
        let connecting = async {
            let stream = broker.agree(broker.reach(Ipv4Addr::LOCALHOST).await?).await?;
            Self::sign_in(stream, id, key).await
        };
        timeout(PATIENCE, connecting).await.context("an MQTT broker does not answer")?
    }

    /// Signs in over a connection.
    pub(crate) async fn sign_in(stream: impl AsyncByteStream + 'static, id: &str, key: &str) -> anyhow::Result<Self> {
        let signing_in = async {
            let mut device = Self { stream: Box::new(stream), packet: 0 };
            // A clean session, with name and password.
            let head = [&text("MQTT")[..], &[4, 0xC2], &KEEP_ALIVE_S.to_be_bytes()].concat();
            let connect = [head, text(id), text(id), text(key)].concat();
            device.stream.write_all(&packet(0x10, &connect)).await?;
            device.answer([0x20, 2, 0, 0]).await?;
            anyhow::Ok(device)
        };
        timeout(PATIENCE, signing_in).await.context("an MQTT broker does not answer a CONNECT")?
    }

    /// Publishes, and waits for the PUBACK.
    pub(crate) async fn publish(&mut self, topic: &str, payload: &str) -> anyhow::Result<()> {
        self.packet = self.packet.checked_add(1).unwrap_or(1);
        let [high, low] = self.packet.to_be_bytes();
        let body = [&text(topic)[..], &[high, low], payload.as_bytes()].concat();
        let publishing = async {
            self.stream.write_all(&packet(0x32, &body)).await?;
            self.answer([0x40, 2, high, low]).await
        };
        timeout(PATIENCE, publishing).await.context("a message has no PUBACK")?
    }

    async fn answer(&mut self, expected: [u8; 4]) -> anyhow::Result<()> {
        let mut answer = [0; 4];
        self.stream.read_exact(&mut answer).await?;
        ensure!(answer == expected, "the broker answered {answer:02x?}, not {expected:02x?}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_says_its_length_in_seven_bits_a_byte() {
        assert_eq!(packet(0x30, b"ab"), [0x30, 2, b'a', b'b']);
        assert_eq!(packet(0x30, &[7; 321])[..4], [0x30, 0xC1, 2, 7]);
    }
}
