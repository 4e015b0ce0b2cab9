//! O2: what ten open consoles do to acks.
//!
//! Updates at a fixed rate in an open loop on a node with many registered twins; in turn with nobody looking, and beside ten clients that ask
//! what the console's screens ask, as often as those do by themselves, and hold their streams open. No browser runs: its work would be on
//! another machine.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use http::Method;
use serde_json::Value;
use twin_cluster::limits::RESUMABLE_FOR;
use twin_node_harness::http::Request;

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::measure::{ArrivalSchedule, CpuTimeMeter, OpenLoopMeasurement, open_loop};
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::DOCUMENT_BYTES;
use crate::rest::NodeRestClient;
use crate::stage::{NodeWithFleet, SITE};

/// Updates a second, as in K1.
const PER_S: f64 = 2_000.0;
/// Goal for the p99 beside consoles, against that without.
const P99_TIMES_MAX: f64 = 1.1;
const CONSOLES: u32 = 10;
/// A console's thread looks so often whether it is to end.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Longest wait for the node to have counted its twins.
const COUNT_TIMEOUT: Duration = Duration::from_secs(600);

/// A screen of the console: what it asks below `/api/v1`, how often, and which events it follows.
struct ConsoleScreen {
    paths: Vec<String>,
    every: Duration,
    events: Option<String>,
}

/// Stores, a store and a device.
fn screens(rest: &NodeRestClient) -> anyhow::Result<[ConsoleScreen; 3]> {
    let page = format!("/twins?site={SITE}&limit=25");
    let listed = get(rest, &page)?;
    let twin = listed["twins"][0]["deviceId"].as_str().context("the site has no twin")?;
    let screen = |paths, events| ConsoleScreen { paths, every: Duration::from_secs(10), events };
    Ok([
        screen(vec!["/sites:summary".to_owned()], None),
        screen(
            vec![format!("/sites/{SITE}"), format!("/sites:summary?site={SITE}"), page],
            Some(format!("/events?site={SITE}&reports=false")),
        ),
        screen(
            ["", "/alarms", "/history"].map(|part| format!("/twins/{twin}{part}")).into(),
            Some(format!("/twins/{twin}/events")),
        ),
    ])
}

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let registered = bench.plan.registered_large.get(1).copied().unwrap_or(bench.plan.registered);
    let stage = NodeWithFleet::set(bench, registered, bench.plan.hot_per_gateway, &documents)?;
    bench.runtime.handle().clone().block_on(stage.fleet.report_all())?;
    let screens = screens(&stage.rest)?;
    let (mut alone, mut beside, mut requests) = (Vec::new(), Vec::new(), Vec::new());
    for repeat in 0..bench.plan.repeats {
        if repeat > 0 {
            bench.doing("the node ends its count of twins".to_owned());
            until_counted(&stage.rest)?;
            // The node keeps events for observers that may come back, from the first one that nobody hears.
            bench.doing("the node stops keeping events".to_owned());
            bench.runtime.handle().clone().block_on(stage.fleet.report_all())?;
            std::thread::sleep(RESUMABLE_FOR);
        }
        std::thread::sleep(bench.plan.settle);
        bench.doing(format!("updates that nobody looks at, repeat {}", repeat + 1));
        alone.push(updates(bench, &stage)?);
        bench.doing(format!("updates beside {CONSOLES} consoles, repeat {}", repeat + 1));
        let (rest, http, finished) = (&stage.rest, stage.spec.http, &AtomicBool::new(false));
        std::thread::scope(|scope| {
            let consoles: Vec<_> = (0..CONSOLES)
                .zip(screens.iter().cycle())
                .map(|(number, screen)| scope.spawn(move || look(&rest.anew(), http, screen, number, finished)))
                .collect();
            let opened = updates(bench, &stage);
            finished.store(true, Ordering::Relaxed);
            let asked = consoles.into_iter().map(|console| console.join().ok().context("a console panicked")?);
            requests.push(asked.sum::<anyhow::Result<usize>>()? as f64);
            beside.push(opened?);
            anyhow::Ok(())
        })?;
    }
    let at = |of: &[OpenLoopMeasurement], quantile: f64| {
        of.iter().map(|opened| opened.latencies.ms(quantile)).collect::<Vec<_>>()
    };
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    put(MeasuredFigure::new(
        "O2",
        "p99 of acks beside ten consoles / without",
        "x",
        ratios(&at(&beside, 0.99), &at(&alone, 0.99)),
    )
    .target(FigureTarget::AtMost(P99_TIMES_MAX))
    .note(format!("{registered} seeded twins")));
    for (name, quantile) in [("p50", 0.5), ("p99", 0.99)] {
        put(MeasuredFigure::new("O2", format!("{name} of acks without consoles"), "ms", at(&alone, quantile)));
        put(MeasuredFigure::new("O2", format!("{name} of acks beside ten consoles"), "ms", at(&beside, quantile)));
    }
    put(MeasuredFigure::new("O2", "asked by the consoles", "requests", requests));
    stage.end(bench)
}

fn updates(bench: &mut BenchmarkContext, stage: &NodeWithFleet) -> anyhow::Result<OpenLoopMeasurement> {
    // Longer than the slowest screen waits.
    let lasting = bench.plan.write_slice * 2;
    let arrivals =
        ArrivalSchedule { per_s: PER_S, warm_up: bench.plan.warm_up, lasting, lanes: stage.fleet.members.len() };
    let watch = CpuTimeMeter::begin(&[stage.node()?.pid()])?;
    let fire = |lane, group, done| stage.fleet.report_due(lane, group, done);
    let opened = bench.runtime.handle().clone().block_on(open_loop(arrivals, || {}, fire))?;
    bench.saw(&watch.end()?);
    Ok(opened)
}

/// Asks as an open screen does, and gives the number of requests. The consoles begin one after the other, the first at once.
fn look(
    rest: &NodeRestClient,
    http: SocketAddr,
    screen: &ConsoleScreen,
    number: u32,
    finished: &AtomicBool,
) -> anyhow::Result<usize> {
    let (mut due, mut requests) = (Instant::now() + screen.every * number / CONSOLES, 0);
    let mut stream = screen.events.as_ref().map(|path| observe(http, rest.token(), path)).transpose()?;
    loop {
        stream.iter_mut().try_for_each(drain)?;
        if Instant::now() >= due {
            screen.paths.iter().try_for_each(|path| get(rest, path).map(drop))?;
            (due, requests) = (Instant::now() + screen.every, requests + screen.paths.len());
        }
        if finished.load(Ordering::Relaxed) {
            return Ok(requests);
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
}

/// Opens a stream of events that can be read without waiting.
fn observe(http: SocketAddr, token: &str, path: &str) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect(http)?;
    let status = Request::to_host(http, format!("GET /api/v1{path}")).bearer(token).keep_alive().open(&stream)?.status;
    ensure!(status == 200, "GET {path}: {status}");
    stream.set_nonblocking(true)?;
    Ok(stream)
}

/// Reads what has come.
fn drain(stream: &mut TcpStream) -> anyhow::Result<()> {
    match std::io::copy(stream, &mut std::io::sink()) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
        ended => bail!("a console's stream has ended: {ended:?}"),
    }
}

/// Waits for the end of a count of twins. One that consoles began goes on without them, and would burden the stretch without consoles.
fn until_counted(rest: &NodeRestClient) -> anyhow::Result<()> {
    let counted_at = || anyhow::Ok(get(rest, "/sites:summary")?["countedAt"].take());
    let (before, begun) = (counted_at()?, Instant::now());
    while counted_at()? == before {
        ensure!(begun.elapsed() < COUNT_TIMEOUT, "the node has not counted its twins in {COUNT_TIMEOUT:?}");
        std::thread::sleep(LOOK_INTERVAL);
    }
    Ok(())
}

fn get(rest: &NodeRestClient, path: &str) -> anyhow::Result<Value> {
    let (status, body) = rest.ask(Method::GET, &format!("/api/v1{path}"), None, None)?;
    ensure!(status == 200, "GET {path}: {status}");
    Ok(body)
}
