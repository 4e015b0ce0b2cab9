//! The subcommand `failover`: how long a store waits when the active node is gone.
//!
//! The node is killed, paused, or cut off from the others in one direction, in turn. Timed is from there to the first write that was due
//! since and is acked, and on until each gateway has one. Then the node comes back, and the cluster is whole again before the next time.
//! With `--gateways` a [`ReconnectingGateways`] comes back each time as well, and that must cost no further election.

use std::mem::discriminant;
use std::time::Instant;

use twin_wires::{PartitionKind, TestNetwork};

use crate::bench::BenchmarkContext;
use crate::cluster::args::FailoverArgs;
use crate::cluster::crowd::ReconnectingGateways;
use crate::cluster::runs::RepeatedRunFigures;
use crate::cluster::store::{CALM, ReportingStore, begin};
use crate::cluster::{ClusterNodes, NodeFault};
use crate::output::{FigureTarget, MeasuredFigure, print_table};

/// Name of the command, and of its figures.
const COMMAND: &str = "failover";
/// The faults that end the active node, in turn.
const ENDS: [NodeFault; 6] = [
    NodeFault::Kill,
    NodeFault::Pause,
    NodeFault::Cut(PartitionKind::Deaf),
    NodeFault::Kill,
    NodeFault::Pause,
    NodeFault::Cut(PartitionKind::Mute),
];
/// A store may wait so long for its first write, in seconds.
const FIRST_S_MAX: f64 = 2.0;
/// And its last gateway so much longer.
const LAST_S_MAX: f64 = 1.5;

/// The store's view of one failure of the active node.
struct FailoverMeasurement {
    end: NodeFault,
    first_s: f64,
    last_s: f64,
    still_ms: f64,
    crowd: Option<ReconnectMeasurement>,
}

/// A crowd after one end.
struct ReconnectMeasurement {
    /// From the end until all had a session.
    all_s: f64,
    /// After the one that made another node active.
    elections: u64,
}

/// Measures, prints and writes; `false`: a target is missed.
pub(crate) fn run(args: &FailoverArgs) -> anyhow::Result<bool> {
    let mut bench = begin(COMMAND, &args.store)?;
    bench.doing("starting three nodes");
    let mut members = ClusterNodes::start(bench.node()?, Some(TestNetwork::new()?))?;
    let crowd = match args.gateways {
        0 => None,
        gateways => Some(ReconnectingGateways::open(&mut bench, &members, gateways)?),
    };
    let mut store = ReportingStore::open(&mut bench, &members, f64::from(args.rate))?;
    let mut takeovers = Vec::new();
    for (time, end) in (1..=args.times).zip(ENDS.into_iter().cycle()) {
        if time > 1 {
            std::thread::sleep(CALM);
        }
        bench.doing(format!("{time} of {}: the active node is {end}", args.times));
        takeovers.push(take_over(&mut members, &mut store, crowd.as_ref(), end)?);
    }
    drop(crowd);
    store.close(&mut bench, COMMAND, &members.rests()[0])?;
    figures(&mut bench, &takeovers);
    crowd_figures(&mut bench, args.gateways, &takeovers);
    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.store.json.as_deref())
}

fn take_over(
    members: &mut ClusterNodes,
    store: &mut ReportingStore,
    crowd: Option<&ReconnectingGateways>,
    end: NodeFault,
) -> anyhow::Result<FailoverMeasurement> {
    let active = members.active()?;
    let ended = Instant::now();
    members.strike(active, end)?;
    // What was due before may have its ack from the old node.
    let since = Instant::now();
    let came_back = crowd.map(|crowd| come_back(members, crowd, active, ended)).transpose()?;
    let (first, last) = store.load.acked_since(since)?;
    let still = store.ticker.stood_still(ended, last);
    members.restore(active, end)?;
    members.wait_until_whole()?;
    members.check()?;
    store.load.acked_since(Instant::now())?;
    Ok(FailoverMeasurement {
        end,
        first_s: (first - ended).as_secs_f64(),
        last_s: (last - first).as_secs_f64(),
        still_ms: still.as_secs_f64() * 1e3,
        crowd: came_back,
    })
}

fn come_back(
    members: &ClusterNodes,
    crowd: &ReconnectingGateways,
    lost: usize,
    ended: Instant,
) -> anyhow::Result<ReconnectMeasurement> {
    crowd.come_back();
    let elected = members.term_without(lost)?;
    let all = crowd.all_back(Some(members.quic_addrs()[lost]))?;
    let elections = members.term_without(lost)?.saturating_sub(elected);
    Ok(ReconnectMeasurement { all_s: (all - ended).as_secs_f64(), elections })
}

fn crowd_figures(bench: &mut BenchmarkContext, gateways: u32, takeovers: &[FailoverMeasurement]) {
    let crowds: Vec<&ReconnectMeasurement> = takeovers.iter().filter_map(|takeover| takeover.crowd.as_ref()).collect();
    if !crowds.is_empty() {
        let name = format!("from the end of the active node until {gateways} more gateways have a session");
        let all_s = crowds.iter().map(|crowd| crowd.all_s).collect();
        bench.figures.push(MeasuredFigure::new(COMMAND, name, "s", all_s).varying());
        let elections = crowds.iter().map(|crowd| crowd.elections).sum::<u64>() as f64;
        bench
            .figures
            .push(MeasuredFigure::once(COMMAND, "further elections", "", elections).target(FigureTarget::AtMost(0.0)));
    }
}

fn figures(bench: &mut BenchmarkContext, takeovers: &[FailoverMeasurement]) {
    let each = |figure: fn(&FailoverMeasurement) -> f64| takeovers.iter().map(figure).collect::<Vec<f64>>();
    let runs = RepeatedRunFigures { command: COMMAND, still_ms: each(|takeover| takeover.still_ms) };
    let first = "from the end of the active node to the first acked write";
    bench.figures.extend(runs.figures(
        first,
        "s",
        each(|takeover| takeover.first_s),
        FigureTarget::AtMost(FIRST_S_MAX),
    ));
    let last = "from there until each of ten gateways has one";
    bench.figures.extend(runs.figures(last, "s", each(|takeover| takeover.last_s), FigureTarget::AtMost(LAST_S_MAX)));
    for (name, kind) in ["kill -9", "SIGSTOP", "a cut in one direction"].into_iter().zip(ENDS) {
        let of_kind = takeovers.iter().filter(|takeover| discriminant(&takeover.end) == discriminant(&kind));
        let first_s: Vec<f64> = of_kind.map(|takeover| takeover.first_s).collect();
        if !first_s.is_empty() {
            let note = format!("{} times", first_s.len());
            bench
                .figures
                .push(MeasuredFigure::new(COMMAND, format!("first acked write after {name}"), "s", first_s).note(note));
        }
    }
    bench.figures.push(runs.still());
}
