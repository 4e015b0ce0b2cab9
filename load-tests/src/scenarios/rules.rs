//! U1: the cost of rules and sinks.
//!
//! W1's closed loop alternates between a node without definitions and a node with four rules that are evaluated on each
//! report but never trigger. On the second node, single reports then trigger a rule whose alarm goes to a webhook on
//! loopback, and an open loop feeds a sink in InfluxDB's protocol.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::{Value, json};
use twin_wires::receiver::Receiver;

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::fleet::ReportStyle;
use crate::measure::{LatencyHistogram, open_loop};
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::{BATCH, DOCUMENT_BYTES, GATEWAYS};
use crate::stage::NodeWithFleet;
use crate::write_load::{WriteLoadMeasurement, write_slice};

const CPU_TIMES_MAX: f64 = 1.3;
const WEBHOOK_P99_MS_MAX: f64 = 50.0;
const LINES_PER_S_MIN: f64 = 50_000.0;
/// Offered load in readings per second. The run caps it at half of the node's throughput without a sink.
const READINGS_PER_S: f64 = 55_000.0;
const ALARMS_MAX: usize = 1000;
const ALARM_INTERVAL: Duration = Duration::from_millis(10);

const RULES: [(&str, &str); 4] =
    [("warm", "temperature > 100"), ("damp", "humidity > 100"), ("flat", "battery < 1"), ("weak", "signal < -200")];

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let receiver = Receiver::start()?;
    let mut stage = || {
        let mut spec = bench.node()?;
        spec.sink_host = Some(receiver.addr);
        NodeWithFleet::on(bench, spec, GATEWAYS, bench.plan.hot_per_gateway, &documents)
    };
    let plain = stage()?;
    let ruled = stage()?;
    put_rules(&ruled)?;

    let mut without = Vec::new();
    let mut with = Vec::new();
    for repeat in 0..bench.plan.repeats {
        bench.doing(format!("updates without rules and with four, repeat {}", repeat + 1));
        without.push(write_slice(bench, &plain, BATCH, ReportStyle::Documents, bench.plan.write_slice)?);
        with.push(write_slice(bench, &ruled, BATCH, ReportStyle::Documents, bench.plan.write_slice)?);
    }
    plain.end(bench)?;

    let cpu = |slices: &[WriteLoadMeasurement]| slices.iter().map(WriteLoadMeasurement::node_us).collect::<Vec<_>>();
    bench.figures.extend([
        MeasuredFigure::new("U1", "CPU of the node, four rules / none", "x", ratios(&cpu(&with), &cpu(&without)))
            .target(FigureTarget::AtMost(CPU_TIMES_MAX)),
        MeasuredFigure::new("U1", "CPU of the node, four rules", "us/update", cpu(&with)),
    ]);

    alarms(bench, &ruled, &receiver)?;
    readings(bench, &ruled, &receiver, READINGS_PER_S.min(with[0].updates_per_s() / 2.0))?;
    ruled.end(bench)
}

/// Adds four rules that are evaluated on each report, but whose conditions never hold.
pub(super) fn put_rules(stage: &NodeWithFleet) -> anyhow::Result<()> {
    for (name, condition) in RULES {
        let rule = json!({"when": format!("properties.reported.{condition}"), "alarm": {}});
        stage.rest.put(&format!("rules/{name}"), &rule)?;
    }
    Ok(())
}

fn alarms(bench: &mut BenchmarkContext, stage: &NodeWithFleet, receiver: &Receiver) -> anyhow::Result<()> {
    bench.doing("alarms to a webhook");
    stage.rest.put("sinks/hook", &json!({"format": "webhook", "url": format!("http://{}/", receiver.addr)}))?;

    let member = &stage.fleet.members[0];
    let mut reported_at = HashMap::new();
    for device in member.devices.iter().take(ALARMS_MAX) {
        reported_at.insert(device.to_string(), Instant::now());
        bench.runtime.block_on(member.gateway.report(device, &json!({"temperature": 101})))?;
        std::thread::sleep(ALARM_INTERVAL);
    }
    bench.runtime.block_on(stage.fleet.drained())?;
    stage.rest.until_delivered("hook")?;

    let mut latencies = LatencyHistogram::default();
    for request in receiver.take() {
        let message: Value = serde_json::from_str(&request.body)?;
        let at = message["deviceId"].as_str().and_then(|device| reported_at.remove(device));
        latencies.note(request.at - at.with_context(|| format!("an unexpected message: {message}"))?, 1);
    }
    anyhow::ensure!(reported_at.is_empty(), "{} alarms did not arrive", reported_at.len());
    stage.rest.insist(&http::Method::DELETE, "/api/v1/sinks/hook", |_| None)?;

    bench.figures.extend([
        MeasuredFigure::once("U1", "report to webhook, p50", "ms", latencies.ms(0.5)),
        MeasuredFigure::once("U1", "report to webhook, p99", "ms", latencies.ms(0.99))
            .target(FigureTarget::AtMost(WEBHOOK_P99_MS_MAX)),
    ]);
    Ok(())
}

fn readings(
    bench: &mut BenchmarkContext,
    stage: &NodeWithFleet,
    receiver: &Receiver,
    per_s: f64,
) -> anyhow::Result<()> {
    bench.doing("readings in InfluxDB's protocol");
    let url = format!("http://{}/write?db=load", receiver.addr);
    stage
        .rest
        .put("sinks/tsdb", &json!({"format": "influx", "url": url, "readings": ["properties.reported.temperature"]}))?;

    let mut arrivals = bench.arrivals(per_s, stage.fleet.members.len());
    arrivals.lasting = bench.plan.write_slice;
    let begun = Instant::now();
    bench.runtime.block_on(open_loop(
        arrivals,
        || {},
        |lane, group, done| stage.fleet.report_due(lane, group, done),
    ))?;
    stage.rest.until_delivered("tsdb")?;

    let requests = receiver.take();
    let lines =
        requests.iter().flat_map(|request| request.body.lines()).filter(|line| line.starts_with("readings,")).count();
    let seconds = (requests.last().context("no reading arrived")?.at - begun).as_secs_f64();
    let dropped = stage.rest.metrics()?.sum("twinmesh_sink_items_dropped_total");

    bench.figures.extend([
        MeasuredFigure::once("U1", "readings delivered", "/s", lines as f64 / seconds)
            .target(FigureTarget::AtLeast(LINES_PER_S_MIN))
            .note(format!("of {per_s:.0} offered")),
        MeasuredFigure::once("U1", "readings dropped", "", dropped).target(FigureTarget::AtMost(0.0)),
    ]);
    Ok(())
}
