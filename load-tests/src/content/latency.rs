//! The case `latency`: measures the latency of alarms and prices in three situations: on an idle link, while each
//! gateway downloads a different file, and while curl downloads the same files instead.

use std::iter::repeat_n;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use http::Method;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use twin_gateway::Severity;

use super::args::ContentArgs;
use super::file::{SourceFile, upload_files};
use super::gateway::CachingGateway;
use super::nginx::Nginx;
use super::store::{ContentStore, LINE, founder, line_to};
use super::wait::{STEP_TIMEOUT, until};
use crate::bench::BenchmarkContext;
use crate::cluster::ClusterNodes;
use crate::measure::LatencyHistogram;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::stage::SITE;

pub(super) const CASE: &str = "latency";
/// Interval between two alarms, and between two prices. Chosen not to be a divisor of the gateways' poll interval.
const PROBE_INTERVAL: Duration = Duration::from_millis(93);
/// Target for how much the p99 latency during downloads may exceed the p99 on an idle link, in milliseconds.
const P99_EXTRA_MS_MAX: f64 = 150.0;
/// Target for the percentage of the link's capacity that carries content.
const CONTENT_PERCENT_MIN: f64 = 85.0;
/// The timed operations, in the order of [`Probes::measure`].
const KINDS: [&str; 2] = ["alarms", "prices"];

pub(super) fn run(bench: &mut BenchmarkContext, args: &ContentArgs) -> anyhow::Result<()> {
    let runtime = bench.runtime.handle().clone();
    let timeout = args.timeout();
    let duration = Duration::from_secs(args.seconds);
    ensure!(
        (args.file_bytes * u64::from(args.gateways)) as f64 > LINE.bytes_per_s * duration.as_secs_f64(),
        "the downloads would end before the measurement: raise --file-bytes, or lower --seconds"
    );
    bench.doing("opening a store");
    let members = ClusterNodes::found(founder(bench)?, None)?;
    let rest = &members.rests()[0];
    let dir = bench.directory("files")?;
    let files = upload_files(rest, &dir, repeat_n(args.file_bytes, args.gateways as usize), timeout)?;
    let (line, fronts) = line_to(&runtime, &members)?;
    let store = ContentStore::create(bench, (rest, SITE), &fronts, (args.gateways, args.gateways))?;
    let gateways = store.open_gateways()?;
    let mut probes = Probes { runtime: &runtime, store: &store, gateways: &gateways, number: 0 };

    bench.doing("the idle line");
    // Warm up first, since a gateway's first alarm also has to open its stream.
    probes.measure(PROBE_INTERVAL * args.gateways)?;
    let idle = probes.measure(duration / 3)?;
    show_latencies(bench, "idle", &idle);

    bench.doing(format!("{} downloads", files.len()));
    files.iter().enumerate().try_for_each(|(screen, file)| store.assign(screen, &[file]))?;
    until("the first download to begin", STEP_TIMEOUT, || {
        ensure!(store.payload_bytes()? > 0, "the node has sent nothing");
        Ok(())
    })?;
    let before_bytes = store.payload_bytes()?;
    let begun = Instant::now();
    let busy = probes.measure(duration)?;
    let percent = percent_of_line(store.payload_bytes()?.saturating_sub(before_bytes), begun);
    show_latencies(bench, "during downloads", &busy);
    for (kind, (idle, busy)) in KINDS.into_iter().zip(idle.iter().zip(&busy)) {
        let figure =
            MeasuredFigure::once(CASE, format!("p99 of {kind} above idle"), "ms", busy.ms(0.99) - idle.ms(0.99));
        bench.figures.push(figure.target(FigureTarget::AtMost(P99_EXTRA_MS_MAX)));
    }
    let share = MeasuredFigure::once(CASE, "content's share of the line", "%", percent);
    let size = format!("payload only; {} files of {} bytes, for {} s", files.len(), args.file_bytes, args.seconds);
    bench.figures.push(share.target(FigureTarget::AtLeast(CONTENT_PERCENT_MIN)).note(size));

    let Some(nginx) = Nginx::start(bench, CASE, &dir, &line)? else { return Ok(()) };
    bench.doing(format!("{} curls", files.len()));
    rest.put(&format!("sites/{SITE}/content-rate"), &json!({ "bytesPerSecond": 0 }))?;
    let lists: Vec<Vec<&SourceFile>> = files.iter().map(|file| vec![file]).collect();
    let _curls = nginx.curls(nginx.origin, &lists, timeout)?;
    // The link counts bytes as they enter its buffer, so start measuring once the buffer is full.
    until("the curls to fill the line's buffer", STEP_TIMEOUT, || {
        let bytes = line.tcp_payload_bytes();
        ensure!(bytes as f64 >= LINE.bytes_per_s * LINE.queue.as_secs_f64(), "nginx has sent {bytes} bytes");
        Ok(())
    })?;
    let before_bytes = line.tcp_payload_bytes();
    let begun = Instant::now();
    let beside_curls = probes.measure(duration / 2)?;
    let percent = percent_of_line(line.tcp_payload_bytes() - before_bytes, begun);
    show_latencies(bench, "beside curls", &beside_curls);
    bench.figures.push(MeasuredFigure::once(CASE, "the curls' share of the line", "%", percent));
    Ok(())
}

fn percent_of_line(bytes: u64, since: Instant) -> f64 {
    100.0 * bytes as f64 / (LINE.bytes_per_s * since.elapsed().as_secs_f64())
}

fn show_latencies(bench: &mut BenchmarkContext, when: &str, latencies: &[LatencyHistogram; 2]) {
    for (kind, latencies) in KINDS.into_iter().zip(latencies) {
        let figure = MeasuredFigure::once(CASE, format!("p99 of {kind}, {when}"), "ms", latencies.ms(0.99));
        let count = latencies.count();
        let median = latencies.ms(0.5);
        let longest = latencies.ms(1.0);
        bench.figures.push(figure.note(format!("{count} samples, median {median:.0} ms, longest {longest:.0} ms")));
    }
}

/// Sends alarms and prices through the gateways in turn, without waiting for earlier ones to arrive.
struct Probes<'a> {
    runtime: &'a Handle,
    store: &'a ContentStore,
    gateways: &'a [CachingGateway],
    /// The number of the latest probe, which is also its price.
    number: u64,
}

type Probe = JoinHandle<anyhow::Result<Duration>>;

impl Probes<'_> {
    /// Measures two latencies: of alarms, from the SDK call to the acknowledgement, and of prices, from the REST
    /// request until the gateway's application code receives the price.
    fn measure(&mut self, duration: Duration) -> anyhow::Result<[LatencyHistogram; 2]> {
        let begun = Instant::now();
        let mut alarms = Vec::new();
        let mut prices = Vec::new();
        while begun.elapsed() < duration {
            let next_at = Instant::now() + PROBE_INTERVAL;
            self.number += 1;
            let at = self.number as usize % self.gateways.len();
            alarms.push(self.alarm(at));
            prices.push(self.price(at)?);
            std::thread::sleep(next_at.saturating_duration_since(Instant::now()));
        }
        Ok([self.collect(alarms, "alarms to be acknowledged")?, self.collect(prices, "prices to arrive")?])
    }

    fn alarm(&self, at: usize) -> Probe {
        let gateway = self.gateways[at].gateway.clone();
        let twin = self.gateways[at].twins[0].clone();
        let payload = json!({ "number": self.number });
        let begun = Instant::now();
        self.runtime.spawn(async move {
            let receipt = gateway.alarm(&twin, "too-warm", Severity::Major, &payload).await?;
            receipt.acked().await?;
            anyhow::Ok(begun.elapsed())
        })
    }

    fn price(&self, at: usize) -> anyhow::Result<Probe> {
        let price = self.number;
        let mut latest = self.gateways[at].price.clone();
        let begun = Instant::now();
        let probe = self.runtime.spawn(async move {
            latest.wait_for(|latest| *latest >= price).await?;
            anyhow::Ok(begun.elapsed())
        });
        let path = format!("/api/v1/twins/{}", self.store.screen(at));
        self.store.rest.insist(&Method::PATCH, &path, |_| Some(json!({ "desired": { "price": price } })))?;
        Ok(probe)
    }

    fn collect(&self, probes: Vec<Probe>, what: &str) -> anyhow::Result<LatencyHistogram> {
        let deadline = tokio::time::Instant::now() + STEP_TIMEOUT;
        let mut latencies = LatencyHistogram::default();
        for probe in probes {
            let ended = self.runtime.block_on(async move { tokio::time::timeout_at(deadline, probe).await });
            latencies.note(ended.with_context(|| format!("waited {STEP_TIMEOUT:?} for {what}"))???, 1);
        }
        Ok(latencies)
    }
}
