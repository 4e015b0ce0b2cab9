//! The node that is besieged, and the way to its REST: plain on loopback, TLS beyond it.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::{Value, json};
use twin_gateway::Credentials;
use twin_transports::tls::{SERVER_NAME, client_config};

use super::PATIENCE;
use crate::bench::BenchmarkContext;
use crate::node_process::NodeProcess;
use crate::rest::MetricsSnapshot;
use crate::stage::SITE;

/// A running node.
pub(super) struct BesiegedNode {
    pub(super) process: NodeProcess,
    pub(super) quic: SocketAddr,
    /// `None`: it speaks no MQTT.
    pub(super) mqtt: Option<SocketAddr>,
    /// The CA certificate that gateways trust.
    pub(super) ca_pem: String,
    pub(super) door: RestEndpoint,
}

impl BesiegedNode {
    /// Starts a node whose REST listens on loopback only.
    pub(super) fn start(bench: &mut BenchmarkContext) -> anyhow::Result<Self> {
        Self::start_at(bench, [127, 0, 0, 1], None)
    }

    /// Starts a node on loopback that also serves MQTT devices.
    pub(super) fn start_with_mqtt(bench: &mut BenchmarkContext) -> anyhow::Result<Self> {
        Self::start_at(bench, [127, 0, 0, 1], Some(([127, 0, 0, 1], 0).into()))
    }

    /// Starts a node whose REST listens on all addresses, and so speaks TLS.
    pub(super) fn start_beyond_loopback(bench: &mut BenchmarkContext) -> anyhow::Result<Self> {
        Self::start_at(bench, [0, 0, 0, 0], None)
    }

    fn start_at(bench: &mut BenchmarkContext, http: [u8; 4], mqtt: Option<SocketAddr>) -> anyhow::Result<Self> {
        let mut spec = bench.node()?;
        (spec.http, spec.mqtt) = ((http, 0).into(), mqtt);
        let process = spec.start()?;
        let read = |file: &str| std::fs::read_to_string(spec.data_dir.join(file)).with_context(|| file.to_owned());
        let (ca_pem, token) = (read("ca.pem")?, read("admin.token")?.trim().to_owned());
        let tls = if spec.http.ip().is_loopback() {
            None
        } else {
            let mut config = client_config(&ca_pem)?;
            config.alpn_protocols = vec![b"http/1.1".to_vec()];
            Some(Arc::new(config))
        };
        let addr = SocketAddr::from(([127, 0, 0, 1], spec.http.port()));
        let door = RestEndpoint { addr, tls, token };
        let (status, answer) = door.ask("PUT", &format!("sites/{SITE}"), Some(&json!({"enrolment": "open"})))?;
        ensure!(status < 300, "a site is refused: {status}: {answer}");
        Ok(Self { process, quic: spec.quic, mqtt: spec.mqtt, ca_pem, door })
    }

    /// Credentials of a new gateway.
    pub(super) fn credentials(&self, name: &str) -> anyhow::Result<Credentials> {
        let (status, made) =
            self.door.ask("POST", &format!("sites/{SITE}/gateways"), Some(&json!({ "name": name })))?;
        ensure!(status == 201, "a gateway is refused: {status}: {made}");
        Ok(Credentials::from_json(&made)?)
    }

    /// The sum of a metric in `/metrics` over all its labels.
    pub(super) fn metric(&self, name: &str) -> anyhow::Result<f64> {
        let (_, text) = self.door.exchange("GET", "/metrics", None)?;
        Ok(MetricsSnapshot::new(text).sum(name))
    }
}

/// A connection.
pub(super) trait DuplexStream: Read + Write {}
impl<T: Read + Write> DuplexStream for T {}

/// The way to a node's REST, each time over a new connection. A bare socket and not [`twin_client`]: besiegers stop in the middle of the
/// same handshake, and are compared with it.
#[derive(Clone)]
pub(super) struct RestEndpoint {
    pub(super) addr: SocketAddr,
    /// `None`: plain.
    tls: Option<Arc<ClientConfig>>,
    token: String,
}

impl RestEndpoint {
    /// The client's side of TLS, before it said anything.
    pub(super) fn tls(&self) -> io::Result<ClientConnection> {
        let config = self.tls.clone().ok_or_else(|| io::Error::other("this node's REST is plain"))?;
        let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
        ClientConnection::new(config, name).map_err(io::Error::other)
    }

    fn connect(&self) -> io::Result<Box<dyn DuplexStream>> {
        let stream = TcpStream::connect_timeout(&self.addr, PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_write_timeout(Some(PATIENCE))?;
        Ok(if self.tls.is_none() { Box::new(stream) } else { Box::new(StreamOwned::new(self.tls()?, stream)) })
    }

    /// Status and body of a request below `/api/v1/`.
    pub(super) fn ask(&self, method: &str, path: &str, body: Option<&Value>) -> io::Result<(u16, String)> {
        self.exchange(method, &format!("/api/v1/{path}"), body)
    }

    fn exchange(&self, method: &str, path: &str, body: Option<&Value>) -> io::Result<(u16, String)> {
        let (addr, token) = (self.addr, &self.token);
        let body = body.map(Value::to_string).unwrap_or_default();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\nAuthorization: Bearer {token}\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut stream = self.connect()?;
        stream.write_all(request.as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let broken = || io::Error::new(io::ErrorKind::UnexpectedEof, format!("no whole answer: {answer:?}"));
        let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(broken)?;
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or_else(broken)?;
        Ok((status, body.to_owned()))
    }
}
