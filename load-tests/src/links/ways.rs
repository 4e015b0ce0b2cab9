//! The subcommand `ways`: a store with a link for each gateway, with one for all, and over TCP. Each way has the same traffic, then as much as it
//! carries, and nothing for a while.

use std::time::{Duration, Instant};

use crate::bench::BenchmarkContext;
use crate::cluster::load::SteadyLoad;
use crate::fleet::ReportStyle;
use crate::links::args::LinkComparisonArgs;
use crate::links::store::{LanStore, UplinkKind, begin};
use crate::measure::closed_loop;
use crate::measure::procfs::resident_bytes;
use crate::output::{MeasuredFigure, print_table};
use crate::plan::BATCH;

/// Name of the command, and of its figures.
const COMMAND: &str = "ways";
/// The first is what the others are beside.
const WAYS: [(&str, UplinkKind); 3] = [
    ("a link for each gateway", UplinkKind::Each),
    ("one for all", UplinkKind::One),
    ("TCP for each", UplinkKind::Tcp),
];
/// Number of repeats unless `--times` is given.
const TIMES: u32 = 3;
/// How long the traffic is looked at.
const LOOK: Duration = Duration::from_secs(10);
/// Before a look, so that what was under way is over.
const SETTLE: Duration = Duration::from_secs(3);

/// The measurements of one route under load.
struct LoadedLinkFigures {
    connections: f64,
    packets_a_report: f64,
    bytes_a_report: f64,
    node_mb: f64,
    p50_ms: f64,
    p99_ms: f64,
    /// Reports that are acked while there are always more.
    carried_per_s: f64,
}

/// The traffic on a route in an hour without a report.
struct IdleLinkTraffic {
    packets: f64,
    bytes: f64,
}

/// Measures, prints and writes.
pub(crate) fn run(args: &LinkComparisonArgs) -> anyhow::Result<bool> {
    let mut bench = begin(COMMAND, &args.links)?;
    let mut seen: [Vec<LoadedLinkFigures>; 3] = Default::default();
    let times = args.links.times.unwrap_or(TIMES);
    for time in 1..=times {
        for ((name, link), seen) in WAYS.iter().zip(&mut seen) {
            bench.doing(format!("{time} of {times}: {name}"));
            seen.push(look(&mut bench, *link, f64::from(args.links.rate))?);
        }
    }
    let idle = idle(&mut bench, Duration::from_secs(args.idle_seconds))?;
    let carried = |seen: &[LoadedLinkFigures]| seen.iter().map(|seen| seen.carried_per_s).collect::<Vec<f64>>();
    let carried_by_first = carried(&seen[0]);
    for (((name, link), seen), idle) in WAYS.iter().zip(&seen).zip(&idle) {
        let figure = |what: &str, unit, of| MeasuredFigure::new(COMMAND, format!("{name}: {what}"), unit, of).varying();
        let most = figure("reports that it carries", "/s", carried(seen));
        bench.figures.push(if *link == UplinkKind::Each { most } else { most.share_of(WAYS[0].0, &carried_by_first) });
        let mut put = |what: &str, unit, read: &dyn Fn(&LoadedLinkFigures) -> f64| {
            bench.figures.push(figure(what, unit, seen.iter().map(read).collect()));
        };
        put("connections at the node", "", &|seen| seen.connections);
        put("ack p50", "ms", &|seen| seen.p50_ms);
        put("ack p99", "ms", &|seen| seen.p99_ms);
        put("memory of the node", "MB", &|seen| seen.node_mb);
        put("bytes a report, both directions", "B", &|seen| seen.bytes_a_report);
        // Of TCP the packets are not seen.
        if *link != UplinkKind::Tcp {
            put("packets a report", "", &|seen| seen.packets_a_report);
            bench.figures.push(figure("packets of an idle hour", "", vec![idle.packets]));
        }
        bench.figures.push(figure("bytes of an idle hour", "KB", vec![idle.bytes / 1e3]));
    }
    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.links.json.as_deref())
}

fn look(bench: &mut BenchmarkContext, link: UplinkKind, per_s: f64) -> anyhow::Result<LoadedLinkFigures> {
    let store = LanStore::open(bench, link, None)?;
    let mut load = SteadyLoad::begin(bench.runtime.handle(), &store.fleet, per_s)?;
    load.acked_since(Instant::now())?;
    std::thread::sleep(SETTLE);
    let (from, before) = (Instant::now(), store.line.crossed());
    std::thread::sleep(LOOK);
    let (to, crossed) = (Instant::now(), store.line.crossed().since(before));
    let site = store.site()?;
    let (calls, _) = load.end()?;
    std::thread::sleep(SETTLE);
    let node_mb = resident_bytes(store.node.pid())? as f64 / 1e6;
    let reporters = store.fleet.reporters(BATCH, bench.plan.in_flight, ReportStyle::Documents);
    let full = closed_loop(reporters, bench.plan.warm_up, bench.plan.write_slice, || {});
    let (full, _) = bench.runtime.block_on(full)?;
    if store.site()?["uplink"]["epoch"] != site["uplink"]["epoch"] {
        bench.notes.push(format!("{COMMAND}: the uplink changed hands under full load"));
    }
    store.close(bench)?;
    let latencies = calls.latencies(from, to);
    let reports = calls.acked_per_s(from, to) * (to - from).as_secs_f64();
    Ok(LoadedLinkFigures {
        connections: site["uplink"]["connections"].as_f64().unwrap_or_default(),
        packets_a_report: crossed.packets as f64 / reports,
        bytes_a_report: crossed.bytes as f64 / reports,
        node_mb,
        p50_ms: latencies.ms(0.5),
        p99_ms: latencies.ms(0.99),
        carried_per_s: full.per_s(),
    })
}

/// A store for each way, side by side: they take next to nothing of the machine.
fn idle(bench: &mut BenchmarkContext, lasting: Duration) -> anyhow::Result<Vec<IdleLinkTraffic>> {
    let open = |(_, link): &(&str, UplinkKind)| LanStore::open(bench, *link, None);
    let stores = WAYS.iter().map(open).collect::<anyhow::Result<Vec<LanStore>>>()?;
    bench.doing(format!("{} s without a report", lasting.as_secs()));
    std::thread::sleep(SETTLE);
    let from = Instant::now();
    let before: Vec<_> = stores.iter().map(|store| store.line.crossed()).collect();
    std::thread::sleep(lasting);
    let hours = from.elapsed().as_secs_f64() / 3600.0;
    let an_hour = stores.iter().zip(before).map(|(store, before)| {
        let crossed = store.line.crossed().since(before);
        IdleLinkTraffic { packets: crossed.packets as f64 / hours, bytes: crossed.bytes as f64 / hours }
    });
    let an_hour = an_hour.collect();
    stores.into_iter().try_for_each(|store| store.close(bench))?;
    Ok(an_hour)
}
