//! The subcommand `cell-failover`: the leader of one cell is killed. Its own store waits for the next one, and the store of another cell goes on.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::json;

use super::args::RepeatedRunArgs;
use super::operator::{add_cells, leader, place, start};
use crate::cluster::runs::RepeatedRunFigures;
use crate::cluster::store::{CALM, ReportingStore, begin, gateways};
use crate::cluster::{AGREE_TIMEOUT, ClusterNodes, NODES, NodeFault};
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure, print_table};

const COMMAND: &str = "cell-failover";
/// Stretch that is looked at before each kill: about as long as a failover.
const BEFORE: Duration = Duration::from_secs(2);

/// Measures, prints and writes; `false`: a target is missed.
pub(crate) fn run(args: &RepeatedRunArgs) -> anyhow::Result<bool> {
    let mut bench = begin(COMMAND, &args.store)?;
    bench.doing("starting three nodes with three cells");
    let mut members = start(bench.node()?, NODES)?;
    let cells = add_cells(&members)?;
    let mut open = |site: &str, cell: &str| {
        place(&members, site, json!({ "cell": cell }))?;
        let fleet = gateways(&mut bench, &members, site)?;
        ReportingStore::of_fleet(&bench, site, fleet, f64::from(args.rate))
    };
    let (mut own, other) = (open("own", &cells[0])?, open("other", &cells[1])?);
    let (mut kills, mut still_ms) = (Vec::new(), Vec::new());
    for time in 1..=args.times {
        bench.doing(format!("{time} of {}: the leader of a cell is killed", args.times));
        let killed = leader_of_one_alone(&mut members, &cells)?;
        std::thread::sleep(CALM);
        let before = Instant::now();
        std::thread::sleep(BEFORE);
        members.strike(killed, NodeFault::Kill)?;
        let from = Instant::now();
        let (first, to) = own.load.acked_since(from)?;
        still_ms.push(own.ticker.stood_still(from, to).as_secs_f64() * 1e3);
        kills.push((before, from, first, to));
        members.restore(killed, NodeFault::Kill)?;
        members.wait_until_whole()?;
    }
    own.close(&mut bench, COMMAND, &members.rests()[0])?;
    let calls = other.close(&mut bench, COMMAND, &members.rests()[0])?;
    let runs = RepeatedRunFigures { command: COMMAND, still_ms };
    let waits = kills.iter().map(|(_, from, first, _)| (*first - *from).as_secs_f64()).collect();
    bench.figures.extend(runs.figures(
        "from the kill to the first acked write of the cell's store",
        "s",
        waits,
        FigureTarget::AtMost(2.0),
    ));
    let before: Vec<f64> = kills.iter().map(|(before, from, ..)| calls.latencies(*before, *from).ms(1.0)).collect();
    let meanwhile: Vec<f64> = kills.iter().map(|(_, from, _, to)| calls.longest_ms(*from, *to)).collect();
    let slower = MeasuredFigure::new(
        COMMAND,
        "longest write of another cell's store meanwhile / before",
        "x",
        ratios(&meanwhile, &before),
    );
    bench.figures.push(slower.varying().target(FigureTarget::AtMost(2.0)));
    bench.figures.extend([
        MeasuredFigure::new(COMMAND, "longest write of that store meanwhile", "ms", meanwhile).varying(),
        runs.still(),
    ]);
    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.store.json.as_deref())
}

/// The leader of the first of the cells, once another node leads the second.
fn leader_of_one_alone(members: &mut ClusterNodes, cells: &[String]) -> anyhow::Result<usize> {
    let begun = Instant::now();
    loop {
        let at = leader(members, &cells[0])?;
        if at != leader(members, &cells[1])? {
            return Ok(at);
        }
        ensure!(begun.elapsed() < AGREE_TIMEOUT, "one node keeps leading both cells");
        // A drain would give both leads to the same successor; elections part them sooner or later.
        members.strike(at, NodeFault::Kill)?;
        std::thread::sleep(CALM);
        members.restore(at, NodeFault::Kill)?;
        members.wait_until_whole()?;
    }
}
