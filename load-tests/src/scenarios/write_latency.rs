//! W2: the latency from submitting a durable update to its ack, in an open loop.
//!
//! Scheduled updates are assigned to ten gateways round-robin. Updates that are due on a gateway at the same moment go
//! in one call. Each is timed from its intended start until the SDK reports its ack. The loads are 200 updates per
//! second, and half of the rate that W1 measured in the same run. Before each low load, two baselines are timed:
//! fdatasync, and the round trip of a QUIC frame of the same size to another process, at the same low rate.

use std::time::Duration;

use crate::baselines::{fdatasync, round_trips};
use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::fleet::ReportStyle;
use crate::measure::{ArrivalSchedule, CpuTimeMeter, LatencyHistogram, OpenLoopMeasurement, open_loop};
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::{BATCH, DOCUMENT_BYTES, GATEWAYS};
use crate::stage::NodeWithFleet;
use crate::write_load::write_slice;

/// The low load, in updates per second.
const LOW_PER_S: f64 = 200.0;
/// Maximum p50 at low load, as a multiple of the time of one fdatasync plus one round trip.
const P50_MAX: f64 = 2.0;
/// Maximum p99 at half load, in milliseconds.
const P99_MS_MAX: f64 = 10.0;

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let hot = bench.plan.hot_per_gateway;
    let cold = bench.plan.registered.saturating_sub(u64::from(hot) * u64::from(GATEWAYS));
    let stage = NodeWithFleet::set(bench, cold, hot, &documents)?;
    let dir = bench.directory("w2")?;
    let runtime = bench.runtime.handle().clone();
    runtime.block_on(stage.fleet.report_all())?;
    let capacity_per_s = if let Some(per_s) = bench.writes_per_s {
        per_s
    } else {
        bench.doing("W1 was not measured: its load, shortly");
        write_slice(bench, &stage, BATCH, ReportStyle::Documents, bench.plan.slice)?.updates_per_s()
    };

    let mut low = Vec::new();
    let mut floor = Vec::new();
    for repeat in 0..bench.plan.repeats {
        bench.doing(format!("fdatasync and a QUIC round trip, repeat {}", repeat + 1));
        let syncs = fdatasync(&dir.join("sync"), bench.plan.baseline)?;
        let echoed = runtime.block_on(round_trips(&dir, DOCUMENT_BYTES, bench.arrivals(LOW_PER_S, 1)))?;
        floor.push(WriteLatencyFloor { syncs, round_trip_ms: echoed.ms(0.5) });
        bench.doing(format!("{LOW_PER_S} updates a second, repeat {}", repeat + 1));
        low.push(at(bench, &stage, LOW_PER_S, bench.plan.slice)?.opened);
    }
    let half_per_s = capacity_per_s / 2.0;
    let mut half = Vec::new();
    bench.doing(format!("{half_per_s:.0} updates a second"));
    for _ in 0..bench.plan.repeats {
        match at(bench, &stage, half_per_s, bench.plan.latency_slice) {
            Ok(ran) => half.push(ran),
            Err(error) => {
                bench.notes.push(format!("W2: {half_per_s:.0} updates a second (half of W1) were too many: {error:#}"));
                break;
            }
        }
        runtime.block_on(stage.fleet.drained())?;
        std::thread::sleep(bench.plan.settle);
    }
    figures(bench, &low, &floor, &half, half_per_s);
    stage.end(bench)
}

/// The lower bound on the latency of a durable write, measured just before a low load.
struct WriteLatencyFloor {
    syncs: LatencyHistogram,
    round_trip_ms: f64,
}

/// The measurements of one open loop.
struct AckLatencyRun {
    opened: OpenLoopMeasurement,
    /// The node's CPU time per scheduled update, in microseconds. `gateways_us` is the same figure for this process.
    node_us: f64,
    gateways_us: f64,
}

/// Runs an open loop at this rate.
fn at(
    bench: &mut BenchmarkContext,
    stage: &NodeWithFleet,
    per_s: f64,
    lasting: Duration,
) -> anyhow::Result<AckLatencyRun> {
    let arrivals = ArrivalSchedule { lasting, ..bench.arrivals(per_s, stage.fleet.members.len()) };
    let watch = CpuTimeMeter::begin(&[stage.node()?.pid()])?;
    let runtime = bench.runtime.handle().clone();
    let fire = |lane, group, done| stage.fleet.report_due(lane, group, done);
    let opened = runtime.block_on(open_loop(arrivals, || {}, fire))?;
    let used = watch.end()?;
    bench.saw(&used);
    let updates = per_s * (arrivals.warm_up + arrivals.lasting).as_secs_f64();
    let node_us = used.pids_s.first().copied().unwrap_or_default() * 1e6 / updates;
    Ok(AckLatencyRun { opened, node_us, gateways_us: used.own_s * 1e6 / updates })
}

fn figures(
    bench: &mut BenchmarkContext,
    low: &[OpenLoopMeasurement],
    floor: &[WriteLatencyFloor],
    half: &[AckLatencyRun],
    half_per_s: f64,
) {
    let of_low = |figure: &dyn Fn(&OpenLoopMeasurement) -> f64| low.iter().map(figure).collect::<Vec<f64>>();
    let of_half =
        |figure: &dyn Fn(&OpenLoopMeasurement) -> f64| half.iter().map(|ran| figure(&ran.opened)).collect::<Vec<f64>>();
    let floors: Vec<f64> = floor.iter().map(|floor| floor.syncs.ms(0.5) + floor.round_trip_ms).collect();
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    let p50 = of_low(&|opened| opened.latencies.ms(0.5));
    put(MeasuredFigure::new("W2", "ack p50 / (fdatasync + QUIC round trip), 200/s", "x", ratios(&p50, &floors))
        .target(FigureTarget::AtMost(P50_MAX)));
    put(MeasuredFigure::new("W2", "ack p50 at 200/s", "ms", p50)
        .share_of("fdatasync + QUIC round trip", &floors)
        .note(format!("{} arrivals a repeat", low.first().map_or(0, |opened| opened.arrivals))));
    for quantile in [0.99, 0.999] {
        put(MeasuredFigure::new(
            "W2",
            format!("ack p{} at 200/s", quantile * 100.0),
            "ms",
            of_low(&|opened| opened.latencies.ms(quantile)),
        ));
    }
    let late = |opened: &OpenLoopMeasurement| opened.late.ms(0.5);
    put(MeasuredFigure::new("W2", "of it the pacer's lateness, p50 at 200/s", "ms", of_low(&late)));
    let name = |quantile: f64| format!("ack p{} at half of W1 ({half_per_s:.0}/s)", quantile * 100.0);
    put(MeasuredFigure::new("W2", name(0.99), "ms", of_half(&|opened| opened.latencies.ms(0.99)))
        .target(FigureTarget::AtMost(P99_MS_MAX)));
    for quantile in [0.5, 0.999] {
        put(MeasuredFigure::new("W2", name(quantile), "ms", of_half(&|opened| opened.latencies.ms(quantile))));
    }
    put(MeasuredFigure::new("W2", "of it the pacer's lateness, p50 at half of W1", "ms", of_half(&late)));
    let node_us = half.iter().map(|ran| ran.node_us).collect();
    put(MeasuredFigure::new("W2", "CPU of the node at half of W1", "us/update", node_us));
    let gateways_us = half.iter().map(|ran| ran.gateways_us).collect();
    put(MeasuredFigure::new("W2", "CPU of ten gateways with the load generator, the same", "us/update", gateways_us));
    let of_floor = |figure: &dyn Fn(&WriteLatencyFloor) -> f64| floor.iter().map(figure).collect::<Vec<f64>>();
    put(MeasuredFigure::new("W2", "fdatasync of 4 KiB, p50", "ms", of_floor(&|floor| floor.syncs.ms(0.5))));
    // The p99 of fdatasync is a lower bound on the p99 of ack latency.
    put(MeasuredFigure::new("W2", "fdatasync of 4 KiB, p99", "ms", of_floor(&|floor| floor.syncs.ms(0.99))));
    put(MeasuredFigure::new("W2", "QUIC round trip of 300 B, p50", "ms", of_floor(&|floor| floor.round_trip_ms)));
}
