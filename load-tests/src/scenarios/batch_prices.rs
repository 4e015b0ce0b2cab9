//! D1: the overnight price change.
//!
//! One `POST /api/v1/twins:batchUpdate` writes `desired` of each twin, store by store. Each change is delivered to the
//! twin's gateway, which reports it as applied. The measurement ends when the last of these reports is committed. As
//! background traffic, another gateway reports 200 updates a second in an open loop, before and during the change. The
//! stores' gateways are thin sessions (see `thin_devices`) in this process, on their own threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::bail;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use twin_core::ids::TwinId;

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::measure::{ArrivalSchedule, CpuTimeMeter, LatencyHistogram, open_loop};
use crate::ndjson::batch_update;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::{DOCUMENT_BYTES, StoreChainSize};
use crate::seeded::seed;
use crate::stage::{NodeWithFleet, SITE};
use crate::thin::{ThinGateways, register};
use crate::thin_devices::{ThinDeviceCounters, serve};

/// The target: a change of 1,500,000 twins completes within a minute.
const SECONDS_MAX: f64 = 60.0;
const TWINS: u64 = 1_500_000;
/// Maximum factor by which the background traffic's p99 latency may grow during the price change.
const P99_TIMES_MAX: f64 = 3.0;
/// The background traffic's rate, in updates per second, spread over `OTHER_DEVICES` devices.
const OTHER_PER_S: f64 = 200.0;
const OTHER_DEVICES: u32 = 2_500;
/// Timeout for all devices to attach, and for the price change to be applied.
const PATIENCE: Duration = Duration::from_secs(600);

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let chain = bench.plan.changed;
    let mut spec = bench.node()?;
    seed(&mut spec, SITE, (0, false), &documents)?;
    let stage = NodeWithFleet::on(bench, spec, 1, OTHER_DEVICES, &documents)?;
    // Run the stores' gateways on a separate runtime, since real stores have their own boxes. They then share only the
    // CPU cores with the background traffic.
    let stores = tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("stores").build()?;
    let progress = Arc::<ThinDeviceCounters>::default();
    let (mut serving, gateways) = open(bench, &stage, chain, &stores, &progress)?;
    let twins = twins(chain);
    let until = |bench: &BenchmarkContext, what: &str, serving: &mut JoinSet<_>, count: &dyn Fn() -> u64| {
        let begun = Instant::now();
        while count() < twins {
            bench.counting(count(), twins, what);
            if let Some(ended) = serving.try_join_next() {
                let ended: anyhow::Result<()> = ended?;
                ended?;
                bail!("a gateway stopped");
            }
            if begun.elapsed() > PATIENCE {
                bail!("{} of {twins} are {what} after {PATIENCE:?}", count());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    };
    until(bench, "attached", &mut serving, &|| progress.attached.load(Ordering::Relaxed))?;
    std::thread::sleep(bench.plan.settle);
    let runtime = bench.runtime.handle().clone();
    bench.doing("the other traffic alone");
    let alone = runtime.block_on(other_traffic(bench.plan.slice, &stage, &AtomicBool::new(true)))?;

    let slice = bench.plan.slice;
    let watch = CpuTimeMeter::begin(&[stage.node()?.pid()])?;
    let addr = stage.spec.http;
    let token = stage.rest.token().to_owned();
    let begun = Instant::now();
    let change = stores.spawn(async move {
        let done = batch_update(addr, &token, lines(chain)).await?;
        anyhow::Ok((done, begun.elapsed().as_secs_f64()))
    });
    let finished = AtomicBool::new(false);
    let (applied_s, meanwhile) = std::thread::scope(|scope| {
        let other = scope.spawn(|| runtime.block_on(other_traffic(slice, &stage, &finished)));
        let applied = until(bench, "applied", &mut serving, &|| progress.applied.load(Ordering::Relaxed))
            .map(|()| begun.elapsed().as_secs_f64());
        finished.store(true, Ordering::Relaxed);
        let other = other.join().map_err(|_| anyhow::anyhow!("the other traffic panicked"));
        anyhow::Ok((applied?, other??))
    })?;
    let used = watch.end()?;
    bench.saw(&used);
    let (done, taken_s) = stores.block_on(change)??;
    if done != twins {
        bail!("{done} results for {twins} items");
    }
    serving.abort_all();
    drop(gateways);
    stores.shutdown_background();

    let StoreChainSize { stores, gateways, devices } = chain;
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    let name = format!("{twins} desired changes, {} gateways, until the last is applied", stores * gateways);
    let figure = MeasuredFigure::once("D1", name, "s", applied_s);
    put(if twins >= TWINS { figure.target(FigureTarget::AtMost(SECONDS_MAX)) } else { figure });
    put(MeasuredFigure::once("D1", "the same, until the last was taken (durable)", "s", taken_s));
    if twins < TWINS {
        let scaled = applied_s * TWINS as f64 / twins as f64;
        put(MeasuredFigure::once("D1", format!("reckoned for {TWINS}: not measured"), "s", scaled));
    }
    put(MeasuredFigure::once("D1", "applied changes", "/s", twins as f64 / applied_s)
        .note(format!("thin gateways, {devices} devices each, changed one gateway after the other")));
    let us = |seconds: f64| seconds * 1e6 / twins as f64;
    put(MeasuredFigure::once("D1", "CPU of the node", "us/change", us(used.pids_s.iter().sum())));
    put(MeasuredFigure::once("D1", "CPU of gateways, client and other traffic", "us/change", us(used.own_s)));
    let frames = progress.frames.load(Ordering::Relaxed).max(1);
    put(MeasuredFigure::once(
        "D1",
        "deltas a frame",
        "",
        progress.received.load(Ordering::Relaxed) as f64 / frames as f64,
    ));
    let times = meanwhile.ms(0.99) / alone.ms(0.99).max(1e-6);
    put(MeasuredFigure::once("D1", "p99 of other traffic meanwhile / before", "x", times)
        .target(FigureTarget::AtMost(P99_TIMES_MAX)));
    put(MeasuredFigure::once("D1", "p99 of other traffic before", "ms", alone.ms(0.99)));
    put(MeasuredFigure::once("D1", "p99 of other traffic meanwhile", "ms", meanwhile.ms(0.99)));
    put(MeasuredFigure::once("D1", "p50 of other traffic meanwhile", "ms", meanwhile.ms(0.5)));
    stage.end(bench)
}

fn twins(chain: StoreChainSize) -> u64 {
    u64::from(chain.stores) * u64::from(chain.gateways) * u64::from(chain.devices)
}

/// Returns the device ids of one gateway. Gateways are numbered store by store.
fn devices(chain: StoreChainSize, gateway: u32) -> impl Iterator<Item = String> {
    let store = gateway / chain.gateways;
    (0..chain.devices).map(move |device| format!("label-{store}-{gateway}-{device}"))
}

fn lines(chain: StoreChainSize) -> impl Iterator<Item = String> + Send {
    let all = (0..chain.stores * chain.gateways).flat_map(move |gateway| devices(chain, gateway));
    all.map(|device| format!("{{\"id\":\"{device}\",\"desired\":{{\"price\":2.49}}}}"))
}

type GatewayTasks = JoinSet<anyhow::Result<()>>;

/// Connects the stores' gateways, and starts attaching their devices.
fn open(
    bench: &mut BenchmarkContext,
    stage: &NodeWithFleet,
    chain: StoreChainSize,
    stores: &Runtime,
    progress: &Arc<ThinDeviceCounters>,
) -> anyhow::Result<(GatewayTasks, ThinGateways)> {
    let dir = bench.directory("d1")?;
    bench.doing("registering gateways");
    let credentials = register(&stage.rest, &dir, chain.stores * chain.gateways, chain.gateways)?;
    bench.doing(format!("connecting {} gateways", credentials.len()));
    let mut gateways = stores.block_on(ThinGateways::connect(stage.spec.quic, credentials))?;
    let mut serving = JoinSet::new();
    for (thin, gateway) in gateways.take().into_iter().zip(0..) {
        let ids = devices(chain, gateway).map(|id| TwinId::new(&id)).collect::<Result<_, _>>()?;
        serving.spawn_on(serve(thin, ids, Arc::clone(progress)), stores.handle());
    }
    Ok((serving, gateways))
}

/// Sends updates at a low rate through one gateway until `finished` is set, and for at least the duration `slice`.
async fn other_traffic(
    slice: Duration,
    stage: &NodeWithFleet,
    finished: &AtomicBool,
) -> anyhow::Result<LatencyHistogram> {
    let mut all = LatencyHistogram::default();
    loop {
        let arrivals = ArrivalSchedule { per_s: OTHER_PER_S, warm_up: Duration::ZERO, lasting: slice, lanes: 1 };
        let opened = open_loop(arrivals, || {}, |_, group, done| stage.fleet.report_due(0, group, done)).await?;
        all.add(&opened.latencies);
        if finished.load(Ordering::Relaxed) {
            return Ok(all);
        }
    }
}
