//! The legitimate clients: a gateway that reports, and a client that makes each request over a new connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use serde_json::json;
use twin_core::ids::TwinId;
use twin_gateway::{Credentials, Gateway, Options};
use twin_node_harness::http::Request;

use super::PATIENCE;
use super::node::BesiegedNode;
use crate::bench::BenchmarkContext;
use crate::measure::LatencyHistogram;
use crate::output::{FigureTarget, MeasuredFigure};

/// Targets for the maximum and the median latency during a siege, in milliseconds. They are generous because attackers,
/// node and clients share the machine's cores; without attackers, the latency is a few milliseconds.
const EACH_MS_MAX: f64 = 20_000.0;
const MEDIAN_MS_MAX: f64 = 3_000.0;
/// Minimum number of responses that each client must receive during a siege.
const ANSWERS_MIN: u64 = 10;
/// Pause between a response and the next request.
const PAUSE: Duration = Duration::from_millis(20);
/// The id of the twin that the REST client reads.
const READ: &str = "read";

/// The state that both clients share with the siege.
#[derive(Default)]
struct LegitimateClientState {
    stop: AtomicBool,
    acks: AtomicU64,
    answers: AtomicU64,
}

/// The two running clients.
pub(super) struct LegitimateClients {
    shared: Arc<LegitimateClientState>,
    gateway: JoinHandle<anyhow::Result<LatencyHistogram>>,
    /// The name of the second client, such as "REST client", as it appears in the figures.
    name: &'static str,
    /// The second client's thread, which returns its latencies and how often it was disconnected before a response.
    client: JoinHandle<anyhow::Result<(LatencyHistogram, u32)>>,
}

/// Opens a new gateway, reports once and shuts it down. Returns the time until the report's ack.
pub(super) fn report_once(node: &BesiegedNode, name: &str) -> anyhow::Result<Duration> {
    let credentials = node.credentials(name)?;
    let begun = Instant::now();
    runtime()?.block_on(async {
        let state = tempfile::tempdir()?;
        let gateway = Gateway::open(Options::new(node.quic.to_string(), credentials, state.path()))?;
        let receipt = gateway.report(&TwinId::new(name)?, &json!({"n": 1})).await?;
        tokio::time::timeout(PATIENCE, receipt.acked()).await.context("no ack")??;
        let took = begun.elapsed();
        gateway.shutdown().await;
        Ok(took)
    })
}

fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

impl LegitimateClients {
    /// Starts the gateway, and a client that reads a twin over REST.
    pub(super) fn begin(node: &BesiegedNode) -> anyhow::Result<Self> {
        report_once(node, READ)?;
        let door = node.door.clone();
        let request = Request::api("GET", &format!("twins/{READ}"), &node.token);
        let read = move || {
            let response = request.send(door.connect(PATIENCE)?)?;
            ensure!(response.status == 200, "{response:?}");
            Ok(())
        };
        Self::begin_with(node, "REST client", read)
    }

    /// Starts the gateway, and a client of this name. Each call of `ask` makes one request and waits for its response.
    pub(super) fn begin_with(
        node: &BesiegedNode,
        name: &'static str,
        ask: impl FnMut() -> anyhow::Result<()> + Send + 'static,
    ) -> anyhow::Result<Self> {
        let credentials = node.credentials("gateway")?;
        let quic = node.quic.to_string();
        let shared = Arc::new(LegitimateClientState::default());
        let sharing = Arc::clone(&shared);
        let gateway = std::thread::spawn(move || report(credentials, quic, &sharing));
        let sharing = Arc::clone(&shared);
        let client = std::thread::spawn(move || ask_on(ask, &sharing));
        Ok(Self { shared, gateway, name, client })
    }

    /// Returns the gateway's and the client's response counts so far.
    pub(super) fn answered(&self) -> (u64, u64) {
        (self.shared.acks.load(Ordering::Relaxed), self.shared.answers.load(Ordering::Relaxed))
    }

    /// Returns whether both clients have received [`ANSWERS_MIN`] responses since the counts in `before`. Fails if
    /// either client has exited.
    pub(super) fn went_on_since(&self, before: (u64, u64)) -> anyhow::Result<bool> {
        ensure!(!self.gateway.is_finished() && !self.client.is_finished(), "a client with credentials gave up");
        let now = self.answered();
        Ok(now.0 >= before.0 + ANSWERS_MIN && now.1 >= before.1 + ANSWERS_MIN)
    }

    /// Stops both clients, and adds their figures. Set `among` if the attackers share the second client's source
    /// address. The number of that client's disconnections then has no target, since the node may close any connection
    /// from this address before it has read a request on that connection.
    pub(super) fn end(self, bench: &mut BenchmarkContext, siege: &'static str, among: bool) -> anyhow::Result<()> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let panicked = |_| anyhow!("a client panicked");
        let acks = self.gateway.join().map_err(panicked)?.context("the gateway")?;
        let name = self.name;
        let (answers, cut) = self.client.join().map_err(panicked)?.context(name)?;
        for (who, took) in [("gateway", acks), (name, answers)] {
            let figure = |what: &str, quantile, target| {
                MeasuredFigure::once(siege, format!("{who}: {what} answer"), "ms", took.ms(quantile))
                    .target(FigureTarget::AtMost(target))
            };
            bench.figures.push(figure("median", 0.5, MEDIAN_MS_MAX).note(format!("of {}", took.count())));
            bench.figures.push(figure("slowest", 1.0, EACH_MS_MAX));
        }
        let cut = MeasuredFigure::once(siege, format!("{name}: times that it was cut"), "", f64::from(cut));
        bench.figures.push(if among { cut } else { cut.target(FigureTarget::AtMost(0.0)) });
        Ok(())
    }
}

fn report(credentials: Credentials, quic: String, shared: &LegitimateClientState) -> anyhow::Result<LatencyHistogram> {
    runtime()?.block_on(async {
        let state = tempfile::tempdir()?;
        let gateway = Gateway::open(Options::new(quic, credentials, state.path()))?;
        let device = TwinId::new("reports")?;
        let mut took = LatencyHistogram::default();
        while !shared.stop.load(Ordering::Relaxed) {
            let begun = Instant::now();
            let receipt = gateway.report(&device, &json!({"n": took.count()})).await?;
            tokio::time::timeout(PATIENCE, receipt.acked()).await.context("no ack")??;
            took.note(begun.elapsed(), 1);
            shared.acks.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(PAUSE).await;
        }
        gateway.shutdown().await;
        Ok(took)
    })
}

fn ask_on(
    mut ask: impl FnMut() -> anyhow::Result<()>,
    shared: &LegitimateClientState,
) -> anyhow::Result<(LatencyHistogram, u32)> {
    let mut took = LatencyHistogram::default();
    let mut cut = 0;
    while !shared.stop.load(Ordering::Relaxed) {
        let begun = Instant::now();
        while let Err(error) = ask() {
            ensure!(begun.elapsed() < PATIENCE, "no answer: {error:#}");
            cut += 1;
        }
        took.note(begun.elapsed(), 1);
        shared.answers.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(PAUSE);
    }
    Ok((took, cut))
}
