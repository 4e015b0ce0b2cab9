//! R1: linearizable reads of active twins.
//!
//! Through the SDK: ten gateways read 25,000 active twins. Each gateway keeps in flight either 4 calls of `read_all`
//! (with 256 or 64 twins each) or 64 calls of `get`. One view in 64 is fully decoded and compared with the report; of
//! the others, only the version is read.
//!
//! Through REST: sequential `GET /twins/{id}` requests on each of 32 keep-alive connections. This alternates with the
//! same client against actix-web, which serves the same bytes from memory in its own process.

use anyhow::Context as _;

use crate::baselines::start_actix;
use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::http::{HttpClient, get_request};
use crate::measure::{ClosedLoopMeasurement, CpuTimeMeter, CpuUse, closed_loop};
use crate::output::figure::ratios;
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
/// Minimum REST read rate, as a fraction of the rate of bare actix-web.
const OF_ACTIX_MIN: f64 = 0.5;

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let stage = NodeWithFleet::set(bench, 0, bench.plan.hot_per_gateway, &documents)?;
    let runtime = bench.runtime.handle().clone();
    runtime.block_on(stage.fleet.report_all())?;
    std::thread::sleep(bench.plan.settle);

    let dir = bench.directory("r1")?;
    let token = stage.rest.token().to_owned();
    let request = |addr| {
        let path = |device: &twin_core::ids::TwinId| format!("/api/v1/twins/{}", device.as_str());
        let members = stage.fleet.members.iter();
        members
            .flat_map(|member| member.devices.iter().take(64))
            .map(|device| get_request(addr, &path(device), &token))
            .collect::<Vec<_>>()
    };
    let http = stage.spec.http;
    let body = runtime.block_on(async {
        let mut client = HttpClient::connect(http, request(http)).await?;
        anyhow::Ok(client.get().await?.to_vec())
    })?;
    let actix = start_actix(&body, &dir.join("body"))?;

    let mut sdk = BATCHES.map(|_| Vec::new());
    let mut rest = Vec::new();
    let mut memory = Vec::new();
    for repeat in 0..bench.plan.repeats {
        for (batch, into) in BATCHES.into_iter().zip(&mut sdk) {
            bench.doing(format!("reads of {batch} through the SDK, repeat {}", repeat + 1));
            into.push(watched(bench, stage.node()?.pid(), SdkReadClient::hot(&stage.fleet, batch))?);
        }
        for (pid, addr, into) in [(stage.node()?.pid(), http, &mut rest), (actix.pid(), actix.addr, &mut memory)] {
            bench.doing(format!("reads through HTTP, repeat {}", repeat + 1));
            let clients = runtime.block_on(async {
                let mut clients = Vec::new();
                for at in 0..CONNECTIONS {
                    let mut requests = request(addr);
                    let turn = at * requests.len() / CONNECTIONS;
                    requests.rotate_left(turn);
                    clients.push(HttpClient::connect(addr, requests).await?);
                }
                anyhow::Ok(clients)
            })?;
            into.push(watched(bench, pid, clients)?);
        }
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
    put(MeasuredFigure::new("R1", "REST / actix-web from memory", "x", ratios(&per_s(&rest), &per_s(&memory)))
        .target(FigureTarget::AtLeast(OF_ACTIX_MIN)));
    put(MeasuredFigure::new("R1", "linearizable reads through REST", "/s", per_s(&rest))
        .share_of("actix-web", &per_s(&memory)));
    put(MeasuredFigure::new("R1", "actix-web answering the same bytes from memory", "/s", per_s(&memory))
        .note(format!("{} bytes, {CONNECTIONS} connections", body.len())));
    put(MeasuredFigure::new("R1", "CPU of the node, REST read", "us", us(&rest, server)));
    put(MeasuredFigure::new("R1", "CPU of actix-web, the same", "us", us(&memory, server)));
    put(MeasuredFigure::new("R1", "CPU of the HTTP client, against REST", "us", us(&rest, client)));
    put(MeasuredFigure::new("R1", "CPU of the HTTP client, against actix-web", "us", us(&memory, client)));
    drop(actix);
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
