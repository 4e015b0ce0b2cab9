//! The subcommand `cell-idle`: memory and CPU that a further cell takes of each of its idle nodes, beside a cluster with one cell.

use std::time::Duration;

use super::operator::{add_cells, start};
use crate::cluster::NODES;
use crate::cluster::args::StoreArgs;
use crate::cluster::store::begin;
use crate::measure::CpuTimeMeter;
use crate::measure::procfs::resident_bytes;
use crate::output::{FigureTarget, MeasuredFigure, print_table};

const COMMAND: &str = "cell-idle";
/// Quiet before the nodes are looked at.
const SETTLE: Duration = Duration::from_secs(10);
/// Stretch in which CPU time is counted: three thousand of the kernel's ticks.
const LOOK: Duration = Duration::from_secs(30);

/// Measures, prints and writes; `false`: a target is missed.
pub(crate) fn run(args: &StoreArgs) -> anyhow::Result<bool> {
    let mut bench = begin(COMMAND, args)?;
    bench.doing("starting two clusters of three nodes");
    let (one, several) = (start(bench.node()?, NODES)?, start(bench.node()?, NODES)?);
    let cells = add_cells(&several)?.len();
    bench.doing("nothing");
    std::thread::sleep(SETTLE);
    let pids = [one.pids(0), several.pids(0)].concat();
    let watch = CpuTimeMeter::begin(&pids)?;
    std::thread::sleep(LOOK);
    let used = watch.end()?;
    let percents: Vec<f64> = used.pids_s.iter().map(|seconds| seconds / used.lasted_s * 100.0).collect();
    let megabytes =
        pids.iter().map(|pid| Ok(resident_bytes(*pid)? as f64 / 1e6)).collect::<anyhow::Result<Vec<_>>>()?;
    for (what, unit, of_nodes, goal) in [("resident", "MB", megabytes, 4.0), ("CPU", "% of a core", percents, 0.5)] {
        let [with_one, with_several] = [&of_nodes[..NODES], &of_nodes[NODES..]].map(|nodes| nodes.iter().sum::<f64>());
        let of_cell = (with_several - with_one) / (NODES * cells) as f64;
        bench.figures.extend([
            MeasuredFigure::once(
                COMMAND,
                format!("{what} of a node with one cell, mean"),
                unit,
                with_one / NODES as f64,
            ),
            MeasuredFigure::once(COMMAND, format!("{what} for each further cell"), unit, of_cell)
                .target(FigureTarget::AtMost(goal)),
        ]);
    }
    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.json.as_deref())
}
