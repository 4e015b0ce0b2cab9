//! Starts a node with an MQTT listener, and registers MQTT devices on it.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use http::Method;
use serde_json::json;
use twin_transports::tls::client_config;

use crate::mqtt::device::BrokerEndpoint;
use crate::node_process::{NodeProcess, NodeSpec};
use crate::rest::NodeRestClient;

/// The devices' site.
pub(super) const SITE: &str = "mqtt-devices";
/// Number of threads that register devices.
const REGISTRARS: u32 = 8;

/// The id and key of each of the node's devices.
pub(super) type DeviceKeys = Vec<(String, String)>;

/// Starts the node with an MQTT listener, and registers `devices` devices.
pub(super) fn start(spec: &mut NodeSpec, devices: u32) -> anyhow::Result<(NodeProcess, NodeRestClient, DeviceKeys)> {
    spec.mqtt = Some("127.0.0.1:0".parse()?);
    let node = spec.start()?;
    let rest = spec.rest()?;
    rest.open_site(SITE)?;

    let register = |registrar: u32| {
        let rest = rest.anew();
        let mine = (0..devices).filter(|number| number % REGISTRARS == registrar);
        mine.map(|number| {
            let id = format!("device-{number}");
            let path = format!("/api/v1/sites/{SITE}/mqtt-devices");
            let made = rest.insist(&Method::POST, &path, |_| Some(json!({ "id": id })))?;
            Ok((id, made["key"].as_str().context("a device without a key")?.to_owned()))
        })
        .collect::<anyhow::Result<DeviceKeys>>()
    };

    let keys = std::thread::scope(|scope| {
        let registrars: Vec<_> = (0..REGISTRARS).map(|registrar| scope.spawn(move || register(registrar))).collect();
        let mut all = DeviceKeys::new();
        for registrar in registrars {
            all.extend(registrar.join().map_err(|_| anyhow::anyhow!("a registrar panicked"))??);
        }
        anyhow::Ok(all)
    })?;
    Ok((node, rest, keys))
}

/// Returns the endpoint of the node's MQTT listener, trusting the node's CA.
pub(super) fn broker(spec: &NodeSpec) -> anyhow::Result<BrokerEndpoint> {
    let ca = std::fs::read_to_string(spec.data_dir.join("ca.pem")).context("the node's CA")?;
    trusted(spec.mqtt.context("the node speaks no MQTT")?, &ca)
}

/// Returns an endpoint for the broker at `addr`, trusting the CA certificate `ca_pem`.
pub(crate) fn trusted(addr: SocketAddr, ca_pem: &str) -> anyhow::Result<BrokerEndpoint> {
    let mut tls = client_config(ca_pem)?;
    tls.alpn_protocols = vec![b"mqtt".to_vec()];
    Ok(BrokerEndpoint { addr, tls: Arc::new(tls) })
}
