//! E1: what sealing the disk (`--encrypt-state`) costs.
//!
//! Two nodes that differ in it only, each with ten gateways of 2,500 hot devices; W1's closed loop on the one and on the other in turn, while the
//! other has nothing to do. Bytes written are what the node's process gave to the disk, by the kernel's count; the files are those of
//! nodes that were stopped.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::fleet::ReportStyle;
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::{BATCH, DOCUMENT_BYTES, GATEWAYS};
use crate::stage::NodeWithFleet;
use crate::write_load::{WriteLoadMeasurement, write_slice};

/// The share of the rate that must remain: the work is a few microseconds an update, and the disk is the same.
const LEFT_MIN: f64 = 0.7;

/// A node of the two that are compared, with its measurements.
struct ComparedNode {
    name: &'static str,
    stage: NodeWithFleet,
    slices: Vec<WriteLoadMeasurement>,
}

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let mut sides = [side(bench, "plain", false, &documents)?, side(bench, "sealed", true, &documents)?];
    for repeat in 0..bench.plan.repeats {
        for side in &mut sides {
            bench.doing(format!("updates, {}, repeat {}", side.name, repeat + 1));
            side.slices.push(write_slice(bench, &side.stage, BATCH, ReportStyle::Documents, bench.plan.slice)?);
        }
    }
    let mut files = Vec::new();
    for ComparedNode { name, stage, slices } in sides {
        let data_dir = stage.spec.data_dir.clone();
        stage.end(bench)?;
        files.push((name, slices, bytes_of(&data_dir.join("state.redb"))?));
    }
    let [(_, plain, plain_file), (_, sealed, sealed_file)] =
        <[_; 2]>::try_from(files).ok().context("two nodes were measured")?;
    let per = |slices: &[WriteLoadMeasurement], figure: fn(&WriteLoadMeasurement) -> f64| {
        slices.iter().map(figure).collect::<Vec<f64>>()
    };
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    let (without, with) =
        (per(&plain, WriteLoadMeasurement::updates_per_s), per(&sealed, WriteLoadMeasurement::updates_per_s));
    put(MeasuredFigure::new("E1", "durable updates, sealed / plain", "x", ratios(&with, &without))
        .target(FigureTarget::AtLeast(LEFT_MIN)));
    put(MeasuredFigure::new("E1", "durable updates, plain", "/s", without));
    put(MeasuredFigure::new("E1", "durable updates, sealed", "/s", with));
    for (name, unit, figure) in [
        ("CPU of the node", "us/update", WriteLoadMeasurement::node_us as fn(&WriteLoadMeasurement) -> f64),
        ("written to the disk", "B/update", WriteLoadMeasurement::written_per_update),
        ("ack in the full closed loop, p50", "ms", WriteLoadMeasurement::ack_p50_ms),
    ] {
        let (without, with) = (per(&plain, figure), per(&sealed, figure));
        put(MeasuredFigure::new("E1", format!("{name}, plain"), unit, without.clone()));
        put(MeasuredFigure::new("E1", format!("{name}, sealed"), unit, with).share_of("plain", &without));
    }
    let twins = f64::from(bench.plan.hot_per_gateway) * f64::from(GATEWAYS);
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    for (name, bytes) in [("plain", plain_file), ("sealed", sealed_file)] {
        let name = format!("state file a twin, {name}");
        put(MeasuredFigure::once("E1", name, "B", bytes / twins).note("of a stopped node; a file grows in steps"));
    }
    Ok(())
}

fn side(
    bench: &mut BenchmarkContext,
    name: &'static str,
    sealed: bool,
    documents: &Arc<ReportDocuments>,
) -> anyhow::Result<ComparedNode> {
    let mut spec = bench.node()?;
    spec.sealed = sealed;
    bench.doing(format!("a {name} node"));
    let stage = NodeWithFleet::on(bench, spec, GATEWAYS, bench.plan.hot_per_gateway, documents)?;
    Ok(ComparedNode { name, stage, slices: Vec::new() })
}

fn bytes_of(file: &Path) -> anyhow::Result<f64> {
    Ok(std::fs::metadata(file).with_context(|| format!("the size of {}", file.display()))?.len() as f64)
}
