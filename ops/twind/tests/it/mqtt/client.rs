//! A raw MQTT client, which can send any bytes. Its helper methods speak MQTT 3.1.1; tests build MQTT 5 packets
//! themselves.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use socket2::{Domain, Socket, Type};

use super::Node;
use super::certificate::Certificate;
use super::quic::QuicStream;

/// Timeout for every read.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The keep-alive interval sent in CONNECT, in seconds. This client sends no pings, so the node closes the connection
/// as idle if a test outlasts the interval.
pub const KEEP_ALIVE_S: u16 = 1200;

trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

pub struct Client(Box<dyn Stream>);

/// An MQTT 5 packet.
pub type Packet5 = mqtt_proto::v5::Packet;

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

/// A TLS configuration that trusts the node and presents no certificate.
pub fn trusting(node: &Node) -> ClientConfig {
    let ca = std::fs::read_to_string(node.ca_file()).unwrap();
    twin_transports::tls::client_config(&ca).unwrap()
}

/// Opens a TLS connection from the address `from` to a port of the node, and requests `protocol` by ALPN.
pub fn tls(
    from: Ipv4Addr,
    node: &Node,
    mut config: ClientConfig,
    (port, protocol): (u16, &str),
) -> StreamOwned<ClientConnection, TcpStream> {
    config.alpn_protocols = vec![protocol.into()];
    let name = ServerName::try_from(node.host.clone()).unwrap();
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((from, 0)).into()).unwrap();
    socket.connect(&SocketAddr::new(node.host.parse().unwrap(), port).into()).unwrap();
    let stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    StreamOwned::new(ClientConnection::new(Arc::new(config), name).unwrap(), stream)
}

impl Client {
    /// Opens a TLS connection, without sending a CONNECT.
    pub fn connect(node: &Node) -> Self {
        Self::connect_from(Ipv4Addr::LOCALHOST, node)
    }

    /// Opens a TLS connection from this source address.
    pub fn connect_from(from: Ipv4Addr, node: &Node) -> Self {
        Self(Box::new(tls(from, node, trusting(node), (8883, "mqtt"))))
    }

    /// Opens a TLS connection with a client certificate.
    pub fn connect_as(node: &Node, certificate: &Certificate) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(node.ca_file()).unwrap()).unwrap();
        let (chain, key) = certificate.identity();
        let config = ClientConfig::builder_with_provider(twin_tls_client::crypto_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .unwrap();
        Self::connect_with(node, config)
    }

    pub fn connect_with(node: &Node, config: ClientConfig) -> Self {
        Self(Box::new(tls(Ipv4Addr::LOCALHOST, node, config, (8883, "mqtt"))))
    }

    /// Opens a QUIC connection.
    pub fn connect_quic(node: &Node) -> Self {
        let ca = std::fs::read_to_string(node.ca_file()).unwrap();
        Self(Box::new(QuicStream::connect(&ca, &node.host)))
    }

    /// Opens a TLS connection to port 443, which also serves HTTP.
    pub fn connect_at_https(node: &Node) -> Self {
        Self(Box::new(tls(Ipv4Addr::LOCALHOST, node, trusting(node), (443, "mqtt"))))
    }

    /// Sends a CONNECT, and returns the CONNACK's session-present flag and return code.
    pub fn sign_in(&mut self, user: &str, password: &str, clean: bool) -> [u8; 2] {
        self.sign_in_as("any", user, password, clean)
    }

    /// Like [`Self::sign_in`], with this client id.
    pub fn sign_in_as(&mut self, id: &str, user: &str, password: &str, clean: bool) -> [u8; 2] {
        self.try_sign_in(id, user, password, clean).unwrap()
    }

    /// Sends a CONNECT with a will for an unsupported topic, as some firmware does.
    pub fn sign_in_with_will(&mut self, id: &str, user: &str, password: &str) -> [u8; 2] {
        self.sign_in_with_will_to(("gone", "x"), id, user, password)
    }

    /// Sends a CONNECT with a will message, given as topic and payload.
    pub fn sign_in_with_will_to(&mut self, will: (&str, &str), id: &str, user: &str, password: &str) -> [u8; 2] {
        let will = [text(will.0), text(will.1)].concat();
        let body = [
            text("MQTT"),
            vec![4, 0xC6],
            KEEP_ALIVE_S.to_be_bytes().into(),
            text(id),
            will,
            text(user),
            text(password),
        ]
        .concat();
        self.send(0x10, &body);
        self.read().unwrap().1.try_into().unwrap()
    }

    /// Like [`Self::sign_in_as`], but returns `None` if the node closes the connection.
    pub fn try_sign_in(&mut self, id: &str, user: &str, password: &str, clean: bool) -> Option<[u8; 2]> {
        let flags = 0xC0 | if clean { 2 } else { 0 };
        let body =
            [text("MQTT"), vec![4, flags], KEEP_ALIVE_S.to_be_bytes().into(), text(id), text(user), text(password)]
                .concat();
        self.send(0x10, &body);
        let (first, body) = self.read()?;
        assert_eq!(first, 0x20);
        Some(body.try_into().unwrap())
    }

    pub fn signed_in(node: &Node, device: &str, key: &str, clean: bool) -> Self {
        let mut client = Self::connect(node);
        assert_eq!(client.sign_in(device, key, clean)[1], 0);
        client
    }

    pub fn write(&mut self, bytes: &[u8]) {
        // Errors are ignored: the write fails if the node has closed the connection, and tests detect that by reading.
        let _ = self.0.write_all(bytes).and_then(|()| self.0.flush());
    }

    pub fn send(&mut self, first: u8, body: &[u8]) {
        let mut head = vec![first];
        let mut len = body.len();
        while len > 127 {
            head.push(len as u8 | 128);
            len >>= 7;
        }
        head.push(len as u8);
        self.write(&[&head, body].concat());
    }

    /// Reads the next packet's first byte and body; `None` if the node has closed the connection.
    pub fn read(&mut self) -> Option<(u8, Vec<u8>)> {
        let mut byte = [0];
        match self.0.read_exact(&mut byte).map_err(|error| error.kind()) {
            Ok(()) => {}
            Err(ErrorKind::WouldBlock | ErrorKind::TimedOut) => panic!("timed out reading from an open connection"),
            Err(_) => return None,
        }
        let (first, mut len, mut shift) = (byte[0], 0, 0);
        loop {
            self.0.read_exact(&mut byte).ok()?;
            len |= usize::from(byte[0] & 127) << shift;
            shift += 7;
            if byte[0] < 128 {
                break;
            }
        }
        let mut body = vec![0; len];
        self.0.read_exact(&mut body).ok()?;
        Some((first, body))
    }

    pub fn send5(&mut self, packet: impl Into<Packet5>) {
        self.write(packet.into().encode().unwrap().as_ref());
    }

    /// Reads the next MQTT 5 packet; `None` if the node has closed the connection.
    pub fn read5(&mut self) -> Option<Packet5> {
        let (first, body) = self.read()?;
        let head = if body.len() < 128 {
            vec![first, body.len() as u8]
        } else {
            vec![first, body.len() as u8 | 128, (body.len() >> 7) as u8]
        };
        Some(Packet5::decode(&[head, body].concat()).unwrap().unwrap())
    }

    /// Publishes with QoS 1, and waits for the PUBACK.
    pub fn publish(&mut self, topic: &str, payload: impl AsRef<[u8]>) {
        self.send(0x32, &[&text(topic), &[0, 9][..], payload.as_ref()].concat());
        assert_eq!(self.read(), Some((0x40, vec![0, 9])));
    }

    /// Publishes with QoS 0.
    pub fn publish_qos0(&mut self, topic: &str, payload: &str) {
        self.send(0x30, &[text(topic), payload.as_bytes().to_vec()].concat());
    }

    /// Subscribes with QoS 1, and returns the SUBACK's return code.
    pub fn subscribe(&mut self, filter: &str) -> u8 {
        self.subscribe_with(filter, 1)
    }

    /// Subscribes to `filter`, and returns the SUBACK's return code: the granted QoS, or 128 if refused.
    pub fn subscribe_with(&mut self, filter: &str, qos: u8) -> u8 {
        self.send(0x82, &[vec![0, 5], text(filter), vec![qos]].concat());
        let (first, body) = self.read().unwrap();
        assert_eq!((first, &body[..2]), (0x90, &[0, 5][..]));
        body[2]
    }

    pub fn unsubscribe(&mut self, filter: &str) {
        self.send(0xA2, &[vec![0, 6], text(filter)].concat());
        assert_eq!(self.read(), Some((0xB0, vec![0, 6])));
    }

    /// Reads the next PUBLISH, and acknowledges it if it has QoS 1. Returns its topic, payload (null if empty) and
    /// retain flag.
    pub fn receive_publish(&mut self) -> (String, serde_json::Value, bool) {
        let (first, body) = self.read().unwrap();
        assert_eq!(first & 0xF0, 0x30);
        let at = 2 + usize::from(u16::from_be_bytes([body[0], body[1]]));
        let topic = String::from_utf8(body[2..at].to_vec()).unwrap();
        let payload = if first & 6 == 0 {
            &body[at..]
        } else {
            self.send(0x40, &body[at..at + 2]);
            &body[at + 2..]
        };
        let payload =
            if payload.is_empty() { serde_json::Value::Null } else { serde_json::from_slice(payload).unwrap() };
        (topic, payload, first & 1 == 1)
    }
}
