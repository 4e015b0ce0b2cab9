//! F1: measures how long a store rule takes to start a warm fridge's fan. The agent was killed, and then restarted
//! offline with its clock set to 1970.
//!
//! libfaketime sets the agent's wall clock. Without that library the clock stays correct, and the figure's name says
//! so.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use twin_wires::PartitionKind;

use crate::agent_process::{AgentSpec, wait_for};
use crate::audit::{BlackholePorts, ELSEWHERE, GatewayNodeLinks};
use crate::bench::BenchmarkContext;
use crate::cluster::ClusterNodes;
use crate::fridge;
use crate::output::{FigureTarget, MeasuredFigure};

const SITE: &str = "store";
/// The rule's `for` duration: how long its condition must hold before the rule starts.
const HOLDS_FOR: Duration = Duration::from_secs(2);
/// Tolerance for rounding, since the rule's clock counts whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let mut spec = bench.node()?;
    let dir = bench.directory("agent")?;
    // The agent remembers the address that its node advertises, so that address must not bypass the simulated link.
    spec.member.advertise = Some(ELSEWHERE);
    let members = ClusterNodes::found(spec, None)?;
    let rest = &members.rests()[0];
    let nodes = members.quic_addrs();
    let _elsewhere = BlackholePorts::keep(&nodes)?;
    rest.open_site(SITE)?;
    fridge::define_rule(rest, SITE, HOLDS_FOR)?;
    let line = GatewayNodeLinks::to(&nodes)?;
    let agent = AgentSpec::register(rest, (SITE, "box"), &dir, line.addresses())?;
    let api = agent.api();
    let online = agent.start(&[])?;
    let fridges: Vec<String> = (0..bench.plan.repeats).map(|n| format!("fridge-{n}")).collect();
    for id in &fridges {
        fridge::add(rest, SITE, &api, id)?;
        fridge::wait_until_ready(&api, id)?;
    }
    line.cut(PartitionKind::BothWays);
    drop(online);

    let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
    let is_in_1970 = Path::new(&library).exists();
    // The second of January is after the epoch in every time zone.
    let faked =
        [("LD_PRELOAD", library.as_str()), ("FAKETIME", "@1970-01-02 00:00:00"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
    let environment: &[(&str, &str)] = if is_in_1970 { &faked } else { &[] };
    let mut seconds = Vec::new();
    for id in &fridges {
        let offline = agent.start(environment)?;
        if is_in_1970 {
            unlink_shared_memory(offline.pid());
        }
        let begun = Instant::now();
        api.report(id, &serde_json::json!({"temperature": 9}))?;
        wait_for(&format!("the fan of {id} to start"), || fridge::ensure_fan(&api, id, true))?;
        let taken = begun.elapsed();
        ensure!(taken + ROUNDING >= HOLDS_FOR, "the fan started after {taken:?}, before the rule's {HOLDS_FOR:?}");
        let status = api.send("GET /v1/status", None, None)?;
        ensure!(status.json()["connected"] == false, "the line is not cut: {}", status.text());
        ensure!(status.head.contains(" Jan 1970 ") == is_in_1970, "the agent has the wrong date: {}", status.head);
        seconds.push(taken.as_secs_f64());
    }
    let clock = if is_in_1970 { "in 1970" } else { "with the right clock (libfaketime is not installed)" };
    let name = format!("first reading until the fan starts, `for` {HOLDS_FOR:?}, restarted offline {clock}");
    let target = FigureTarget::AtMost(HOLDS_FOR.as_secs_f64() + 1.0);
    bench.figures.push(MeasuredFigure::new("F1", name, "s", seconds).target(target));
    Ok(())
}

/// Removes the shared memory and the semaphore that libfaketime created for a process. The library cannot remove them
/// after SIGKILL.
fn unlink_shared_memory(pid: u32) {
    for name in ["faketime_shm", "sem.faketime_sem"] {
        // Ignore errors: not every version of libfaketime creates these files.
        let _ = std::fs::remove_file(format!("/dev/shm/{name}_{pid}"));
    }
}
