//! R1: linearizable reads of active twins.
//!
//! Through the SDK: ten gateways read 25,000 active twins. Each gateway keeps in flight either 4 calls of `read_all`
//! (with 256 or 64 twins each) or 64 calls of `get`. One view in 64 is fully decoded and compared with the report; of
//! the others, only the version is read.
//!
//! Through REST: sequential `GET /twins/{id}` requests on each of 32 keep-alive connections.

use anyhow::Context as _;

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::http::{HttpClient, get_request};
use crate::measure::{ClosedLoopMeasurement, CpuTimeMeter, CpuUse, closed_loop};
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::DOCUMENT_BYTES;
use crate::reads::{CALLS_IN_FLIGHT, SINGLE_IN_FLIGHT, SdkReadClient};
use crate::stage::NodeWithFleet;

/// Number of connections in the REST load.
const CONNECTIONS: usize = 32;
/// Twins per call. The target applies to the first size.
const BATCHES: [usize; 3] = [256, 64, 1];
/// The rate of reads per second that the SDK must reach.
const SDK_PER_S_MIN: f64 = 400_000.0;

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let stage = NodeWithFleet::set(bench, 0, bench.plan.hot_per_gateway, &documents)?;
    let runtime = bench.runtime.handle().clone();
    runtime.block_on(stage.fleet.report_all())?;
    std::thread::sleep(bench.plan.settle);

    let http = stage.spec.http;
    let devices = stage.fleet.members.iter().flat_map(|member| member.devices.iter().take(64));
    let requests: Vec<_> = devices
        .map(|device| get_request(http, &format!("/api/v1/twins/{}", device.as_str()), stage.rest.token()))
        .collect();

    let mut sdk = BATCHES.map(|_| Vec::new());
    let mut rest = Vec::new();
    for repeat in 0..bench.plan.repeats {
        for (batch, into) in BATCHES.into_iter().zip(&mut sdk) {
            bench.doing(format!("reads of {batch} through the SDK, repeat {}", repeat + 1));
            into.push(watched(bench, stage.node()?.pid(), SdkReadClient::hot(&stage.fleet, batch))?);
        }
        bench.doing(format!("reads through HTTP, repeat {}", repeat + 1));
        let mut clients = Vec::new();
        for at in 0..CONNECTIONS {
            let mut requests = requests.clone();
            let turn = at * requests.len() / CONNECTIONS;
            requests.rotate_left(turn);
            clients.push(runtime.block_on(HttpClient::connect(http, requests))?);
        }
        rest.push(watched(bench, stage.node()?.pid(), clients)?);
    }

    let per_s = |runs: &[(ClosedLoopMeasurement, CpuUse)]| runs.iter().map(|run| run.0.per_s()).collect::<Vec<f64>>();
    let us = |runs: &[(ClosedLoopMeasurement, CpuUse)], of: fn(&CpuUse) -> f64| {
        runs.iter().map(|run| of(&run.1) * 1e6 / run.0.operations.max(1) as f64).collect::<Vec<f64>>()
    };
    let server: fn(&CpuUse) -> f64 = |used| used.pids_s.first().copied().unwrap_or_default();
    let client: fn(&CpuUse) -> f64 = |used| used.own_s;
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    for (batch, runs) in BATCHES.into_iter().zip(&sdk) {
        let (what, calls) = match batch {
            1 => ("one at a time".to_owned(), SINGLE_IN_FLIGHT),
            _ => (format!("{batch} a call"), CALLS_IN_FLIGHT),
        };
        let figure =
            MeasuredFigure::new("R1", format!("linearizable reads through the SDK, {what}"), "/s", per_s(runs))
                .note(format!("10 gateways, {calls} calls under way each"));
        put(if batch == BATCHES[0] { figure.target(FigureTarget::AtLeast(SDK_PER_S_MIN)) } else { figure });
        put(MeasuredFigure::new("R1", format!("CPU of the node, {what}"), "us", us(runs, server)));
        put(MeasuredFigure::new("R1", format!("CPU of the gateways, {what}"), "us", us(runs, client)));
    }
    put(MeasuredFigure::new("R1", "linearizable reads through REST", "/s", per_s(&rest))
        .note(format!("{CONNECTIONS} connections")));
    put(MeasuredFigure::new("R1", "CPU of the node, REST read", "us", us(&rest, server)));
    put(MeasuredFigure::new("R1", "CPU of the HTTP client, against REST", "us", us(&rest, client)));
    stage.end(bench)
}

/// Runs a closed loop, and also returns its CPU use.
pub(super) fn watched<C: crate::measure::ClosedLoopClient>(
    bench: &mut BenchmarkContext,
    pid: u32,
    clients: Vec<C>,
) -> anyhow::Result<(ClosedLoopMeasurement, CpuUse)> {
    let mut watch = None;
    let mut used = None;
    let mark = || match &watch {
        None => watch = CpuTimeMeter::begin(&[pid]).ok(),
        Some(watch) => used = watch.end().ok(),
    };
    let runtime = bench.runtime.handle().clone();
    let (loaded, _) = runtime.block_on(closed_loop(clients, bench.plan.warm_up, bench.plan.slice, mark))?;
    let used = used.context("the CPU time")?;
    bench.saw(&used);
    Ok((loaded, used))
}
