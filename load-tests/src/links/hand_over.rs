//! The subcommand `hand-over`: the longest write of a store while its uplink goes from one gateway to another as planned.

use std::time::{Duration, Instant};

use anyhow::Context as _;

use crate::cluster::load::SteadyLoad;
use crate::links::args::LinksArgs;
use crate::links::store::{LanStore, UplinkKind, begin};
use crate::output::{FigureTarget, MeasuredFigure, print_table};

/// Name of the command, and of its figures.
const COMMAND: &str = "hand-over";
/// Number of handovers unless `--times` is given.
const TIMES: u32 = 20;
/// Pause between two: gateways whose sessions are shorter wait longer before they connect again.
const CALM: Duration = Duration::from_secs(11);
/// Longest time that a write may take, in milliseconds.
const LONGEST_MS_MAX: f64 = 300.0;

/// Measures, prints and writes; `false`: the target is missed.
pub(crate) fn run(args: &LinksArgs) -> anyhow::Result<bool> {
    let mut bench = begin(COMMAND, args)?;
    let store = LanStore::open(&mut bench, UplinkKind::One, None)?;
    let mut load = SteadyLoad::begin(bench.runtime.handle(), &store.fleet, f64::from(args.rate))?;
    let (times, mut handed_over) = (args.times.unwrap_or(TIMES), Vec::new());
    for time in 1..=times {
        bench.doing(format!("{time} of {times}: another gateway takes the uplink"));
        std::thread::sleep(CALM);
        load.acked_since(Instant::now())?;
        let site = store.site()?;
        let names = site["gateways"].as_array().context("a site without gateways")?.iter();
        let other = names.filter_map(|gateway| gateway["name"].as_str()).find(|name| site["uplink"]["holder"] != *name);
        let from = Instant::now();
        store.one_uplink(Some(other.context("no other gateway")?))?;
        let (_, to) = load.acked_since(Instant::now())?;
        handed_over.push((from, to));
    }
    let (calls, _) = load.end()?;
    store.close(&bench)?;
    let longest = handed_over.iter().map(|(from, to)| calls.longest_ms(*from, *to)).collect();
    let figure = MeasuredFigure::new(COMMAND, "longest write of a hand-over", "ms", longest).varying();
    bench.figures.push(figure.target(FigureTarget::AtMost(LONGEST_MS_MAX)));
    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.json.as_deref())
}
