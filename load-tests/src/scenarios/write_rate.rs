//! W1: durable reported updates per second.
//!
//! The node has 100,000 registered twins. Ten gateways, each with 2,500 reporting devices, send 300 B documents in a
//! closed loop, with 256 updates per call and up to 1,024 unacknowledged updates per gateway. An update counts when the
//! SDK reports its ack. Each repeat measures reports as documents (`report_all`), then as prepared properties
//! (`update_all`), then the peer systems, such as Redis. The same load with smaller calls gives the
//! curve of throughput by batch size.

use anyhow::Context as _;

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::fleet::ReportStyle;
use crate::measure::MedianWithRange;
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::peers::{ComparedPeer, PeerServiceKind};
use crate::plan::{BATCH, DOCUMENT_BYTES, GATEWAYS};
use crate::stage::NodeWithFleet;
use crate::write_load::{WriteLoadMeasurement, write_slice};

/// The batch sizes for the throughput curve, in addition to [`BATCH`].
const BATCHES: [u32; 3] = [1, 16, 64];
/// Minimum number of checkpoints that the measurement must span.
const CHECKPOINTS_MIN: f64 = 2.0;
/// The peers, each with the multiple of the peer's rate that the node must reach.
const GOALS: [(PeerServiceKind, f64); 2] = [(PeerServiceKind::Redis, 1.3), (PeerServiceKind::RedisHashes, 2.0)];

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let hot = bench.plan.hot_per_gateway;
    let cold = bench.plan.registered.saturating_sub(u64::from(hot) * u64::from(GATEWAYS));
    let stage = NodeWithFleet::set(bench, cold, hot, &documents)?;

    let mut beside = ComparedPeer::start(bench, "W1", &GOALS.map(|(kind, _)| kind), &documents)?;
    let mut slices = Vec::new();
    let mut prepared = Vec::new();
    for repeat in 0..bench.plan.repeats {
        bench.doing(format!("updates, repeat {}", repeat + 1));
        // Measure for twice as long, so that the slice includes a checkpoint.
        let slice = write_slice(bench, &stage, BATCH, ReportStyle::Documents, 2 * bench.plan.write_slice)?;
        bench.doing(format!("updates by prepared properties, repeat {}", repeat + 1));
        prepared.push(write_slice(bench, &stage, BATCH, ReportStyle::Properties, bench.plan.write_slice)?);
        slices.push(slice);
        for beside in &mut beside {
            beside.write(bench, &[stage.node()?.pid()])?;
        }
    }
    let generator_us = stage.fleet.generator_us();
    figures(bench, &slices, &prepared, generator_us, &beside);
    drop(beside);
    curve(bench, &stage)?;
    stage.end(bench)
}

fn figures(
    bench: &mut BenchmarkContext,
    slices: &[WriteLoadMeasurement],
    prepared: &[WriteLoadMeasurement],
    generator_us: f64,
    beside: &[ComparedPeer],
) {
    let per = |figure: fn(&WriteLoadMeasurement) -> f64| slices.iter().map(figure).collect::<Vec<f64>>();
    let by_properties = |figure: fn(&WriteLoadMeasurement) -> f64| prepared.iter().map(figure).collect::<Vec<f64>>();
    let updates = per(WriteLoadMeasurement::updates_per_s);
    let prepared_per_s = by_properties(WriteLoadMeasurement::updates_per_s);
    bench.writes_per_s = Some(MedianWithRange::of(updates.iter().copied()).median);

    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    put(MeasuredFigure::new("W1", "durable reported updates", "/s", updates.clone()).note("as documents: `report_all`"));
    put(MeasuredFigure::new("W1", "the same by prepared properties", "/s", prepared_per_s.clone())
        .note("the SDK's cheapest way: `update_all`"));

    for beside in beside {
        if let Some((kind, goal)) = GOALS.into_iter().find(|(kind, _)| *kind == beside.kind) {
            let peer = kind.operation();
            for (name, ours) in [
                (format!("durable updates / {peer} at its best"), &updates),
                (format!("the same by prepared properties / {peer}"), &prepared_per_s),
            ] {
                put(MeasuredFigure::new("W1", name, "x", ratios(ours, beside.best()))
                    .target(FigureTarget::AtLeast(goal)));
            }
        }
        beside.figures("W1").into_iter().for_each(&mut put);
    }

    put(MeasuredFigure::new(
        "W1",
        "state checkpoints that it went through",
        "",
        vec![slices.iter().map(WriteLoadMeasurement::checkpoints).sum()],
    )
    .target(FigureTarget::AtLeast(CHECKPOINTS_MIN))
    .note(format!(
        "by prepared properties: {:.0}",
        prepared.iter().map(WriteLoadMeasurement::checkpoints).sum::<f64>()
    )));

    put(MeasuredFigure::new("W1", "CPU of the node", "us/update", per(WriteLoadMeasurement::node_us)));
    put(MeasuredFigure::new(
        "W1",
        "CPU of ten gateways with the load generator",
        "us/update",
        per(WriteLoadMeasurement::gateways_us),
    )
    .note(format!("of it the generator, measured alone: {generator_us:.2} us")));
    put(MeasuredFigure::new(
        "W1",
        "CPU of the node, by prepared properties",
        "us/update",
        by_properties(WriteLoadMeasurement::node_us),
    ));
    put(MeasuredFigure::new(
        "W1",
        "CPU of ten gateways, by prepared properties",
        "us/update",
        by_properties(WriteLoadMeasurement::gateways_us),
    ));

    put(MeasuredFigure::new("W1", "ack in the full closed loop, p50", "ms", per(WriteLoadMeasurement::ack_p50_ms)));
    put(MeasuredFigure::new("W1", "ack in the full closed loop, p99", "ms", per(WriteLoadMeasurement::ack_p99_ms)));
    put(MeasuredFigure::new("W1", "rows a log round", "", per(|slice| slice.rows_per_round() as f64)));
    put(MeasuredFigure::new("W1", "bytes of frames an update", "B", per(WriteLoadMeasurement::bytes_per_update)));
    put(MeasuredFigure::new("W1", "updates a batch on the wire", "", per(WriteLoadMeasurement::updates_per_batch)));
}

/// Measures throughput as a function of the batch size.
fn curve(bench: &mut BenchmarkContext, stage: &NodeWithFleet) -> anyhow::Result<()> {
    for batch in BATCHES {
        bench.doing(format!("updates in calls of {batch}"));
        let slice = write_slice(bench, stage, batch, ReportStyle::Documents, bench.plan.slice).context("the curve")?;
        let name = format!("durable updates in calls of {batch}");
        bench.figures.push(MeasuredFigure::once("W1", name, "/s", slice.updates_per_s()));
    }
    Ok(())
}
