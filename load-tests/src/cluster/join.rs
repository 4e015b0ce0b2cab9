//! The subcommand `join`: measures how long a third node takes to join a cluster that has many twins and runs at half
//! capacity.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use http::Method;

use crate::bench::BenchmarkContext;
use crate::cluster::args::JoinArgs;
use crate::cluster::store::{ReportingStore, begin, half_load};
use crate::cluster::{AGREE_TIMEOUT, ClusterNodes};
use crate::document::ReportDocuments;
use crate::output::{FigureTarget, MeasuredFigure, print_table};
use crate::plan::DOCUMENT_BYTES;
use crate::rest::NodeRestClient;
use crate::seeded::{SEEDERS, seed, seeded_id};

/// Name of the command, and of its figures.
const COMMAND: &str = "join";
/// The site that holds the idle twins.
const CHAIN: &str = "chain";
/// Time for which the load is measured before the node joins.
const BEFORE: Duration = Duration::from_secs(10);
/// Interval at which an awaited condition is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Target for the maximum factor by which the p99 latency of writes grows during the join.
const P99_TIMES_MAX: f64 = 5.0;

/// Runs the benchmark, prints its figures and writes them to a file if requested. Returns `false` if a target is
/// missed.
pub(crate) fn run(args: &JoinArgs) -> anyhow::Result<bool> {
    let mut bench = begin(COMMAND, &args.load.store)?;
    let per_s = half_of_three(&mut bench, args.load.rate)?;
    let mut members = two_nodes(&mut bench, args.twins)?;
    let mut store = ReportingStore::open(&mut bench, &members, per_s)?;

    bench.doing("the two nodes by themselves");
    let before = Instant::now();
    std::thread::sleep(BEFORE);
    store.load.acked_since(before)?;

    bench.doing("the third node joins");
    let begun = Instant::now();
    members.add()?;
    members.wait_until_whole()?;
    let whole = Instant::now();
    let (_, last) = store.load.acked_since(begun)?;

    members.check()?;
    has_all(&members.rests()[2], args.twins)?;
    let still = store.ticker.stood_still(before, whole);
    let calls = store.close(&mut bench, COMMAND, &members.rests()[0])?;

    let [before, meanwhile] = [(before, begun), (begun, whole.max(last))].map(|(from, to)| calls.latencies(from, to));
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    let name = format!("from its start until the third node votes, {} twins", args.twins);
    put(MeasuredFigure::once(COMMAND, name, "s", (whole - begun).as_secs_f64()));
    put(MeasuredFigure::once(COMMAND, "p99 of writes meanwhile / before", "x", meanwhile.ms(0.99) / before.ms(0.99))
        .target(FigureTarget::AtMost(P99_TIMES_MAX)));
    for (when, latencies) in [("before", &before), ("meanwhile", &meanwhile)] {
        put(MeasuredFigure::once(
            COMMAND,
            format!("p50 of writes {when}, at {per_s:.0} reports/s"),
            "ms",
            latencies.ms(0.5),
        ));
        put(MeasuredFigure::once(COMMAND, format!("p99 of writes {when}"), "ms", latencies.ms(0.99)));
    }
    put(MeasuredFigure::once(COMMAND, "the machine stood still", "ms", still.as_secs_f64() * 1e3));

    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.load.store.json.as_deref())
}

/// Returns the requested rate, or half the throughput of three nodes. After the join, three nodes share this machine,
/// so measuring with two would overestimate the throughput.
fn half_of_three(bench: &mut BenchmarkContext, asked: Option<u32>) -> anyhow::Result<f64> {
    if let Some(per_s) = asked {
        return Ok(f64::from(per_s));
    }
    bench.doing("starting three nodes");
    let members = ClusterNodes::start(bench.node()?, None)?;
    half_load(bench, &members, COMMAND, None)
}

/// Starts a node with `twins` twins, and a second node with a copy of them.
fn two_nodes(bench: &mut BenchmarkContext, twins: u64) -> anyhow::Result<ClusterNodes> {
    bench.doing(format!("registering {twins} twins"));
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let mut founder = bench.node()?;
    seed(&mut founder, CHAIN, (twins, false), &documents)?;
    let mut members = ClusterNodes::found(founder, None)?;
    // Most twins were copied directly into the state, bypassing the log. A node that replayed the log from its start
    // would miss those twins, so wait until the log is truncated.
    wait("a log without the first twins", || {
        let metrics = members.rests()[0].metrics()?;
        Ok(metrics.sum("twinmesh_log_bytes") < SEEDERS as f64 * DOCUMENT_BYTES as f64)
    })?;
    bench.doing("a second node gets its copy");
    members.add()?;
    members.wait_until_current(1)?;
    has_all(&members.rests()[1], twins)?;
    Ok(members)
}

/// Fails if the node's own replica lacks the last seeded twin.
fn has_all(rest: &NodeRestClient, twins: u64) -> anyhow::Result<()> {
    let path = format!("/api/v1/twins/{}?consistency=stale", seeded_id(twins - 1));
    wait("a node that knows how old its copy is", || match rest.ask(Method::GET, &path, None, None)? {
        (200, _) => Ok(true),
        (503, _) => Ok(false),
        (status, answer) => bail!("a copy lacks twins: GET {path}: {status}: {answer}"),
    })
}

fn wait(what: &str, mut is_there: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let deadline = Instant::now() + AGREE_TIMEOUT;
    while !is_there()? {
        ensure!(Instant::now() < deadline, "{what}: not within {AGREE_TIMEOUT:?}");
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
