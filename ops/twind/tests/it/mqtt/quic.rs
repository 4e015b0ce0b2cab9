//! Tests MQTT over QUIC.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::QuicClientConfig;
use quinn::{Connection, Endpoint, RecvStream, SendStream};
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::Node;
use super::client::Client;

/// Timeout for connecting and reading.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A blocking wrapper for the single stream of a QUIC connection.
pub struct QuicStream {
    send: SendStream,
    recv: RecvStream,
    _connection: Connection,
    _endpoint: Endpoint,
    runtime: Runtime,
}

impl QuicStream {
    pub fn connect(ca: &str, host: &str) -> Self {
        let runtime = Runtime::new().unwrap();
        let mut tls = twin_transports::tls::client_config(ca).unwrap();
        tls.alpn_protocols = vec![b"mqtt".to_vec()];
        let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
        let (endpoint, connection, (send, recv)) = runtime.block_on(async {
            let endpoint = Endpoint::client((Ipv4Addr::UNSPECIFIED, 0).into()).unwrap();
            let addr = SocketAddr::new(host.parse().unwrap(), 8883);
            let connecting = endpoint.connect_with(config, addr, host).unwrap();
            let connection = timeout(TIMEOUT, connecting).await.unwrap().unwrap();
            let stream = connection.open_bi().await.unwrap();
            (endpoint, connection, stream)
        });
        Self { send, recv, _connection: connection, _endpoint: endpoint, runtime }
    }
}

impl Read for QuicStream {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let reading = self.runtime.block_on(async { timeout(TIMEOUT, self.recv.read(buf)).await })?;
        Ok(reading.map_err(io::Error::other)?.unwrap_or(0))
    }
}

impl Write for QuicStream {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        Ok(self.runtime.block_on(self.send.write(buf))?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn mqtt_works_over_quic_on_the_same_port_number() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    node.desire("lamp-7", json!({ "price": 3 }));
    let mut client = Client::connect_quic(&node);
    assert_eq!(client.sign_in("lamp-7", &key, true), [0, 0]);
    // Together, these messages exceed QUIC's flow control window.
    let large = json!({ "a": vec!["x".repeat(4000); 8] }).to_string();
    for _ in 0..4 {
        client.publish("twins/lamp-7/events/e", &large);
    }
    client.publish("twins/lamp-7/reported", r#"{"t":21}"#);
    assert_eq!(node.reported("lamp-7")["t"], 21, "the PUBACK came after the commit");
    assert_eq!(client.subscribe("twins/lamp-7/desired"), 1);
    assert_eq!(client.receive_publish().1, json!({ "price": 3 }));
    assert_eq!(Client::connect_quic(&node).sign_in("lamp-7", "wrong", true), [0, 5]);
    // A TCP connection of the same device replaces the QUIC connection.
    let mut by_tcp = Client::signed_in(&node, "lamp-7", &key, true);
    assert_eq!(client.read(), None);
    by_tcp.publish("twins/lamp-7/reported", r#"{"t":22}"#);
    // After a restart, the node answers packets of the old connection with a stateless reset.
    let mut client = Client::connect_quic(&node);
    assert_eq!(client.sign_in("lamp-7", &key, true), [0, 0]);
    let node = node.kill_and_start();
    client.send(0xC0, &[]);
    assert_eq!(client.read(), None);
    assert_eq!(Client::connect_quic(&node).sign_in("lamp-7", &key, true), [0, 0]);
}

#[test]
fn idle_quic_connections_do_not_lock_out_devices() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let key = node.register("lamp-7");
    let ca = std::fs::read_to_string(node.ca_file()).unwrap();
    let runtime = Runtime::new().unwrap();
    let mut tls = twin_transports::tls::client_config(&ca).unwrap();
    tls.alpn_protocols = vec![b"mqtt".to_vec()];
    let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
    let addr = SocketAddr::new(node.host.parse().unwrap(), 8883);
    // Open more connections than the limit for unauthenticated ones.
    let crowd: Vec<Connection> = runtime.block_on(async {
        let endpoint = Endpoint::client((Ipv4Addr::UNSPECIFIED, 0).into()).unwrap();
        let mut crowd = Vec::new();
        for _ in 0..600 {
            crowd.extend(endpoint.connect_with(config.clone(), addr, &node.host).unwrap().await);
        }
        crowd
    });
    let mut device = Client::connect_quic(&node);
    assert_eq!(device.sign_in("lamp-7", &key, true), [0, 0]);
    device.publish("twins/lamp-7/reported", r#"{"t":1}"#);
    drop(crowd);
}
