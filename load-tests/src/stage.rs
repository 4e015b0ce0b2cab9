//! A node with registered twins and a fleet of gateways: the setup of most scenarios.

use std::sync::Arc;

use anyhow::Context as _;

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::fleet::{FleetOptions, GatewayFleet, credentials};
use crate::node_process::{NodeProcess, NodeSpec};
use crate::plan::GATEWAYS;
use crate::rest::NodeRestClient;

/// The site in which all load is generated.
pub(crate) const SITE: &str = "load";

/// A running node, and gateways that are connected to it.
pub(crate) struct NodeWithFleet {
    pub(crate) spec: NodeSpec,
    pub(crate) rest: NodeRestClient,
    pub(crate) fleet: GatewayFleet,
    node: Option<NodeProcess>,
}

impl NodeWithFleet {
    /// Starts ten gateways, each with `hot` attached devices, on a node with `cold` further registered twins.
    /// Successive setups with the same number of cold twins share a data directory.
    pub(crate) fn set(
        bench: &mut BenchmarkContext,
        cold: u64,
        hot: u32,
        documents: &Arc<ReportDocuments>,
    ) -> anyhow::Result<Self> {
        Self::with(bench, cold, GATEWAYS, hot, documents)
    }

    /// As [`NodeWithFleet::set`], with any number of gateways.
    pub(crate) fn with(
        bench: &mut BenchmarkContext,
        cold: u64,
        gateways: u32,
        hot: u32,
        documents: &Arc<ReportDocuments>,
    ) -> anyhow::Result<Self> {
        let spec = bench.seeded(SITE, cold, documents)?;
        Self::on(bench, spec, gateways, hot, documents)
    }

    /// Like [`NodeWithFleet::with`], on the given node, which must be stopped.
    pub(crate) fn on(
        bench: &mut BenchmarkContext,
        mut spec: NodeSpec,
        gateways: u32,
        hot: u32,
        documents: &Arc<ReportDocuments>,
    ) -> anyhow::Result<Self> {
        let node = spec.start()?;
        let rest = spec.rest()?;
        let fleet = open_fleet(bench, &rest, spec.quic.to_string(), (gateways, hot), documents, false)?;
        Ok(Self { spec, rest, fleet, node: Some(node) })
    }

    /// The node's process.
    pub(crate) fn node(&self) -> anyhow::Result<&NodeProcess> {
        self.node.as_ref().context("the node does not run")
    }

    /// Kills the node with SIGKILL and restarts it. The gateways reconnect by themselves.
    pub(crate) fn kill_and_start(&mut self) -> anyhow::Result<&NodeProcess> {
        if let Some(node) = self.node.take() {
            node.kill()?;
        }
        self.node = Some(self.spec.start()?);
        self.node()
    }

    /// Checks that no message was permanently refused, then stops the gateways and the node.
    pub(crate) fn end(mut self, bench: &BenchmarkContext) -> anyhow::Result<()> {
        self.fleet.check()?;
        bench.runtime.block_on(self.fleet.shutdown());
        match self.node.take() {
            Some(node) => node.stop(),
            None => Ok(()),
        }
    }
}

/// Opens connected gateways with attached devices. `size` is the number of gateways and the number of devices per
/// gateway. `node` is a comma-separated list of `host:port`. With `on_lan`, other gateways can use the new gateways as
/// their uplink.
pub(crate) fn open_fleet(
    bench: &mut BenchmarkContext,
    rest: &NodeRestClient,
    node: String,
    size: (u32, u32),
    documents: &Arc<ReportDocuments>,
    on_lan: bool,
) -> anyhow::Result<GatewayFleet> {
    open_fleet_of_site(bench, (rest, SITE), node, size, documents, on_lan)
}

/// Opens a fleet as [`open_fleet`] does, in any site.
pub(crate) fn open_fleet_of_site(
    bench: &mut BenchmarkContext,
    (rest, site): (&NodeRestClient, &str),
    node: String,
    (gateways, devices): (u32, u32),
    documents: &Arc<ReportDocuments>,
    on_lan: bool,
) -> anyhow::Result<GatewayFleet> {
    let dir = bench.directory("stage")?;
    // Use new gateway names and device ids, since the node may have had an earlier fleet, and an attachment belongs to
    // the outbox that made it.
    let prefix = dir.file_name().context("no name")?.to_string_lossy().into_owned();
    let credentials = credentials(rest, site, &prefix, &dir, gateways)?;
    let runtime = bench.runtime.handle().clone();
    let fleet = {
        let _runtime = runtime.enter();
        GatewayFleet::open(FleetOptions { node, credentials, prefix, devices, on_lan }, documents)?
    };
    if devices > 0 {
        bench.doing(format!("attaching {} twins", u64::from(devices) * u64::from(gateways)));
    }
    runtime.block_on(fleet.attach())?;
    runtime.block_on(fleet.connected())?;
    Ok(fleet)
}
