//! A simulated store: its site, its network link, and the configuration of its gateways.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use http::Method;
use serde_json::{Value, json};
use tokio::runtime::Handle;

use super::args::ContentGatewayArgs;
use super::file::SourceFile;
use super::gateway::start_process;
use crate::bench::BenchmarkContext;
use crate::cluster::ClusterNodes;
use crate::links::{LinkLimits, ShapedLine};
use crate::node_process::NodeSpec;
use crate::peers::process::PeerProcess;
use crate::rest::NodeRestClient;
use crate::stage::SITE;
use crate::wait::{STEP_TIMEOUT, until};

/// The loopback address on which the shaped links listen for gateways.
const FRONT: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// The limits of a store's link: 3 Mbit/s, a round-trip time of 40 ms, and one second of buffer.
const LINE: LinkLimits =
    LinkLimits { bytes_per_s: 375_000.0, delay: Duration::from_millis(20), queue: Duration::from_secs(1) };

/// Returns the specification of a founding node. The node advertises the address at which [`line_to`] listens, so no
/// gateway can bypass the shaped link.
pub(super) fn founder(bench: &mut BenchmarkContext) -> anyhow::Result<NodeSpec> {
    let mut spec = bench.node()?;
    spec.member.advertise = Some(FRONT);
    Ok(spec)
}

/// Opens one shaped link to all nodes of a [`founder`]'s cluster. Also returns the addresses that gateways must connect
/// to, separated by commas.
pub(super) fn line_to(runtime: &Handle, members: &ClusterNodes) -> anyhow::Result<(ShapedLine, String)> {
    let line = ShapedLine::open(runtime, LINE);
    let mut fronts = Vec::new();
    for node in members.quic_addrs() {
        fronts.push(line.relay_udp(SocketAddr::from((FRONT, node.port())), node)?.to_string());
    }
    Ok((line, fronts.join(",")))
}

/// A site with one screen behind each gateway.
pub(super) struct ContentStore {
    /// The client of the node that receives the REST requests.
    pub(super) rest: NodeRestClient,
    pub(super) gateways: Vec<ContentGatewayArgs>,
    runtime: Handle,
}

impl ContentStore {
    /// Creates the site, its screens' twins, and credentials for gateways that connect to `node`.
    pub(super) fn create(
        bench: &mut BenchmarkContext,
        rest: &NodeRestClient,
        node: &str,
        gateways: u32,
    ) -> anyhow::Result<Self> {
        let dir = bench.directory(SITE)?;
        let runtime = bench.runtime.handle().clone();
        rest.open_site(SITE)?;
        let mut store = Self { rest: rest.clone(), gateways: Vec::new(), runtime };
        for number in 0..gateways as usize {
            let name = gateway_name(number);
            let credentials = dir.join(format!("{name}.json"));
            rest.add_gateway(SITE, &name, &credentials)?;
            let twin = screen_id(number);
            let state_dir = dir.join(name);
            let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
            store.gateways.push(ContentGatewayArgs { node: node.to_owned(), credentials, state_dir, listen, twin });
        }
        (0..gateways as usize).try_for_each(|screen| store.assign(screen, &[]))?;
        Ok(store)
    }

    /// Replaces a screen's `desired` section with references to these files.
    pub(super) fn assign(&self, screen: usize, files: &[&SourceFile]) -> anyhow::Result<()> {
        let desired: serde_json::Map<String, Value> =
            files.iter().enumerate().map(|(at, file)| (format!("file{at}"), Value::from(file.reference()))).collect();
        self.rest.put(&format!("twins/{}", screen_id(screen)), &json!({ "site": SITE, "desired": desired }))
    }

    /// Starts each gateway in its own process, on a port that it keeps over restarts, and waits until they are ready.
    pub(super) fn start_gateways(&mut self) -> anyhow::Result<Vec<PeerProcess>> {
        let mut processes = Vec::new();
        for args in &mut self.gateways {
            args.listen = twin_ports::reserve()?;
            processes.push(start_process(&self.runtime, args)?);
        }
        self.until_gateways_poll(processes.len())?;
        Ok(processes)
    }

    /// Waits until at least `count` gateways have polled the leader of the site's cell for contents.
    pub(super) fn until_gateways_poll(&self, count: usize) -> anyhow::Result<()> {
        until(&format!("{count} gateways to poll for contents"), STEP_TIMEOUT, || {
            let transfers = self.transfers()?;
            ensure!(transfers["gateways"].as_u64() >= Some(count as u64), "{transfers}");
            Ok(())
        })
    }

    /// The content bytes that the current leader has sent to the site.
    pub(super) fn payload_bytes(&self) -> anyhow::Result<u64> {
        let transfers = until("the site's transfers", STEP_TIMEOUT, || self.transfers())?;
        transfers["lineBytes"].as_u64().with_context(|| format!("no lineBytes in {transfers}"))
    }

    /// Waits until a gateway is fetching this file, and returns that gateway's index.
    pub(super) fn fetcher(&self, file: &SourceFile) -> anyhow::Result<usize> {
        let id = file.id.to_string();
        until("a gateway to fetch", STEP_TIMEOUT, || {
            let transfers = self.transfers()?;
            let mut items = transfers["items"].as_array().into_iter().flatten();
            let item = items.find(|item| item["state"] == "fetching" && item["sha256"] == id.as_str());
            let name = item.and_then(|item| item["gateway"].as_str()).unwrap_or_default();
            // A gateway's name has a suffix if its creation was retried.
            let index = (0..self.gateways.len()).find(|at| name.starts_with(&gateway_name(*at)));
            index.with_context(|| transfers.to_string())
        })
    }

    fn transfers(&self) -> anyhow::Result<Value> {
        let (status, body) = self.rest.ask(Method::GET, &format!("/api/v1/sites/{SITE}/content"), None, None)?;
        ensure!(status == 200, "status {status}: {body}");
        Ok(body)
    }
}

fn screen_id(number: usize) -> String {
    format!("screen-{number}")
}

fn gateway_name(number: usize) -> String {
    format!("gateway-{number:02}")
}
