//! G2: the start of `twin-agent` after SIGKILL, with a full outbox and no node, until it serves its twins.

use std::io::BufRead as _;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};
use twin_node_harness::http::{Request, unix};
use twin_workloads::Agent;

use crate::agent_process::{AgentSpec, wait_for};
use crate::bench::BenchmarkContext;
use crate::ndjson::batch;
use crate::output::{FigureTarget, MeasuredFigure};

const TWINS: u64 = 500;
/// Reports of 300 bytes that fill most of the outbox. Further ones would be merged, so events fill the rest.
const REPORTS: u64 = 150_000;

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let (mut spec, dir) = (bench.node()?, bench.directory("agent")?);
    let (node, rest) = (spec.start()?, spec.rest()?);
    rest.open_site("s")?;
    let twin = |n| json!({"id": format!("t{n}"), "site": "s", "desired": {"text": "x".repeat(290)}}).to_string();
    bench.runtime.block_on(batch(spec.http, rest.token(), "/api/v1/imports", (0..TWINS).map(twin)))?;
    let agent = AgentSpec::register(&rest, ("s", "box"), &dir, spec.quic.to_string())?;
    let (api, process) = (agent.api(), agent.start(&[])?);
    report_all(&api, 0)?;
    for n in 0..TWINS {
        wait_for("a local twin", || ensure_served(&api, n))?;
    }
    api.serve("t0")?;
    node.stop()?;

    bench.doing("filling the outbox");
    (1..REPORTS / TWINS).try_for_each(|round| report_all(&api, round))?;
    let payload = json!("x".repeat(4000));
    loop {
        let response = api.send("POST /v1/twins/t0/events/fill", Some(&payload), None)?;
        if response.status == 429 {
            break;
        }
        ensure!(response.status < 300, "an event was refused: {response:?}");
    }
    let backlog = api.get("/v1/status")?["backlog"].take();
    drop(process);

    let (mut starts_ms, mut loads_ms) = (Vec::new(), Vec::new());
    for _ in 0..bench.plan.starts {
        let begun = Instant::now();
        let _process = agent.start_until(&[], "/v1/twins/t0")?;
        read_desired(&api)?;
        starts_ms.push(begun.elapsed().as_secs_f64() * 1e3);
        api.get("/v1/status")?;
        loads_ms.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    let name = format!("start until {TWINS} twins are served, with {backlog} messages in a full outbox");
    bench.figures.push(MeasuredFigure::new("G2", name, "ms", starts_ms).target(FigureTarget::AtMost(100.0)));
    bench.figures.push(MeasuredFigure::new("G2", "start until the outbox is loaded", "ms", loads_ms));
    Ok(())
}

/// Reads the event stream until it has sent every twin's `desired`.
fn read_desired(api: &Agent) -> anyhow::Result<()> {
    let events = Request::http_1_0("GET /v1/events").open(unix(&api.socket, Duration::from_secs(20))?)?;
    // The agent sends a comment once it has nothing else to send.
    let lines = events.lines().map_while(Result::ok).take_while(|line| line != ":");
    let sent = lines.filter(|line| line.starts_with("data: ")).take(TWINS as usize).count();
    ensure!(sent as u64 == TWINS, "the agent sent {sent} of {TWINS} twins");
    Ok(())
}

fn report_all(api: &Agent, round: u64) -> anyhow::Result<()> {
    let report = |n| json!({"twin": format!("t{n}"), "reported": {"text": format!("{round:0290}")}});
    api.call("POST /v1/reports", Some(&(0..TWINS).map(report).collect::<Value>())).map(drop)
}

fn ensure_served(api: &Agent, n: u64) -> anyhow::Result<()> {
    let twin = api.twin(&format!("t{n}"))?;
    ensure!(twin["desired"]["text"].is_string(), "no desired properties in {twin}");
    Ok(())
}
