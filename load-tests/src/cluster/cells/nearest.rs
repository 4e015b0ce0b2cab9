//! The subcommand `nearest`: stores with lines of 5 to 80 ms to each of four nodes find their nearest of three further cells.
//!
//! The wires cannot tell stores apart, so these come one after the other, each with lines of its own.
//! A store is held in the cell that it was made in while its acks are timed, then left to the rule, and timed again.

use std::time::Duration;

use anyhow::Context as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::args::NearestCellArgs;
use super::lines::{DelayedStoreLinks, FRONT};
use super::operator::{add_cells, leader, place, settled, start};
use crate::cluster::store::begin;
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure, print_table};

const COMMAND: &str = "nearest";
const NODES: usize = 4;
/// Round trips of the lines, in milliseconds.
const LINES_MS: std::ops::RangeInclusive<u32> = 5..=80;
/// Stretch in which acks are timed.
const TIMED: Duration = Duration::from_secs(1);
/// A new site stays where another cell is nearer by less than a tenth: so much, in milliseconds, on the longest line.
const EXCESS_MS_MAX: f64 = 8.0;

/// Measures, prints and writes; `false`: a target is missed.
pub(crate) fn run(args: &NearestCellArgs) -> anyhow::Result<bool> {
    let mut bench = begin(COMMAND, &args.store)?;
    bench.doing("starting four nodes with four cells");
    let mut founder = bench.node()?;
    founder.member.advertise = Some(FRONT);
    let members = start(founder, NODES)?;
    let cells = add_cells(&members)?;
    let (wires, mut random) = (DelayedStoreLinks::to(&members)?, StdRng::seed_from_u64(args.seed));
    let (mut before, mut after, mut excess, mut took, mut lost) = (Vec::new(), Vec::new(), Vec::new(), Vec::new(), 0.0);
    for number in 1..=args.stores {
        bench.doing(format!("store {number} of {}", args.stores));
        let lines = [(); NODES].map(|()| random.random_range(LINES_MS));
        wires.set(&lines);
        let site = format!("store-{number}");
        let made = place(&members, &site, Value::Null)?;
        place(&members, &site, json!({"cell": made["cell"]}))?;
        let mut store = wires.open_store(&mut bench, &members, &site)?;
        let (pinned, left) = store.go_on_for(TIMED)?;
        place(&members, &site, json!({"auto": true}))?;
        let found = settled(&members, &site, |place| place["why"] == "nearest")?;
        took.push(left.elapsed().as_secs_f64());
        let (from, to) = store.go_on_for(TIMED)?;
        let calls = store.close(&mut bench, COMMAND, &members.rests()[0])?;
        lost += bench.figures.pop().context("the count of what was lost")?.spread.median;
        before.push(calls.latencies(pinned, left).ms(0.5));
        after.push(calls.latencies(from, to).ms(0.5));
        let line = |cell: &str| leader(&members, cell).map(|at| lines[at]);
        let best = cells.iter().map(|cell| line(cell)).collect::<anyhow::Result<Vec<_>>>()?.into_iter().min();
        excess.push(f64::from(line(found["cell"].as_str().context("a cell")?)? - best.context("a further cell")?));
    }
    let (at_best, worst) = (excess.iter().filter(|ms| **ms <= 0.0).count(), excess.iter().copied().fold(0.0, f64::max));
    bench.figures.extend([
        MeasuredFigure::once(
            COMMAND,
            format!("stores at their very best cell, of {}", args.stores),
            "",
            at_best as f64,
        ),
        MeasuredFigure::once(COMMAND, "most that a store's line is longer than its best", "ms", worst)
            .target(FigureTarget::AtMost(EXCESS_MS_MAX)),
        MeasuredFigure::new(COMMAND, "median ack of a store afterwards / before", "x", ratios(&after, &before))
            .varying(),
        MeasuredFigure::new(COMMAND, "median ack of a store before", "ms", before).varying(),
        MeasuredFigure::new(COMMAND, "median ack of a store afterwards", "ms", after).varying(),
        MeasuredFigure::new(COMMAND, "until a store has its place", "s", took).varying(),
        MeasuredFigure::once(COMMAND, "lost, taken twice or refused", "", lost).target(FigureTarget::AtMost(0.0)),
    ]);
    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.store.json.as_deref())
}
