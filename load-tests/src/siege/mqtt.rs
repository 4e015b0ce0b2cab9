//! Unauthenticated connections to the MQTT listener.

use std::io;

use anyhow::Context as _;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;
use twin_mqtt::limits::{UNAUTHENTICATED_MAX, WAITING_MAX};

use super::clients::LegitimateClients;
use super::crowd::{AttackerConnectCounter, besieged_by};
use super::node::BesiegedNode;
use super::one_host::besieged_by_one_host;
use super::rest::tell;
use super::usage::SiegeResourceMonitor;
use super::{HOSTILE, SiegeSize};
use crate::bench::BenchmarkContext;
use crate::measure::procfs::open_files;
use crate::mqtt::device::{BrokerEndpoint, MqttDevice};
use crate::mqtt::node::trusted;
use crate::stage::SITE;

/// The id of the legitimate MQTT device, which has a valid key.
const DEVICE: &str = "device";
/// Allowance for the node's open files other than the attackers' connections: the device's and the harness's
/// connections, and the node's own files.
const OTHER_FILES: usize = 50;

/// Starts a node and the legitimate clients, whose device reconnects for each report. Also returns the MQTT endpoint.
fn begin(bench: &mut BenchmarkContext) -> anyhow::Result<(BesiegedNode, BrokerEndpoint, LegitimateClients)> {
    let node = BesiegedNode::start_with_mqtt(bench)?;
    let broker = trusted(node.mqtt.context("the node speaks no MQTT")?, &node.ca_pem)?;
    let made = node.send("POST", &format!("sites/{SITE}/mqtt-devices"), &json!({ "id": DEVICE }))?;
    let made: Value = serde_json::from_slice(&made.body).with_context(|| format!("{made:?}"))?;
    let key = made["key"].as_str().context("a device without a key")?.to_owned();
    let signs_in = broker.clone();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let report = move || {
        runtime.block_on(async {
            let mut device = MqttDevice::connect(&signs_in, DEVICE, &key).await?;
            device.publish(&format!("twins/{DEVICE}/reported"), r#"{"n":1}"#).await
        })
    };
    let clients = LegitimateClients::begin_with(&node, "MQTT device", report)?;
    Ok((node, broker, clients))
}

/// Connects as an unauthenticated client, whose misbehaviour depends on `number`, until the node closes the connection.
async fn behave(number: usize, broker: BrokerEndpoint, arrival: AttackerConnectCounter) -> io::Result<()> {
    let mut stream = broker.reach(HOSTILE).await?;
    arrival.connected();
    match number % 8 {
        // Completes the TLS handshake, and stays idle.
        0..3 => _ = broker.agree(stream).await?.read(&mut [0]).await?,
        // Sends invalid credentials, and may get a refusal.
        3..6 => _ = MqttDevice::sign_in(broker.agree(stream).await?, DEVICE, "a guess").await,
        // Sends nothing.
        _ => _ = stream.read(&mut [0]).await?,
    }
    Ok(())
}

/// Runs the siege in which many MQTT clients connect and never authenticate.
pub(super) fn besiege(bench: &mut BenchmarkContext, scale: SiegeSize) -> anyhow::Result<()> {
    const SIEGE: &str = "mqtt";
    let (node, broker, clients) = begin(bench)?;
    let before = open_files(node.process.pid())?;
    let mut watched = SiegeResourceMonitor::begin(&node)?;
    let behave = move |number, arrival| behave(number, broker.clone(), arrival);
    let kept = besieged_by(scale, &clients, &mut watched, behave, || kept(&node, before))?;
    let seen = watched.end()?;
    tell(bench, SIEGE, kept, UNAUTHENTICATED_MAX + WAITING_MAX + OTHER_FILES);
    clients.end(bench, SIEGE, false)?;
    seen.tell(bench, SIEGE)
}

/// Runs the siege in which one host connects endlessly.
pub(super) fn besiege_by_one_host(bench: &mut BenchmarkContext, scale: SiegeSize) -> anyhow::Result<()> {
    const SIEGE: &str = "mqtt-connects";
    let (node, broker, clients) = begin(bench)?;
    let before = open_files(node.process.pid())?;
    let watched = SiegeResourceMonitor::begin(&node)?;
    let (kept, seen) = besieged_by_one_host(scale, broker.addr, &clients, watched, || kept(&node, before))?;
    tell(bench, SIEGE, kept, UNAUTHENTICATED_MAX + WAITING_MAX + OTHER_FILES);
    clients.end(bench, SIEGE, false)?;
    seen.tell(bench, SIEGE)
}

/// Returns the number of unauthenticated connections that the node holds, estimated from its open files, and the number
/// that it has closed to make room.
fn kept(node: &BesiegedNode, files_before: u64) -> anyhow::Result<(f64, f64)> {
    let files = open_files(node.process.pid())?.saturating_sub(files_before);
    Ok((files as f64, node.metric("twinmesh_mqtt_refused_total{reason=\"crowded\"}")?))
}
