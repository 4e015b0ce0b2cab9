//! Reports uniformly random over all registered twins: nothing is hot, so that each of them activates a grain from the disk, and each
//! row of a checkpoint lies in another page of the file.
//!
//! Every stretch of it is followed by redb alone, on the very same file (the node has stopped), writing as random hot rows in commits of
//! as many as the node's checkpoints had.

use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;

use super::put_peaks;
use crate::baselines::redb_flush;
use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::measure::{CpuTimeMeter, NodeResourceSampler, PeakResourceUse, closed_loop};
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::BATCH;
use crate::rest::MetricsSnapshot;
use crate::seeded::{SeededTwins, reporters};
use crate::stage::SITE;

/// The share of bare redb's rate that random updates must reach.
const OF_REDB_MIN: f64 = 0.9;

/// Rows of a commit of redb alone, at least and at most: a node that is slower than the disk has small checkpoints, and small commits
/// would make the baseline slow as well.
const COMMIT_ROWS: std::ops::RangeInclusive<usize> = 50_000..=200_000;

const ACTIVATIONS: &str = "twinmesh_grain_activations_total";

/// The measurements of all repeats.
#[derive(Default)]
struct RandomReportFigures {
    updates: Vec<f64>,
    flushed: Vec<f64>,
    node_us: Vec<f64>,
    activations: Vec<f64>,
    rows_per_checkpoint: Vec<f64>,
    checkpoint_ms: Vec<f64>,
    ack_p99_ms: Vec<f64>,
    peaks: PeakResourceUse,
}

pub(super) fn run(bench: &mut BenchmarkContext, documents: &Arc<ReportDocuments>) -> anyhow::Result<()> {
    let registered = bench.plan.registered_large.last().copied().unwrap_or_default();
    let mut found = RandomReportFigures::default();
    for repeat in 0..bench.plan.repeats {
        bench.doing(format!("random updates over {registered} twins, repeat {}", repeat + 1));
        let rows = updates(bench, registered, documents, &mut found)?;
        bench.doing(format!("redb alone over {registered} twins, repeat {}", repeat + 1));
        let (spec, twins) = bench.seeded_twins(SITE, registered, documents)?;
        let commit_rows = rows.clamp(*COMMIT_ROWS.start(), *COMMIT_ROWS.end()).min(registered as usize);
        let file = spec.data_dir.join("state.redb");
        let next = || twins.next_hot_rows(commit_rows);
        found.flushed.push(redb_flush(&file, SeededTwins::hot_table(), bench.plan.slice, next)?);
    }
    let file_bytes = {
        let (spec, _) = bench.seeded_twins(SITE, registered, documents)?;
        std::fs::metadata(spec.data_dir.join("state.redb")).context("the node's state file")?.len()
    };
    put_peaks(bench, &format!("random over {registered}"), found.peaks);
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    let share = ratios(&found.updates, &found.flushed);
    put(MeasuredFigure::new("S1", format!("durable updates, random over {registered}"), "/s", found.updates)
        .share_of("redb alone", &found.flushed)
        .note("thin sessions without outbox or attach; each twin once"));
    put(MeasuredFigure::new("S1", format!("random over {registered} / redb alone flushing such rows"), "x", share)
        .target(FigureTarget::AtLeast(OF_REDB_MIN)));
    put(MeasuredFigure::new("S1", format!("redb alone, random hot rows over {registered}"), "/s", found.flushed));
    put(MeasuredFigure::new("S1", "CPU of the node, random update", "us", found.node_us));
    put(MeasuredFigure::new("S1", "cold activations of it", "/s", found.activations));
    put(MeasuredFigure::new("S1", "ack of a batch of random updates, p99", "ms", found.ack_p99_ms));
    put(MeasuredFigure::new("S1", "rows a checkpoint of random updates", "", found.rows_per_checkpoint));
    put(MeasuredFigure::new("S1", "a checkpoint of random updates", "ms", found.checkpoint_ms));
    put(MeasuredFigure::once(
        "S1",
        "state file per registered twin",
        "B",
        file_bytes as f64 / registered.max(1) as f64,
    ));
    Ok(())
}

/// Runs one stretch of random updates, from the start of the node to its end, and returns the rows per checkpoint.
fn updates(
    bench: &mut BenchmarkContext,
    registered: u64,
    documents: &Arc<ReportDocuments>,
    found: &mut RandomReportFigures,
) -> anyhow::Result<usize> {
    let (mut spec, twins) = bench.seeded_twins(SITE, registered, documents)?;
    let node = spec.start()?;
    let rest = spec.rest()?;
    let runtime = bench.runtime.handle().clone();
    let (in_flight, warm_up, lasting) = (bench.plan.in_flight, bench.plan.warm_up, bench.plan.write_slice);
    let clients = runtime.block_on(reporters(&spec, &twins, documents, BATCH, in_flight))?;
    let sampler = NodeResourceSampler::begin(node.pid(), &rest);
    let mut marks: Vec<anyhow::Result<(MetricsSnapshot, CpuTimeMeter)>> = Vec::new();
    let mut used = None;
    let mark = || {
        if let Some(Ok((_, watch))) = marks.last() {
            used = watch.end().ok();
        }
        marks.push(rest.metrics().and_then(|metrics| Ok((metrics, CpuTimeMeter::begin(&[node.pid()])?))));
    };
    // With the warm-up: where there are few twins, all are active after it.
    let (cold, begun) = (rest.metrics()?, Instant::now());
    let (loaded, clients) = runtime.block_on(closed_loop(clients, warm_up, lasting, mark))?;
    let activated = rest.metrics()?.sum(ACTIVATIONS) - cold.sum(ACTIVATIONS);
    found.activations.push(activated / begun.elapsed().as_secs_f64());
    // Their sessions end.
    drop(clients);
    std::thread::sleep(bench.plan.settle);
    found.peaks = found.peaks.or(sampler.end()?);
    let used = used.context("the node's CPU time")?;
    bench.saw(&used);
    let mut metrics = marks.into_iter();
    let (before, after) = (metrics.next().context("no mark")??.0, metrics.next().context("one mark")??.0);
    let rise = |name: &str| after.sum(name) - before.sum(name);
    let checkpoints = rise("twinmesh_checkpoints_total").max(1.0);
    let rows = rise("twinmesh_checkpoint_rows_total") / checkpoints;
    found.updates.push(loaded.per_s());
    found.node_us.push(used.pids_s.first().copied().unwrap_or_default() * 1e6 / loaded.operations.max(1) as f64);
    found.rows_per_checkpoint.push(rows);
    found.checkpoint_ms.push(rise("twinmesh_checkpoint_duration_seconds_sum") * 1e3 / checkpoints);
    found.ack_p99_ms.push(loaded.latencies.ms(0.99));
    node.stop()?;
    Ok(rows as usize)
}
