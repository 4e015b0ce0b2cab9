//! A store of ten gateways in a LAN, on a node of its own.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use http::Method;
use serde_json::{Value, json};

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::fleet::GatewayFleet;
use crate::links::args::LinksArgs;
use crate::links::crossing::{LinkLimits, MeteredLink};
use crate::node_process::NodeProcess;
use crate::output::{check_files, say};
use crate::plan::{BenchmarkPlan, DOCUMENT_BYTES, GATEWAYS};
use crate::rest::NodeRestClient;
use crate::stage::{SITE, open_fleet};

/// Devices of each gateway.
pub(super) const DEVICES: u32 = 100;
/// How long the gateways may take to agree on their ways.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Interval at which the site is polled.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Begins a run: a place for its files, and for its figures.
pub(super) fn begin(command: &'static str, args: &LinksArgs) -> anyhow::Result<BenchmarkContext> {
    check_files(args.json.as_deref(), None)?;
    let mut bench = BenchmarkContext::new(BenchmarkPlan::quick(), false, args.dir.as_deref())?;
    say(&bench.machine);
    bench.enter(command);
    Ok(bench)
}

/// How the gateways are to reach the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UplinkKind {
    Each,
    One,
    Tcp,
}

pub(super) struct LanStore {
    pub(super) node: NodeProcess,
    pub(super) rest: NodeRestClient,
    pub(super) line: MeteredLink,
    pub(super) fleet: GatewayFleet,
}

impl LanStore {
    /// Opens a store whose gateways are connected by this kind of link.
    pub(super) fn open(
        bench: &mut BenchmarkContext,
        link: UplinkKind,
        thin: Option<LinkLimits>,
    ) -> anyhow::Result<Self> {
        let mut spec = bench.node()?;
        let node = spec.start()?;
        let rest = spec.rest()?;
        let line = MeteredLink::open(bench.runtime.handle(), spec.quic, link != UplinkKind::Tcp, thin)?;
        let fleet = add_gateways(bench, &rest, &line, GATEWAYS)?;
        let store = Self { node, rest, line, fleet };
        if link == UplinkKind::One {
            store.one_uplink(None)?;
        }
        Ok(store)
    }

    /// Lets one gateway hold the uplink, this one if it is named. Waits until all others go through it, and gives its name.
    pub(super) fn one_uplink(&self, proxy: Option<&str>) -> anyhow::Result<String> {
        let site = json!({ "enrolment": "open", "uplink": { "mode": "one", "proxy": proxy } });
        self.rest.insist(&Method::PUT, &format!("/api/v1/sites/{SITE}"), |_| Some(site.clone()))?;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let site = self.site()?;
            let holder = site["uplink"]["holder"].as_str().unwrap_or_default();
            let gateways = site["gateways"].as_array().context("a site without gateways")?;
            let via = format!("via {holder}");
            let carried = gateways.iter().filter(|gateway| gateway["link"] == via.as_str()).count();
            if carried + 1 == gateways.len() && proxy.is_none_or(|proxy| proxy == holder) {
                return Ok(holder.to_owned());
            }
            if Instant::now() > deadline {
                bail!("the gateways do not go through one within {TIMEOUT:?}: {site:#}");
            }
            std::thread::sleep(LOOK_INTERVAL);
        }
    }

    pub(super) fn site(&self) -> anyhow::Result<Value> {
        self.rest.insist(&Method::GET, &format!("/api/v1/sites/{SITE}"), |_| None)
    }

    /// Stops all.
    pub(super) fn close(self, bench: &BenchmarkContext) -> anyhow::Result<()> {
        self.fleet.check()?;
        bench.runtime.block_on(self.fleet.shutdown());
        self.node.stop()
    }
}

/// More gateways of the store, on the same line.
pub(super) fn add_gateways(
    bench: &mut BenchmarkContext,
    rest: &NodeRestClient,
    line: &MeteredLink,
    count: u32,
) -> anyhow::Result<GatewayFleet> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    open_fleet(bench, rest, line.addr.to_string(), (count, DEVICES), &documents, true)
}
