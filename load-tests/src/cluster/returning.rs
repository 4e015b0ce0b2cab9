//! The subcommand `returning`: what it costs the others when a standby comes back that was away for long.
//!
//! The standby is killed and started again after a while, in which the store went on at half load. It is sent what it missed: entries of
//! the log, or a snapshot where they are no longer kept.

use std::time::{Duration, Instant};

use crate::bench::BenchmarkContext;
use crate::cluster::args::ReturningNodeArgs;
use crate::cluster::load::AckedCalls;
use crate::cluster::store::{ReportingStore, begin, half_load};
use crate::cluster::{ClusterNodes, NODES, NodeFault};
use crate::output::{FigureTarget, MeasuredFigure, print_table};

/// Name of the command, and of its figures.
const COMMAND: &str = "returning";
/// Time that the load is observed before the node comes back, and at least afterwards.
const LOOK: Duration = Duration::from_secs(10);
/// The share of their rate that the other nodes must keep.
const KEPT_MIN: f64 = 0.8;

/// Measures, prints and writes; `false`: a target is missed.
pub(crate) fn run(args: &ReturningNodeArgs) -> anyhow::Result<bool> {
    let mut bench = begin(COMMAND, &args.load.store)?;
    bench.doing("starting three nodes");
    let mut members = ClusterNodes::start(bench.node()?, None)?;
    let per_s = half_load(&mut bench, &members, COMMAND, args.load.rate)?;
    let mut store = ReportingStore::open(&mut bench, &members, per_s)?;
    let standby = (members.active()? + 1) % NODES;
    let away = Duration::from_secs(args.away_seconds);
    bench.doing(format!("a standby is away for {away:?}"));
    members.strike(standby, NodeFault::Kill)?;
    std::thread::sleep(away.saturating_sub(LOOK));
    let before = Instant::now();
    std::thread::sleep(away.min(LOOK));
    store.load.acked_since(Instant::now())?;
    bench.doing("it comes back");
    let back = Instant::now();
    members.restore(standby, NodeFault::Kill)?;
    members.wait_until_current(standby)?;
    let current = Instant::now();
    std::thread::sleep(LOOK.saturating_sub(back.elapsed()));
    store.load.acked_since(current)?;
    let end = Instant::now();
    members.check()?;
    let still = store.ticker.stood_still(back, end);
    let calls = store.close(&mut bench, COMMAND, &members.rests()[0])?;
    figures(&mut bench, &calls, before, back, end);
    bench.figures.push(MeasuredFigure::once(COMMAND, "until it has caught up", "s", (current - back).as_secs_f64()));
    bench.figures.push(MeasuredFigure::once(COMMAND, "the machine stood still", "ms", still.as_secs_f64() * 1e3));
    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.load.store.json.as_deref())
}

fn figures(bench: &mut BenchmarkContext, calls: &AckedCalls, begun: Instant, back: Instant, end: Instant) {
    let (before, after) = (calls.acked_per_s(begun, back), calls.acked_per_s(back, end));
    let seconds = (0..(end - back).as_secs()).map(|second| back + Duration::from_secs(second));
    let each: Vec<f64> = seconds.map(|from| calls.acked_per_s(from, from + Duration::from_secs(1))).collect();
    let kept = if before > 0.0 { after / before } else { 0.0 };
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    put(MeasuredFigure::once(COMMAND, "what the others keep of their rate", "x", kept)
        .target(FigureTarget::AtLeast(KEPT_MIN)));
    put(MeasuredFigure::once(COMMAND, "acked reports before it comes back", "/s", before));
    put(MeasuredFigure::new(COMMAND, "acked reports in each second after", "/s", each).varying());
    for (when, from, to) in [("before", begun, back), ("after", back, end)] {
        put(MeasuredFigure::once(COMMAND, format!("p99 of writes {when}"), "ms", calls.latencies(from, to).ms(0.99)));
    }
}
