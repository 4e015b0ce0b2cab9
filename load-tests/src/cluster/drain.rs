//! The subcommand `drain`: the longest write while the active node gives its lead away under load.
//!
//! Looked at are all writes that are under way from when the drain is asked for until each gateway is acked one that was due after it, and
//! beside them those that were acked in the second before.

use std::time::{Duration, Instant};

use crate::bench::BenchmarkContext;
use crate::cluster::ClusterNodes;
use crate::cluster::args::DrainArgs;
use crate::cluster::load::AckedCalls;
use crate::cluster::runs::RepeatedRunFigures;
use crate::cluster::store::{CALM, ReportingStore, begin, half_load};
use crate::output::{FigureTarget, MeasuredFigure, print_table};

/// Name of the command, and of its figures.
const COMMAND: &str = "drain";
/// Time that the load is observed before each drain.
const BEFORE: Duration = Duration::from_secs(1);
/// How long a write may take, in milliseconds.
const LONGEST_MS_MAX: f64 = 300.0;

/// The timestamps of one drain.
struct DrainTimestamps {
    /// The second before it begins.
    before: Instant,
    /// The time at which the drain was requested.
    from: Instant,
    /// Every gateway goes on.
    to: Instant,
}

/// Measures, prints and writes; `false`: a target is missed.
pub(crate) fn run(args: &DrainArgs) -> anyhow::Result<bool> {
    let mut bench = begin(COMMAND, &args.load.store)?;
    bench.doing("starting three nodes");
    let mut members = ClusterNodes::start(bench.node()?, None)?;
    let per_s = half_load(&mut bench, &members, COMMAND, args.load.rate)?;
    let mut store = ReportingStore::open(&mut bench, &members, per_s)?;
    let (mut drained, mut still_ms) = (Vec::new(), Vec::new());
    for time in 1..=args.times {
        bench.doing(format!("{time} of {}: the active node is drained", args.times));
        std::thread::sleep(CALM);
        let before = Instant::now();
        std::thread::sleep(BEFORE);
        store.load.acked_since(before)?;
        let active = members.active()?;
        let from = Instant::now();
        members.drain(active)?;
        let (_, to) = store.load.acked_since(Instant::now())?;
        still_ms.push(store.ticker.stood_still(from, to).as_secs_f64() * 1e3);
        drained.push(DrainTimestamps { before, from, to });
        members.check()?;
        if members.active()? == active {
            bench.notes.push(format!("the drained node was active again after drain {time}"));
        }
        // Otherwise it would leave the lead to others also when their turn has come.
        members.resume(active)?;
        members.wait_until_whole()?;
    }
    let calls = store.close(&mut bench, COMMAND, &members.rests()[0])?;
    figures(&mut bench, &calls, &drained, still_ms, per_s);
    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.load.store.json.as_deref())
}

fn figures(
    bench: &mut BenchmarkContext,
    calls: &AckedCalls,
    drained: &[DrainTimestamps],
    still_ms: Vec<f64>,
    per_s: f64,
) {
    let before = |drained: &DrainTimestamps| calls.latencies(drained.before, drained.from).ms(1.0);
    let before: Vec<f64> = drained.iter().map(before).collect();
    let each = drained.iter().map(|drained| calls.longest_ms(drained.from, drained.to)).collect();
    let runs = RepeatedRunFigures { command: COMMAND, still_ms };
    let name = format!("longest write of a drain at {per_s:.0} reports/s");
    let [longest, p90] = runs.figures(&name, "ms", each, FigureTarget::AtMost(LONGEST_MS_MAX));
    bench.figures.extend([longest.share_of("that of the second before", &before), p90]);
    bench.figures.push(MeasuredFigure::new(COMMAND, "longest write of the second before", "ms", before).varying());
    bench.figures.push(runs.still());
}
