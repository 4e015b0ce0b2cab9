//! The subcommand `backlog`: one gateway of a store has much to say after a while, and the store's only line is thin.

use std::time::{Duration, Instant};

use twin_gateway::Report;

use crate::cluster::load::SteadyLoad;
use crate::links::args::LinksArgs;
use crate::links::crossing::LinkLimits;
use crate::links::store::{LanStore, UplinkKind, add_gateways, begin};
use crate::output::{FigureTarget, MeasuredFigure, print_table};
use crate::plan::{BATCH, DOCUMENT_BYTES};

/// Name of the command, and of its figures.
const COMMAND: &str = "backlog";
/// 10 Mbit/s, a round trip of 40 ms, and 40 ms of queue.
const LINE: LinkLimits =
    LinkLimits { bytes_per_s: 1_250_000.0, delay: Duration::from_millis(20), queue: Duration::from_millis(40) };
/// Size of the gateway's backlog, in bytes of documents.
const BACKLOG_BYTES: u64 = 50_000_000;
/// Time that the load is observed before the backlog is sent.
const BEFORE: Duration = Duration::from_secs(15);
/// Share of the line that the backlog is to use.
const USED_MIN: f64 = 0.7;
/// The factor by which the p99 of the other writes may grow.
const P99_TIMES_MAX: f64 = 2.0;

/// Measures, prints and writes; `false`: a target is missed.
pub(crate) fn run(args: &LinksArgs) -> anyhow::Result<bool> {
    let mut bench = begin(COMMAND, args)?;
    let store = LanStore::open(&mut bench, UplinkKind::One, Some(LINE))?;
    let late = add_gateways(&mut bench, &store.rest, &store.line, 1)?;
    let holder = store.one_uplink(None)?;
    bench.notes.push(format!("{COMMAND}: {holder} held the uplink"));
    let mut load = SteadyLoad::begin(bench.runtime.handle(), &store.fleet, f64::from(args.rate))?;
    load.acked_since(Instant::now())?;
    bench.doing("the store by itself");
    let before = Instant::now();
    std::thread::sleep(BEFORE);
    bench.doing(format!("{} MB of one gateway", BACKLOG_BYTES / 1_000_000));
    let from = Instant::now();
    let (member, documents) = (&late.members[0], late.documents());
    bench.runtime.block_on(async {
        for batch in 0..BACKLOG_BYTES / DOCUMENT_BYTES as u64 / u64::from(BATCH) {
            let report = |at: u64| {
                let number = batch * u64::from(BATCH) + at;
                let device = member.devices[(number % member.devices.len() as u64) as usize].clone();
                Report::new(device, documents.value(number))
            };
            member.gateway.report_many((0..u64::from(BATCH)).map(report).collect()).await?;
        }
        late.drained().await
    })?;
    let to = Instant::now();
    let (calls, _) = load.end()?;
    late.check()?;
    bench.runtime.block_on(late.shutdown());
    store.close(&bench)?;
    let seconds = (to - from).as_secs_f64();
    let used = BACKLOG_BYTES as f64 / seconds / LINE.bytes_per_s;
    let [alone, meanwhile] = [(before, from), (from, to)].map(|(from, to)| calls.latencies(from, to));
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    put(MeasuredFigure::once(COMMAND, "share of the line that is used", "x", used)
        .target(FigureTarget::AtLeast(USED_MIN)));
    let p99 = meanwhile.ms(0.99) / alone.ms(0.99);
    put(MeasuredFigure::once(COMMAND, "p99 of the others' writes meanwhile / before", "x", p99)
        .target(FigureTarget::AtMost(P99_TIMES_MAX)));
    put(MeasuredFigure::once(COMMAND, "until all of it is acked", "s", seconds));
    for (when, latencies) in [("before", &alone), ("meanwhile", &meanwhile)] {
        put(MeasuredFigure::once(COMMAND, format!("p50 of the others' writes {when}"), "ms", latencies.ms(0.5)));
        put(MeasuredFigure::once(COMMAND, format!("p99 of the others' writes {when}"), "ms", latencies.ms(0.99)));
    }
    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.json.as_deref())
}
