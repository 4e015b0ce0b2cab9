//! V1: runs W1's closed loop alternately on two builds of `twind`, with one idle while the other is measured. Runs
//! first without definitions, and then with U1's rules.

use super::rules::put_rules;
use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::fleet::ReportStyle;
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::{BATCH, DOCUMENT_BYTES, GATEWAYS};
use crate::stage::NodeWithFleet;
use crate::write_load::{WriteLoadMeasurement, write_slice};

/// Minimum fraction of the earlier build's rate that the new build must reach.
const LEFT_MIN: f64 = 0.97;

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let Ok(twinds) = <[_; 2]>::try_from(bench.twinds.clone()) else {
        bench.notes.push("V1: skipped, as it needs --twinds BEFORE AFTER".to_owned());
        return Ok(());
    };
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let mut stages = Vec::new();
    for twind in twinds {
        let mut spec = bench.node()?;
        spec.twind = Some(twind);
        stages.push(NodeWithFleet::on(bench, spec, GATEWAYS, bench.plan.hot_per_gateway, &documents)?);
    }
    compare(bench, &stages, "")?;
    stages.iter().try_for_each(put_rules)?;
    compare(bench, &stages, " with four rules")?;
    for stage in stages {
        stage.fleet.check()?;
        bench.runtime.block_on(stage.fleet.shutdown());
    }
    Ok(())
}

/// Alternates the load between the two builds. `condition` describes the setup, and is inserted into the figures'
/// names.
fn compare(bench: &mut BenchmarkContext, stages: &[NodeWithFleet], condition: &str) -> anyhow::Result<()> {
    let mut slices = [Vec::new(), Vec::new()];
    for repeat in 0..2 * bench.plan.repeats {
        bench.doing(format!("updates of both builds{condition}, repeat {}", repeat + 1));
        for (stage, slices) in stages.iter().zip(&mut slices) {
            slices.push(write_slice(bench, stage, BATCH, ReportStyle::Documents, bench.plan.write_slice)?);
        }
    }
    let per = |at: usize, figure: fn(&WriteLoadMeasurement) -> f64| slices[at].iter().map(figure).collect::<Vec<f64>>();
    let [before, after] = [0, 1].map(|at| per(at, WriteLoadMeasurement::updates_per_s));
    let [cpu_before, cpu_after] = [0, 1].map(|at| per(at, WriteLoadMeasurement::node_us));
    bench.figures.extend([
        MeasuredFigure::new("V1", format!("durable updates{condition}, after / before"), "x", ratios(&after, &before))
            .target(FigureTarget::AtLeast(LEFT_MIN)),
        MeasuredFigure::new("V1", format!("durable updates{condition}, before"), "/s", before),
        MeasuredFigure::new("V1", format!("CPU of the node{condition}, after"), "us/update", cpu_after)
            .share_of("before", &cpu_before),
    ]);
    Ok(())
}
