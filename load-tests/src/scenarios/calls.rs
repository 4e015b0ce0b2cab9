//! U4: calls of durable JavaScript counters over HTTP/1.1, compared with Restate, workerd, and the first build given in
//! `--twinds`.
//!
//! Each peer runs alone, and the two Twinmesh builds alternate repeat by repeat. Only one system is under load at a
//! time, and every counter is called once before the measurement. Calls to Twinmesh have idempotency keys; calls to the
//! peers have none.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use twin_node_harness::http::Request;

use crate::bench::BenchmarkContext;
use crate::http::HttpClient;
use crate::measure::{ClosedLoopClient, ClosedLoopMeasurement, closed_loop};
use crate::node_process::{NodeProcess, NodeSpec};
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::peers::counters::{self, FOLDER_VARIABLE};
use crate::rest::NodeRestClient;

const COUNTERS_MAX: u32 = 1000;
const CALLERS: u32 = 64;
/// Maximum number of idempotency keys sent to the hot twin, to stay within a twin's 16 MiB limit for stored keys. Later
/// calls have no key.
const HOT_KEYS_MAX: u64 = 150_000;
const CALLED: &str = "export const add = ({ state }) => ({ state: state + 1, reply: state + 1 });";

/// Builds a request from its serial number and the counter's number.
type MakeRequest = Arc<dyn Fn(u64, u64) -> Request + Send + Sync>;

/// A server under test, and the number of requests sent to it.
#[derive(Clone)]
struct Target {
    addr: SocketAddr,
    request: MakeRequest,
    sent: Arc<AtomicU64>,
}

struct Caller {
    http: HttpClient,
    target: Target,
    counters: u64,
}

impl ClosedLoopClient for Caller {
    async fn step(&mut self) -> anyhow::Result<u64> {
        let serial = self.target.sent.fetch_add(1, Relaxed);
        self.http.send(&(self.target.request)(serial, serial % self.counters).keep_alive().to_bytes()).await?;
        Ok(1)
    }
}

/// One system's results, with one value per repeat.
#[derive(Default)]
struct Rates {
    spread_per_s: Vec<f64>,
    hot_per_s: Vec<f64>,
    median_ms: Vec<f64>,
}

impl Target {
    fn new(addr: SocketAddr, request: impl Fn(u64, u64) -> Request + Send + Sync + 'static) -> Self {
        Self { addr, request: Arc::new(request), sent: Arc::default() }
    }

    fn load(
        &self,
        bench: &BenchmarkContext,
        callers: u32,
        counters: u32,
        lasting: Duration,
    ) -> anyhow::Result<ClosedLoopMeasurement> {
        bench.runtime.block_on(async {
            let mut clients = Vec::new();
            for _ in 0..callers {
                clients.push(Caller {
                    http: HttpClient::connect(self.addr, Vec::new()).await?,
                    target: self.clone(),
                    counters: counters.into(),
                });
            }
            Ok(closed_loop(clients, bench.plan.warm_up, lasting, || {}).await?.0)
        })
    }

    /// Measures one more repeat.
    fn measure(&self, bench: &BenchmarkContext, name: &str, rates: &mut Rates) -> anyhow::Result<()> {
        let counters = counter_count(bench);
        while self.sent.load(Relaxed) < counters.into() {
            self.load(bench, CALLERS, counters, Duration::ZERO)?;
        }

        bench.doing(format!("calls of {name}, repeat {}", rates.hot_per_s.len() + 1));
        rates.spread_per_s.push(self.load(bench, CALLERS, counters, bench.plan.slice)?.per_s());
        rates.hot_per_s.push(self.load(bench, CALLERS, 1, bench.plan.slice)?.per_s());
        rates.median_ms.push(self.load(bench, 1, counters, bench.plan.slice)?.latencies.ms(0.5));
        Ok(())
    }
}

fn counter_count(bench: &BenchmarkContext) -> u32 {
    bench.plan.hot_per_gateway.min(COUNTERS_MAX)
}

/// A Twinmesh node of one build, with the twins that act as its counters.
struct OurNode {
    name: &'static str,
    node: NodeProcess,
    rest: NodeRestClient,
    calls: Target,
    rates: Rates,
}

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let mut ours = OurNode::start(bench, "Twinmesh", bench.twinds.get(1).cloned())?;
    let earlier = bench.twinds.first().cloned().map(|twind| OurNode::start(bench, "the earlier build", Some(twind)));
    let mut earlier = earlier.transpose()?;
    for _ in 0..bench.plan.repeats {
        for build in std::iter::once(&mut ours).chain(&mut earlier) {
            build.calls.measure(bench, build.name, &mut build.rates)?;
        }
    }
    let ours = ours.finish(bench)?;
    let earlier = earlier.map(|earlier| earlier.finish(bench)).transpose()?;

    let restate = peer(bench, "Restate")?;
    let workerd = peer(bench, "workerd")?;
    let mut compare = |name: &str, ours: &[f64], theirs: Option<&Vec<f64>>, target| {
        bench
            .figures
            .extend(theirs.map(|theirs| MeasuredFigure::new("U4", name, "x", ratios(ours, theirs)).target(target)));
    };
    compare(
        "calls / Restate's",
        &ours.spread_per_s,
        restate.as_ref().map(|peer| &peer.spread_per_s),
        FigureTarget::AtLeast(10.0),
    );
    compare(
        "calls / workerd's",
        &ours.spread_per_s,
        workerd.as_ref().map(|peer| &peer.spread_per_s),
        FigureTarget::AtLeast(3.0),
    );
    compare(
        "calls / the earlier build's",
        &ours.spread_per_s,
        earlier.as_ref().map(|earlier| &earlier.spread_per_s),
        FigureTarget::AtLeast(1.5),
    );
    compare(
        "one hot twin / the earlier build's",
        &ours.hot_per_s,
        earlier.as_ref().map(|earlier| &earlier.hot_per_s),
        FigureTarget::AtLeast(0.9),
    );
    compare(
        "one caller's median / workerd's",
        &ours.median_ms,
        workerd.as_ref().map(|peer| &peer.median_ms),
        FigureTarget::AtMost(1.0),
    );
    compare(
        "one hot twin / Restate's",
        &ours.hot_per_s,
        restate.as_ref().map(|peer| &peer.hot_per_s),
        FigureTarget::AtLeast(1.0),
    );
    Ok(())
}

fn record(bench: &mut BenchmarkContext, name: &str, rates: &Rates) {
    bench.figures.extend([
        MeasuredFigure::new("U4", format!("{name}: calls"), "/s", rates.spread_per_s.clone()),
        MeasuredFigure::new("U4", format!("{name}: calls of one counter"), "/s", rates.hot_per_s.clone()),
        MeasuredFigure::new("U4", format!("{name}: one caller's median"), "ms", rates.median_ms.clone()),
    ]);
}

impl OurNode {
    fn start(bench: &mut BenchmarkContext, name: &'static str, twind: Option<PathBuf>) -> anyhow::Result<Self> {
        let mut spec = NodeSpec { twind, ..bench.node()? };
        let node = spec.start()?;
        let rest = spec.rest()?;
        rest.put("behaviours/counter", &json!({"on": ["call"], "code": CALLED}))?;
        for counter in 0..counter_count(bench) {
            rest.put(&format!("twins/c{counter}"), &json!({}))?;
        }

        let token = rest.token().to_owned();
        let hot_keys = AtomicU64::new(0);
        let calls = Target::new(spec.http, move |serial, counter| {
            let request = Request::api("POST", &format!("twins/c{counter}/calls/add"), &token).json(&json!({}));
            if counter == 0 && hot_keys.fetch_add(1, Relaxed) >= HOT_KEYS_MAX {
                request
            } else {
                request.header("Idempotency-Key", serial)
            }
        });
        Ok(Self { name, node, rest, calls, rates: Rates::default() })
    }

    /// Checks the counters, records the figures, and stops the node.
    fn finish(self, bench: &mut BenchmarkContext) -> anyhow::Result<Rates> {
        let Self { name, node, rest, calls, rates } = self;
        let count = |counter| Ok(rest.client().twin_behaviour(&format!("c{counter}"))?.state.as_u64().unwrap_or(0));
        let sum = (0..counter_count(bench)).map(count).sum::<anyhow::Result<u64>>()?;
        ensure!(
            sum == calls.sent.load(Relaxed),
            "the counters add up to {sum}, after {} calls",
            calls.sent.load(Relaxed)
        );
        record(bench, name, &rates);

        let token = rest.token().to_owned();
        let writes = Target::new(calls.addr, move |serial, counter| {
            let patch = json!({"desired": {"n": serial}}).to_string();
            Request::api("PATCH", &format!("twins/c{counter}"), &token)
                .typed_body("application/merge-patch+json", patch)
        });
        let write_ms = (0..bench.plan.repeats)
            .map(|_| Ok(writes.load(bench, 1, counter_count(bench), bench.plan.slice)?.latencies.ms(0.5)));
        let write_ms = write_ms.collect::<anyhow::Result<Vec<f64>>>()?;
        let ratio = MeasuredFigure::new(
            "U4",
            format!("one caller's median / a REST write's, {name}"),
            "x",
            ratios(&rates.median_ms, &write_ms),
        );
        bench.figures.extend([ratio.target(FigureTarget::AtMost(2.0))]);
        node.stop()?;
        Ok(rates)
    }
}

fn peer(bench: &mut BenchmarkContext, name: &str) -> anyhow::Result<Option<Rates>> {
    let dir = bench.directory(name)?;
    let started = match name {
        _ if !bench.peers => return Ok(None),
        "Restate" => bench.runtime.block_on(counters::restate(&dir))?,
        _ => bench.runtime.block_on(counters::workerd(&dir))?,
    };
    let Some(peer) = started else {
        bench.notes.push(format!("U4: {name} is skipped, as it is not installed in {FOLDER_VARIABLE}"));
        return Ok(None);
    };
    bench.notes.push(format!("U4: {}", peer.about));
    let addr = peer.addr;
    let target = Target::new(addr, move |_, counter| {
        Request::to_host(addr, format_args!("POST /counter/{counter}/add")).json(&json!({}))
    });
    let mut rates = Rates::default();
    for _ in 0..bench.plan.repeats {
        target.measure(bench, name, &mut rates)?;
    }
    record(bench, name, &rates);
    Ok(Some(rates))
}
