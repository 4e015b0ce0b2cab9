//! C1: thousands of connected gateways.
//!
//! Opens thin sessions (QUIC, handshake, control and state stream, heartbeats; see `thin`) on a node. Measures the
//! growth of its resident memory per session, and W1's rate without the sessions (A) and with them (B), in the order A
//! B B A.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use twin_gateway::Credentials;

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::fleet::ReportStyle;
use crate::measure::procfs::resident_bytes;
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::{BATCH, DOCUMENT_BYTES};
use crate::stage::NodeWithFleet;
use crate::thin::{ThinGateways, register};
use crate::write_load::write_slice;

const BYTES_MAX: f64 = 100_000.0;
/// Gateways per site, as in a large store.
const PER_SITE: u32 = 500;
/// Minimum fraction of W1's rate that must remain while the gateways are connected.
const LEFT_MIN: f64 = 0.9;

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let stage = NodeWithFleet::set(bench, 0, bench.plan.hot_per_gateway, &documents)?;
    let dir = bench.directory("c1")?;
    let runtime = bench.runtime.handle().clone();
    bench.doing("registering gateways");
    let credentials = register(&stage.rest, &dir, bench.plan.connected, PER_SITE)?;

    let mut alone = Vec::new();
    let mut crowded = Vec::new();
    let mut per_connection = Vec::new();
    let mut crowd = None;
    for repeat in 0..bench.plan.repeats {
        // Connecting takes longer than a measurement, so start each repeat with the gateways as the previous repeat
        // left them: connected or disconnected.
        let found_them = crowd.is_some();
        for with_them in [found_them, !found_them] {
            if with_them && crowd.is_none() {
                bench.doing(format!("connecting {} gateways, repeat {}", credentials.len(), repeat + 1));
                let before = resident_bytes(stage.node()?.pid())? as f64;
                let came = HeartbeatingGateways::connect(&runtime, stage.spec.quic, credentials.clone())?;
                let after = resident_bytes(stage.node()?.pid())? as f64;
                // Measure memory only the first time that the gateways connect: later connections reuse the freed
                // memory.
                if per_connection.is_empty() {
                    per_connection.push((after - before) / credentials.len() as f64);
                }
                crowd = Some(came);
            } else if !with_them && let Some(crowd) = crowd.take() {
                crowd.leave(&runtime)?;
                std::thread::sleep(bench.plan.settle);
            }
            let (when, measured) = if with_them { ("with", &mut crowded) } else { ("without", &mut alone) };
            bench.doing(format!("updates {when} them, repeat {}", repeat + 1));
            measured.push(write_slice(bench, &stage, BATCH, ReportStyle::Documents, bench.plan.slice)?.updates_per_s());
        }
    }

    if let Some(crowd) = crowd {
        crowd.leave(&runtime)?;
    }

    let connected = bench.plan.connected;
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    put(MeasuredFigure::new("C1", format!("per connected gateway on the node, of {connected}"), "B", per_connection)
        .target(FigureTarget::AtMost(BYTES_MAX))
        .note("thin sessions: no devices attached; many share a UDP socket on their side"));
    put(MeasuredFigure::new(
        "C1",
        format!("durable updates with {connected} connected / without"),
        "x",
        ratios(&crowded, &alone),
    )
    .target(FigureTarget::AtLeast(LEFT_MIN)));
    put(MeasuredFigure::new("C1", "durable updates without them", "/s", alone));
    put(MeasuredFigure::new("C1", format!("durable updates with {connected} connected"), "/s", crowded));
    stage.end(bench)
}

/// Connected gateways that send heartbeats.
struct HeartbeatingGateways {
    gateways: Arc<ThinGateways>,
    beating: JoinHandle<anyhow::Result<()>>,
}

impl HeartbeatingGateways {
    fn connect(runtime: &Handle, node: SocketAddr, credentials: Vec<Credentials>) -> anyhow::Result<Self> {
        let gateways = Arc::new(runtime.block_on(ThinGateways::connect(node, credentials))?);
        let beating = {
            let gateways = Arc::clone(&gateways);
            runtime.spawn(async move { gateways.beat().await })
        };
        Ok(Self { gateways, beating })
    }

    /// Closes the connections. Fails if one was lost earlier.
    fn leave(self, runtime: &Handle) -> anyhow::Result<()> {
        if self.beating.is_finished() {
            runtime.block_on(self.beating)??;
            anyhow::bail!("the heartbeats ended by themselves");
        }
        self.beating.abort();
        // The task holds the other reference to the gateways until it has ended.
        let _ = runtime.block_on(self.beating);
        drop(self.gateways);
        Ok(())
    }
}
