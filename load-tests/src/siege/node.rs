//! The node that is besieged.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use twin_gateway::Credentials;
use twin_node_harness::http::{Endpoint, Request, Response};

use super::PATIENCE;
use crate::bench::BenchmarkContext;
use crate::node_process::NodeProcess;
use crate::rest::MetricsSnapshot;
use crate::stage::SITE;

/// A running node.
pub(super) struct BesiegedNode {
    pub(super) process: NodeProcess,
    pub(super) quic: SocketAddr,
    /// The MQTT listener's address, or `None` if the node does not serve MQTT.
    pub(super) mqtt: Option<SocketAddr>,
    /// The CA certificate that gateways trust.
    pub(super) ca_pem: String,
    /// The REST listener's endpoint. Each legitimate request opens a new connection, so that it needs a handshake just
    /// as the attackers do.
    pub(super) door: Endpoint,
    pub(super) token: String,
}

impl BesiegedNode {
    /// Starts a node whose REST API listens on loopback only.
    pub(super) fn start(bench: &mut BenchmarkContext) -> anyhow::Result<Self> {
        Self::start_at(bench, [127, 0, 0, 1], None)
    }

    /// Starts a node on loopback that also serves MQTT devices.
    pub(super) fn start_with_mqtt(bench: &mut BenchmarkContext) -> anyhow::Result<Self> {
        Self::start_at(bench, [127, 0, 0, 1], Some(([127, 0, 0, 1], 0).into()))
    }

    /// Starts a node whose REST API listens on all addresses, and therefore uses TLS.
    pub(super) fn start_beyond_loopback(bench: &mut BenchmarkContext) -> anyhow::Result<Self> {
        Self::start_at(bench, [0, 0, 0, 0], None)
    }

    fn start_at(bench: &mut BenchmarkContext, http: [u8; 4], mqtt: Option<SocketAddr>) -> anyhow::Result<Self> {
        let mut spec = bench.node()?;
        (spec.http, spec.mqtt) = ((http, 0).into(), mqtt);
        let process = spec.start()?;
        let read = |file: &str| std::fs::read_to_string(spec.data_dir.join(file)).with_context(|| file.to_owned());
        let ca_pem = read("ca.pem")?;
        let token = read("admin.token")?.trim().to_owned();
        let scheme = if spec.http.ip().is_loopback() { "http" } else { "https" };
        let door = Endpoint::new(&format!("{scheme}://{}", spec.http), &ca_pem)?;
        let node = Self { process, quic: spec.quic, mqtt: spec.mqtt, ca_pem, door, token };
        let site = node.send("PUT", &format!("sites/{SITE}"), &json!({"enrolment": "open"}))?;
        ensure!(site.status < 300, "a site is refused: {site:?}");
        Ok(node)
    }

    /// Sends a request for a path below `/api/v1/`.
    pub(super) fn send(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<Response> {
        Ok(Request::api(method, path, &self.token).json(body).send(self.door.connect(PATIENCE)?)?)
    }

    /// Registers a new gateway, and returns its credentials.
    pub(super) fn credentials(&self, name: &str) -> anyhow::Result<Credentials> {
        let made = self.send("POST", &format!("sites/{SITE}/gateways"), &json!({ "name": name }))?;
        ensure!(made.status == 201, "a gateway is refused: {made:?}");
        Ok(Credentials::from_json(&made.text())?)
    }

    /// The sum of a metric in `/metrics` over all its labels.
    pub(super) fn metric(&self, name: &str) -> anyhow::Result<f64> {
        let response = Request::new("GET /metrics").bearer(&self.token).send(self.door.connect(PATIENCE)?)?;
        Ok(MetricsSnapshot::new(String::from_utf8(response.body)?).sum(name))
    }
}
