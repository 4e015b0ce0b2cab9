//! T1: the time from spawning the process to its ready line, with many twins on disk. It is measured after a clean
//! stop, and after `kill -9` while ten gateways report as fast as they can. After the kill, the gateways still have
//! full outboxes, and reconnect by themselves.

use std::sync::Arc;
use std::time::Duration;

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::fleet::ReportStyle;
use crate::measure::closed_loop;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::{BATCH, DOCUMENT_BYTES};
use crate::stage::NodeWithFleet;

const CLEAN_MS_MAX: f64 = 200.0;
/// Target for the startup time after a kill, in milliseconds. It applies to logs of up to a quarter of the log's size
/// budget.
const KILLED_MS_MAX: f64 = 3_000.0;
/// A load duration longer than any measurement, so that the load runs until a timeout cancels it just before the kill.
const FOR_EVER: Duration = Duration::from_secs(3600);

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    // Skip the smallest data directory, with which a node starts as fast as with an empty directory.
    for registered in bench.plan.registered_large.iter().skip(1) {
        starts(bench, *registered, &documents)?;
    }
    Ok(())
}

fn starts(bench: &mut BenchmarkContext, registered: u64, documents: &Arc<ReportDocuments>) -> anyhow::Result<()> {
    let mut spec = bench.seeded(crate::stage::SITE, registered, documents)?;
    let ms = |after: Duration| after.as_secs_f64() * 1e3;

    let mut clean = Vec::new();
    for start in 0..bench.plan.starts {
        bench.doing(format!("clean start {}", start + 1));
        let node = spec.start()?;
        clean.push(ms(node.ready_after()));
        node.stop()?;
    }

    let mut stage = NodeWithFleet::set(bench, registered, bench.plan.hot_per_gateway, documents)?;
    let runtime = bench.runtime.handle().clone();
    let mut killed = Vec::new();
    for start in 0..bench.plan.starts {
        bench.doing(format!("kill -9 under load {}", start + 1));
        runtime.block_on(stage.fleet.connected())?;
        let load = closed_loop(
            stage.fleet.reporters(BATCH, bench.plan.in_flight, ReportStyle::Documents),
            FOR_EVER,
            FOR_EVER,
            || {},
        );
        // The timeout interrupts the load while it is running.
        if let Ok(ended) = runtime.block_on(async { tokio::time::timeout(bench.plan.slice / 2, load).await }) {
            ended?;
        }
        killed.push(ms(stage.kill_and_start()?.ready_after()));
    }

    runtime.block_on(stage.fleet.connected())?;
    runtime.block_on(stage.fleet.drained())?;
    stage.end(bench)?;

    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    put(MeasuredFigure::new("T1", format!("start to serving, {registered} twins, clean"), "ms", clean)
        .target(FigureTarget::AtMost(CLEAN_MS_MAX)));
    put(MeasuredFigure::new(
        "T1",
        format!("start to serving, {registered} twins, after kill -9 under W1"),
        "ms",
        killed,
    )
    .target(FigureTarget::AtMost(KILLED_MS_MAX)));
    Ok(())
}
