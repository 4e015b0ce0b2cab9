//! U3: measures the throughput and latency of behaviours, and the effect of hostile code on other twins.
//!
//! Reports keep the mailbox filled while a script, and then a WebAssembly module, process them. Next, single reports at
//! 200 a second measure the time from a report to the resulting change of `desired`. Last, W1's closed loop runs alone,
//! and then alongside twins whose code loops, recurses or allocates endlessly.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize as _;
use serde_json::{Value, json};
use twin_client::DefinitionKind;
use twin_gateway::Report;

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::fleet::ReportStyle;
use crate::measure::{LatencyHistogram, procfs};
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::{BATCH, DOCUMENT_BYTES};
use crate::stage::NodeWithFleet;
use crate::write_load::write_slice;

/// Maximum number of devices on each of the two gateways, and of twins that run hostile code. Small enough that two
/// rounds of reports fit in the mailbox without being merged.
const DEVICES_MAX: u32 = 1000;
const REPORT_INTERVAL: Duration = Duration::from_millis(5);
const PATIENCE: Duration = Duration::from_secs(60);
const TURNS: &str = "twinmesh_behaviour_turns_total";

const SCRIPT: &str = "function turn({ reported }) { return { state: { warm: reported.n > 8 } }; }";
const MODULE: &str = r#"(module (memory (export "memory") 1) (data (i32.const 0) "{\"state\":1}")
    (func (export "alloc") (param i32) (result i32) i32.const 64)
    (func (export "turn") (param i32 i32) (result i64) i64.const 11))"#;
const HOSTILE: [(&str, &str); 3] = [
    ("an endless loop", "function turn() { for (;;) {} }"),
    ("deep recursion", "function turn() { return turn() + 1; }"),
    ("endless allocation", "function turn() { for (const all = []; ; ) all.push('x'.repeat(1024) + all.length); }"),
];

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let devices = bench.plan.hot_per_gateway.min(DEVICES_MAX);
    let spec = bench.node()?;
    let stage = NodeWithFleet::on(bench, spec, 2, devices, &documents)?;
    let module = json!({ "module": STANDARD.encode(wat::parse_str(MODULE)?) });
    for (language, code, target) in [("JavaScript", json!({ "code": SCRIPT }), 1500.0), ("a module", module, 10_000.0)]
    {
        bench.doing(format!("turns of {language}"));
        let per_s = turns_per_s(bench, &stage, &code)?;
        let figure = MeasuredFigure::once("U3", format!("committed turns, {language}"), "/s", per_s);
        bench.figures.extend([figure.target(FigureTarget::AtLeast(target))]);
    }
    round_trips(bench, &stage)?;
    ensure!(stage.rest.metrics()?.sum("twinmesh_behaviour_failures_total") < 1.0, "a turn failed");
    stage.rest.client().delete_definition(DefinitionKind::Behaviour, "load")?;
    hostile_code(bench, &stage, devices)?;
    stage.end(bench)
}

fn turns_per_s(bench: &BenchmarkContext, stage: &NodeWithFleet, code: &Value) -> anyhow::Result<f64> {
    stage.rest.put("behaviours/load", code)?;
    let before = stage.rest.metrics()?.sum(TURNS);
    let begun = Instant::now();
    let mut reported = 0.0;

    let wait_for = |turns: f64| -> anyhow::Result<()> {
        let deadline = Instant::now() + PATIENCE;
        while stage.rest.metrics()?.sum(TURNS) - before < turns {
            ensure!(Instant::now() < deadline, "fewer than {turns} turns ran");
            std::thread::sleep(2 * REPORT_INTERVAL);
        }
        Ok(())
    };

    while reported < 1.0 || begun.elapsed() < bench.plan.write_slice {
        let earlier = reported;
        bench.runtime.block_on(async {
            for member in &stage.fleet.members {
                // Report in batches: single reports would each wait for the outbox's disk write, and leave the
                // behaviour runner idle.
                for devices in member.devices.chunks(BATCH as usize) {
                    reported += devices.len() as f64;
                    let patch = Arc::new(twin_core::value::Value::deserialize(json!({ "n": before + reported }))?);
                    let reports = devices.iter().map(|device| Report::new(device.clone(), Arc::clone(&patch)));
                    member.gateway.report_all(reports.collect()).await?;
                }
            }
            stage.fleet.drained().await
        })?;
        wait_for(earlier)?;
    }

    wait_for(reported)?;
    Ok(reported / begun.elapsed().as_secs_f64())
}

fn round_trips(bench: &mut BenchmarkContext, stage: &NodeWithFleet) -> anyhow::Result<()> {
    bench.doing("reports that come back as desired");
    stage.rest.put("behaviours/load", &json!({"code": "function turn() { return { desired: { echo: true } }; }"}))?;

    let member = &stage.fleet.members[0];
    let changes = member.gateway.desired();
    let count = member.devices.len();
    let listener = bench.runtime.spawn(in_time(async move {
        let mut arrived_at = HashMap::new();
        while arrived_at.len() < count
            && let Some(change) = changes.recv().await
        {
            if json!(change.desired)["echo"] == true {
                arrived_at.entry(change.twin).or_insert_with(Instant::now);
            }
        }
        arrived_at
    }));

    let mut reported_at = Vec::new();
    for device in member.devices.iter() {
        reported_at.push((device, Instant::now()));
        bench.runtime.block_on(member.gateway.report(device, &json!({"n": 0})))?;
        std::thread::sleep(REPORT_INTERVAL);
    }

    let arrived_at = bench.runtime.block_on(listener)??;
    let mut latencies = LatencyHistogram::default();
    for (device, at) in reported_at {
        latencies.note(*arrived_at.get(device).context("the gateway was shut down")? - at, 1);
    }
    let p99 = MeasuredFigure::once("U3", "report to desired, p99", "ms", latencies.ms(0.99));
    bench.figures.extend([p99.target(FigureTarget::AtMost(20.0))]);
    Ok(())
}

async fn in_time<T>(work: impl Future<Output = T>) -> anyhow::Result<T> {
    tokio::time::timeout(PATIENCE, work).await.context("desired did not arrive")
}

fn hostile_code(bench: &mut BenchmarkContext, stage: &NodeWithFleet, twins: u32) -> anyhow::Result<()> {
    for twin in 0..twins {
        stage.rest.put(&format!("twins/hostile-{twin}"), &json!({"tags": {"hostile": true}}))?;
    }
    let alone = write_slice(bench, stage, BATCH, ReportStyle::Documents, bench.plan.write_slice)?.ack_p99_ms();
    let before_mb = resident_mb(stage)?;
    for (what, code) in HOSTILE {
        bench.doing(format!("updates beside {what}"));
        stage.rest.put("behaviours/hostile", &json!({"where": "tags.hostile = true", "code": code}))?;
        for twin in 0..twins {
            stage.rest.client().send_message(&format!("hostile-{twin}"), "go", &Value::Null)?;
        }
        let beside = write_slice(bench, stage, BATCH, ReportStyle::Documents, bench.plan.write_slice)?.ack_p99_ms();
        let more_mb = resident_mb(stage)? - before_mb;
        bench.figures.extend([
            MeasuredFigure::once("U3", format!("ack p99 beside {what} / alone"), "x", beside / alone)
                .target(FigureTarget::AtMost(2.0)),
            MeasuredFigure::once("U3", format!("more memory after {what}"), "MB", more_mb)
                .target(FigureTarget::AtMost(50.0)),
        ]);
    }
    Ok(())
}

/// The resident memory of the node and its runners.
fn resident_mb(stage: &NodeWithFleet) -> anyhow::Result<f64> {
    let pid = stage.node()?.pid();
    let runners = procfs::children(pid)?.into_iter().filter_map(|child| procfs::resident_bytes(child).ok());
    Ok((procfs::resident_bytes(pid)? + runners.sum::<u64>()) as f64 / 1e6)
}
