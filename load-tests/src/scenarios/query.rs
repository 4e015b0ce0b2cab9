//! Q1: a question about all twins beside half of the load, and what it does to acks; beside PostgreSQL, asked the same of as many rows.
//!
//! The question looks at two properties of every twin, and groups by a third. Updates come in an open loop, in turn without questions and with
//! one after the other. PostgreSQL is asked while the node has the same load.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use http::Method;
use serde_json::json;

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::fleet::ReportStyle;
use crate::measure::{CpuTimeMeter, NodeResourceSampler, OpenLoopMeasurement, PeakResourceUse, open_loop};
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::peers::PostgresServer;
use crate::plan::{BATCH, DOCUMENT_BYTES};
use crate::rest::NodeRestClient;
use crate::stage::NodeWithFleet;
use crate::write_load::write_slice;

pub(super) const QUESTION: &str = "SELECT properties.reported.page AS page, COUNT() AS labels, AVG(properties.reported.temperature) AS temperature \
                        FROM devices WHERE properties.reported.battery < 2.75 GROUP BY properties.reported.page";
pub(super) const SQL: &str = "SELECT twin->'reported'->>'page', count(*), avg((twin->'reported'->>'temperature')::float) FROM twins \
                   WHERE (twin->'reported'->>'battery')::float < 2.75 GROUP BY 1";
/// Growth of the acks' p99 that is allowed.
const P99_TIMES_MAX: f64 = 2.0;
/// Growth of the node's memory that is allowed, in bytes.
const MORE_BYTES_MAX: f64 = 50e6;

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    for registered in bench.plan.registered_large.iter().skip(1).copied() {
        with(bench, registered, &documents)?;
    }
    Ok(())
}

/// Figures of one kind of stretch, repeat by repeat.
#[derive(Default)]
struct QueryPhaseFigures {
    opened: Vec<OpenLoopMeasurement>,
    resident: Vec<f64>,
}

impl QueryPhaseFigures {
    fn add(&mut self, (opened, peaks): (OpenLoopMeasurement, PeakResourceUse)) {
        self.opened.push(opened);
        self.resident.push(peaks.resident_bytes as f64);
    }

    fn ms(&self, quantile: f64) -> Vec<f64> {
        self.opened.iter().map(|opened| opened.latencies.ms(quantile)).collect()
    }
}

fn with(
    bench: &mut BenchmarkContext,
    registered: u64,
    documents: &std::sync::Arc<ReportDocuments>,
) -> anyhow::Result<()> {
    let stage = NodeWithFleet::set(bench, registered, bench.plan.hot_per_gateway, documents)?;
    let runtime = bench.runtime.handle().clone();
    runtime.block_on(stage.fleet.report_all())?;
    let capacity_per_s = if let Some(per_s) = bench.writes_per_s {
        per_s
    } else {
        bench.doing("W1 was not measured: its load, shortly");
        write_slice(bench, &stage, BATCH, ReportStyle::Documents, bench.plan.slice)?.updates_per_s()
    };
    let per_s = capacity_per_s / 2.0;
    let postgres = if bench.peers {
        bench.doing(format!("filling PostgreSQL with {registered} twins"));
        runtime.block_on(PostgresServer::start(documents, registered))?
    } else {
        None
    };
    if bench.peers && postgres.is_none() {
        bench.notes.push("Q1: PostgreSQL is not installed, or cannot run here".to_owned());
    }
    let rest = stage.rest.patient();
    let node = || ask(&rest);
    let peer = || postgres.as_ref().map_or(Ok(0.0), |postgres| Ok(postgres.ask(SQL)?.1.as_secs_f64()));
    let (mut without, mut beside, mut beside_peer) =
        (QueryPhaseFigures::default(), QueryPhaseFigures::default(), QueryPhaseFigures::default());
    let (mut ours_s, mut peers_s) = (Vec::new(), Vec::new());
    for repeat in 0..bench.plan.repeats {
        bench.doing(format!("{per_s:.0} updates a second without questions, repeat {}", repeat + 1));
        without.add(updates(bench, &stage, per_s)?);
        bench.doing(format!("the same with questions, repeat {}", repeat + 1));
        ours_s.push(asking(&node, || updates(bench, &stage, per_s).map(|stretch| beside.add(stretch)))?);
        if postgres.is_some() {
            bench.doing(format!("the same with questions to PostgreSQL, repeat {}", repeat + 1));
            peers_s.push(asking(&peer, || updates(bench, &stage, per_s).map(|stretch| beside_peer.add(stretch)))?);
        }
    }
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    let of = format!("of {registered} twins at {per_s:.0} updates/s");
    let answer = MeasuredFigure::new("Q1", format!("a question {of}"), "s", ours_s.clone());
    if let Some(postgres) = &postgres {
        put(MeasuredFigure::new("Q1", format!("a question / PostgreSQL, {of}"), "x", ratios(&ours_s, &peers_s))
            .target(FigureTarget::AtMost(1.0)));
        put(answer.share_of("PostgreSQL", &peers_s));
        let note =
            format!("PostgreSQL {}, jsonb, no index, as installed; process {}", postgres.version, postgres.pid());
        put(MeasuredFigure::new("Q1", format!("PostgreSQL, the same {of}"), "s", peers_s).note(note));
    } else {
        put(answer);
    }
    put(MeasuredFigure::new(
        "Q1",
        format!("p99 of acks beside questions / without, {of}"),
        "x",
        ratios(&beside.ms(0.99), &without.ms(0.99)),
    )
    .target(FigureTarget::AtMost(P99_TIMES_MAX)));
    for (name, quantile) in [("p50", 0.5), ("p99", 0.99)] {
        put(MeasuredFigure::new("Q1", format!("{name} of acks without questions, {of}"), "ms", without.ms(quantile)));
        put(MeasuredFigure::new("Q1", format!("{name} of acks beside questions, {of}"), "ms", beside.ms(quantile)));
    }
    let more = beside.resident.iter().zip(&without.resident).map(|(with, without)| (with - without) / 1e6).collect();
    put(MeasuredFigure::new("Q1", format!("more memory while it is asked, {of}"), "MB", more)
        .target(FigureTarget::AtMost(MORE_BYTES_MAX / 1e6)));
    drop(postgres);
    stage.end(bench)
}

/// Seconds that the node takes for an answer.
fn ask(rest: &NodeRestClient) -> anyhow::Result<f64> {
    let begun = Instant::now();
    let (status, answer) = rest.ask(Method::POST, "/api/v1/query", Some(&json!({ "query": QUESTION })), None)?;
    anyhow::ensure!(
        status == 200 && answer["items"].as_array().is_some_and(|items| !items.is_empty()),
        "{status}: {answer}"
    );
    Ok(begun.elapsed().as_secs_f64())
}

/// Asks one question after the other for as long as `meanwhile` lasts: seconds for each, on average.
fn asking(
    ask: &(impl Fn() -> anyhow::Result<f64> + Sync),
    meanwhile: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<f64> {
    let finished = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let asked = scope.spawn(|| {
            let (mut seconds, mut questions) = (0.0, 0.0);
            loop {
                seconds += ask()?;
                questions += 1.0;
                if finished.load(Ordering::Relaxed) {
                    return anyhow::Ok(seconds / questions);
                }
            }
        });
        let ended = meanwhile();
        finished.store(true, Ordering::Relaxed);
        let seconds = asked.join().map_err(|_| anyhow::anyhow!("asking panicked"))??;
        ended.map(|()| seconds)
    })
}

/// Updates in an open loop, and the most that the node took meanwhile.
fn updates(
    bench: &mut BenchmarkContext,
    stage: &NodeWithFleet,
    per_s: f64,
) -> anyhow::Result<(OpenLoopMeasurement, PeakResourceUse)> {
    let mut arrivals = bench.arrivals(per_s, stage.fleet.members.len());
    arrivals.lasting = bench.plan.slice * 2;
    let pid = stage.node()?.pid();
    let (watch, sampler) = (CpuTimeMeter::begin(&[pid])?, NodeResourceSampler::begin(pid, &stage.rest));
    let runtime = bench.runtime.handle().clone();
    let fire = |lane, group, done| stage.fleet.report_due(lane, group, done);
    let opened = runtime.block_on(open_loop(arrivals, || {}, fire))?;
    bench.saw(&watch.end()?);
    Ok((opened, sampler.end()?))
}
