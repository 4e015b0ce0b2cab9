//! U2: many reminders on three nodes.
//!
//! Each twin has sixteen reminders. One percent of all reminders are due within the same second, and the leader is
//! killed just before that second. The other reminders are due in a week. A webhook records each firing with its time.
//! Idle memory is measured on the leader after a restart, without and with the reminders.

use std::collections::HashMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, anyhow, ensure};
use serde_json::{Value, json};
use twin_core::time_text::parse_time;
use twin_wires::receiver::Receiver;

use crate::bench::BenchmarkContext;
use crate::cluster::{ClusterNodes, NodeFault};
use crate::measure::procfs::anonymous_bytes;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::rest::NodeRestClient;

const PER_TWIN: u64 = 16;
const SITES: u64 = 25;
/// Number of concurrent requests that create the reminders.
const CLIENTS: u64 = 48;
const LATE_S_MAX: f64 = 10.0;
const MORE_MB_MAX: f64 = 20.0;

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let reminders = bench.plan.registered_large.get(1).copied().unwrap_or(bench.plan.registered);
    let twins = reminders / PER_TWIN;
    let due = reminders / 100;
    let receiver = Receiver::start()?;
    let mut founder = bench.node()?;
    founder.sink_host = Some(receiver.addr);
    let mut nodes = ClusterNodes::start(founder, None)?;
    bench.doing(format!("creating {twins} twins"));
    put_all(&nodes, SITES, |number| (format!("sites/s{number}"), json!({})))?;
    put_all(&nodes, twins, |number| (format!("twins/t{number}"), json!({"site": format!("s{}", number % SITES)})))?;
    let hook = json!({"format": "webhook", "url": format!("http://{}/", receiver.addr), "send": ["reminder"]});
    nodes.rests()[0].put("sinks/hook", &hook)?;
    let before_mb = idle_mb(bench, &mut nodes)?;

    bench.doing(format!("putting {reminders} reminders"));
    let begun_s = unix_s();
    let path = |number: u64| format!("twins/t{}/reminders/r{}", number / PER_TWIN, number % PER_TWIN);
    put_all(&nodes, twins * PER_TWIN, |number| (path(number), json!({"in": "P7D"})))?;
    let put_s = unix_s() - begun_s;
    let after_mb = idle_mb(bench, &mut nodes)?;

    bench.doing(format!("{due} fall due, and the leader is killed"));
    let due_s = unix_s() + 3.0 + put_s / 20.0;
    put_all(&nodes, due, |number| {
        (path(number * 97), json!({"in": format!("PT{}S", (due_s - unix_s()).ceil().max(1.0))}))
    })?;
    let active = nodes.active()?;
    std::thread::sleep(Duration::try_from_secs_f64(due_s - 0.1 - unix_s()).unwrap_or_default());
    nodes.strike(active, NodeFault::Kill)?;
    // Keyed by message id, which is the same for a redelivery but would differ for a second firing.
    let mut firings = HashMap::new();
    let mut collect = || -> anyhow::Result<usize> {
        for request in receiver.take() {
            let message: Value = serde_json::from_str(&request.body)?;
            let at = message["timestamp"].as_str().and_then(parse_time).context("a message without a time")?;
            firings.insert(message["id"].to_string(), at.get() as f64 / 1000.0 - due_s);
        }
        Ok(firings.len())
    };
    while (collect()? as u64) < due && unix_s() < due_s + 10.0 * LATE_S_MAX {
        std::thread::sleep(Duration::from_millis(50));
    }
    let delivered_s = unix_s() - due_s;
    nodes.restore(active, NodeFault::Kill)?;
    nodes.wait_until_whole()?;
    nodes.rests()[0].until_delivered("hook")?;
    ensure!(collect()? as u64 == due, "{} firings of {due} reminders", firings.len());
    ensure!(firings.values().all(|late_s| *late_s >= 0.0), "a reminder fired early");

    bench.figures.extend([
        MeasuredFigure::once(
            "U2",
            "from the due time to the last firing",
            "s",
            firings.into_values().fold(0.0, f64::max),
        )
        .target(FigureTarget::AtMost(LATE_S_MAX))
        .note(format!("{due} of {reminders}, each once and none early")),
        MeasuredFigure::once("U2", "and to the last delivery", "s", delivered_s),
        MeasuredFigure::once("U2", "idle memory of the leader, with less without", "MB", after_mb - before_mb)
            .target(FigureTarget::AtMost(MORE_MB_MAX)),
        MeasuredFigure::once("U2", "reminders put", "/s", reminders as f64 / put_s),
    ]);
    Ok(())
}

fn unix_s() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// Puts `count` resources on the leader, from many threads.
fn put_all(nodes: &ClusterNodes, count: u64, request: impl Fn(u64) -> (String, Value) + Sync) -> anyhow::Result<()> {
    let leader = &nodes.rests()[nodes.active()?];
    let put = |rest: NodeRestClient, first: u64| {
        (first..count).step_by(CLIENTS as usize).map(&request).try_for_each(|(path, body)| rest.put(&path, &body))
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..CLIENTS).map(|first| scope.spawn(move || put(leader.anew(), first))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("a client panicked"))?)
    })
}

/// Restarts all nodes twice, so that the second start replays no log, and returns the leader's anonymous memory.
fn idle_mb(bench: &BenchmarkContext, nodes: &mut ClusterNodes) -> anyhow::Result<f64> {
    for _ in 0..2 {
        std::thread::sleep(5 * bench.plan.settle);
        nodes.kill_all()?;
        nodes.start_all()?;
    }
    std::thread::sleep(5 * bench.plan.settle);
    Ok(anonymous_bytes(nodes.pids(nodes.active()?)[0])? as f64 / 1e6)
}
