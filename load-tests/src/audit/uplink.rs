//! The subcommand `uplink`: measures how long a store's gateways wait when the gateway that holds their shared uplink
//! (the holder) is killed or hangs.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::{Value, json};
use twin_workloads::counters::{ACKNOWLEDGED, ARRIVES, NOT_LOST, NOT_REFUSED, ONCE};
use twin_workloads::ledger::Report;

use super::SITE;
use super::driver::{Audit, POLL_INTERVAL};
use super::gateway_process::GatewayProcessConfig;
use crate::bench::BenchmarkContext;
use crate::cli::UplinkArgs;
use crate::cluster::{ClusterNodes, NodeFault};
use crate::output::{FigureTarget, MeasuredFigure, check_writable, print_table, say};
use crate::plan::BenchmarkPlan;

/// Name of the command, and of its figures.
const COMMAND: &str = "uplink";
/// Target for the longest wait of the other gateways, in seconds.
const LAST_S_MAX: f64 = 2.5;
/// The configuration of each gateway: a few devices that report frequently.
const KIND: GatewayProcessConfig =
    GatewayProcessConfig { devices: 5, every: Duration::from_millis(50), on_lan: true, can_be_cut: false, tags_kb: 0 };
/// Time allowed after the holder's failure for earlier acks to reach the journals.
const NOTED_WITHIN: Duration = Duration::from_millis(20);
/// Pause between two failures, since gateways back off for longer after a short session.
const CALM: Duration = Duration::from_secs(11);

/// Runs the benchmark, prints its figures and writes them to a file if requested. Returns `false` if a target is missed
/// or a guarantee is violated.
pub(crate) fn run(args: &UplinkArgs) -> anyhow::Result<bool> {
    check_writable(args.json.as_deref())?;
    let mut bench = BenchmarkContext::new(BenchmarkPlan::quick(), false, args.dir.as_deref())?;
    say(&bench.machine);
    bench.enter(COMMAND);

    let nodes = ClusterNodes::alone(bench.node()?)?;
    let mut killed_s = Vec::new();
    let mut paused_s = Vec::new();
    let ((), report) = Audit::new(nodes, &bench.directory("gateways")?, 0)?.run(|audit| {
        audit.testbed.office.put(&format!("sites/{SITE}"), json!({"enrolment": "open", "uplink": {"mode": "one"}}));
        audit.add_gateways(args.gateways, KIND)?;
        audit.gateways.start()?;
        for time in 1..=args.times {
            await_holder(audit)?;
            if time > 1 {
                std::thread::sleep(CALM);
            }
            let (fault, waits_s) =
                if time % 2 == 1 { (NodeFault::Kill, &mut killed_s) } else { (NodeFault::Pause, &mut paused_s) };
            bench.doing(format!("{time} of {}: the holder of the uplink is {fault}", args.times));
            waits_s.push(fail_over(audit, fault)?.as_secs_f64());
        }
        await_holder(audit).map(drop)
    })?;

    let mut all = killed_s.clone();
    all.extend(&paused_s);
    let name = format!("from the holder's end until each of the {} others is acked again", args.gateways - 1);
    let target = FigureTarget::AtMost(LAST_S_MAX);
    bench.figures.push(MeasuredFigure::new(COMMAND, name, "s", all).varying().target(target));
    for (name, each) in [("the same after kill -9", killed_s), ("the same after SIGSTOP", paused_s)] {
        if !each.is_empty() {
            bench.figures.push(MeasuredFigure::new(COMMAND, name, "s", each).varying());
        }
    }
    bench.figures.push(wrong(&report));

    bench.show(|bench| print_table(&bench.figures));
    Ok(bench.conclude(args.json.as_deref())? && report.violations.sum() == 0)
}

/// Waits until all other gateways are connected through one gateway, and returns that gateway's index.
fn await_holder(audit: &mut Audit) -> anyhow::Result<usize> {
    let mut holder = None;
    audit.wait("one gateway carries all others", |audit, _| {
        std::thread::sleep(10 * POLL_INTERVAL);
        holder = carries_all(&audit.testbed.office.get(&format!("sites/{SITE}")), audit.gateways.count());
        Ok(holder.is_some())
    })?;
    holder.and_then(|name| name.rsplit('-').next()?.parse().ok()).context("a gateway's number")
}

/// Injects a fault into the holder, and returns the time until each other gateway has a new acknowledgement.
fn fail_over(audit: &mut Audit, fault: NodeFault) -> anyhow::Result<Duration> {
    let holder = await_holder(audit)?;
    let ended = Instant::now();
    audit.gateways.strike(holder, fault)?;
    std::thread::sleep(NOTED_WITHIN);
    let before = audit.acks()?;
    audit.wait("the other gateways have new acks", |_, acks| {
        Ok((0..acks.len()).all(|at| at == holder || acks[at] > before[at]))
    })?;
    let waited = ended.elapsed();
    audit.gateways.restore(holder, fault)?;
    Ok(waited)
}

/// Returns the figure that counts lost, duplicated and refused reports.
fn wrong(Report { totals, violations, .. }: &Report) -> MeasuredFigure {
    let missing = violations.get(NOT_LOST).max(violations.get(ARRIVES));
    let [doubled, refused] = [ONCE, NOT_REFUSED].map(|law| violations.get(law));
    let name = format!("lost, taken twice or refused, of {} reports", totals.get(ACKNOWLEDGED));
    let figure = MeasuredFigure::once(COMMAND, name, "", (missing + doubled + refused) as f64);
    figure
        .target(FigureTarget::AtMost(0.0))
        .note(format!("{missing} lost, {doubled} taken twice, {refused} refused for good"))
}

/// Returns the name of the gateway through which all others are connected, if there is one.
fn carries_all(site: &Value, count: usize) -> Option<String> {
    let holder = site["uplink"]["holder"].as_str()?;
    let via = format!("via {holder}");
    let gateways = site["gateways"].as_array()?;
    let carried = gateways.iter().filter(|gateway| gateway["link"] == via.as_str()).count();
    (site["uplink"]["connections"] == 1 && carried == count - 1).then(|| holder.to_owned())
}
