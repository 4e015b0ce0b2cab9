//! M1: the node's memory use.
//!
//! Idle: the resident memory of an empty node after a quiet period.
//!
//! Per active grain: twins are read until a fifth of the planned number of grains is active, and then until all are.
//! The figure is the memory growth per grain between these two points, minus the document's size. Starting at a fifth
//! excludes one-time growth of caches and buffers.
//!
//! With many registered twins: the resident memory before and after these grains are activated.
//!
//! Per inactive twin: the memory difference per twin between the freshly started nodes with the fewest and the most
//! twins. M1 also reports the bytes per twin in the seeded state file, which is denser than a file that grew row by
//! row.

use std::time::Duration;

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::measure::procfs::resident_bytes;
use crate::measure::{ClosedLoopClient, NodeResourceSampler};
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::DOCUMENT_BYTES;
use crate::reads::{ColdTwinIds, SdkReadClient};
use crate::stage::NodeWithFleet;

/// Idle time before memory is sampled.
const IDLE_FOR: Duration = Duration::from_secs(3);
const IDLE_MB_MAX: f64 = 30.0;
const GRAIN_BYTES_MAX: f64 = 1_600.0;
/// Limit on the growth of resident memory over that of an empty node, as a multiple of the node's memory budget.
const BUDGET_SHARE_MAX: f64 = 1.25;

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let mut spec = bench.node()?;
    bench.doing("an idle node");
    let node = spec.start()?;
    std::thread::sleep(IDLE_FOR);
    let idle_mb = resident_bytes(node.pid())? as f64 / 1e6;
    drop(node);
    bench.figures.push(
        MeasuredFigure::once("M1", "idle node, resident", "MB", idle_mb).target(FigureTarget::AtMost(IDLE_MB_MAX)),
    );

    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let mut resting = Vec::new();
    for registered in bench.plan.registered_large.iter().copied() {
        let stage = NodeWithFleet::set(bench, registered, 0, &documents)?;
        std::thread::sleep(IDLE_FOR.min(bench.plan.settle));
        // Samples the resident memory in MB, and the node's count of active grains.
        let sample = || {
            let active = stage.rest.metrics()?.sum("twinmesh_grains_active");
            anyhow::Ok((resident_bytes(stage.node()?.pid())? as f64 / 1e6, active))
        };
        resting.push((registered as f64, sample()?.0));
        let file_bytes = std::fs::metadata(stage.spec.data_dir.join("state.redb"))?.len() as f64;
        bench.figures.push(MeasuredFigure::once(
            "M1",
            format!("state file per registered twin, of {registered}"),
            "B",
            file_bytes / registered.max(1) as f64,
        ));
        let grains = bench.plan.active.min(registered);
        let ids = ColdTwinIds::of(registered);
        bench.doing(format!("activating {grains} of {registered} twins"));
        let sampler = NodeResourceSampler::begin(stage.node()?.pid(), &stage.rest);
        read(bench, &stage, &ids, grains / 5)?;
        let (fifth_mb, fifth) = sample()?;
        read(bench, &stage, &ids, grains - grains / 5)?;
        let (all_mb, all) = sample()?;
        let peak_mb = sampler.end()?.resident_bytes as f64 / 1e6;
        let per_grain = (all_mb - fifth_mb) * 1e6 / (all - fifth).max(1.0) - DOCUMENT_BYTES as f64;
        let name = format!("per active grain above its document, of {registered}");
        let figure = MeasuredFigure::once("M1", name, "B", per_grain).note(format!("from {fifth} to {all} active"));
        // Set targets only for the largest run: with few grains, the figure mostly reflects the allocator.
        let is_last = Some(&registered) == bench.plan.registered_large.last();
        bench.figures.push(if is_last { figure.target(FigureTarget::AtMost(GRAIN_BYTES_MAX)) } else { figure });
        let name = format!("{registered} registered, {all} active, resident");
        let figure = MeasuredFigure::once("M1", name, "MB", peak_mb.max(all_mb)).note("the highest that was seen");
        let full_mb_max = idle_mb + BUDGET_SHARE_MAX * crate::node_process::MEMORY_BYTES as f64 / 1e6;
        bench.figures.push(if is_last { figure.target(FigureTarget::AtMost(full_mb_max)) } else { figure });
        stage.end(bench)?;
    }
    if let [fewest, .., most] = resting[..] {
        let name = format!("memory per registered twin that is not active, {} / {}", fewest.0, most.0);
        let slope = (most.1 - fewest.1) * 1e6 / (most.0 - fewest.0).max(1.0);
        bench.figures.push(
            MeasuredFigure::once("M1", name, "B", slope)
                .note(format!("just started: {:.1} and {:.1} MB resident", fewest.1, most.1)),
        );
    }
    Ok(())
}

/// Reads the next `twins` cold twins, once each.
fn read(
    bench: &BenchmarkContext,
    stage: &NodeWithFleet,
    ids: &std::sync::Arc<ColdTwinIds>,
    twins: u64,
) -> anyhow::Result<()> {
    let mut clients = SdkReadClient::cold(&stage.fleet, ids, 1);
    let share = twins.div_ceil(clients.len() as u64);
    bench.runtime.block_on(async {
        let mut reading = tokio::task::JoinSet::new();
        for mut client in clients.drain(..) {
            reading.spawn(async move {
                for _ in 0..share {
                    client.step().await?;
                }
                anyhow::Ok(())
            });
        }
        while let Some(ended) = reading.join_next().await {
            ended??;
        }
        anyhow::Ok(())
    })
}
