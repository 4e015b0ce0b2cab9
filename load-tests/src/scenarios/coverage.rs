//! U5: the CPU cost of the coverage audit on an idle node, and the duration of a preview compared with Q1's query.
//!
//! Each twin has U1's four rules, and its gateway is offline, so the audit finds the maximum number of lapses. The idle
//! measurement lasts one audit period, which is 50 times the duration of an audit.

use std::time::{Duration, Instant};

use http::Method;
use serde_json::{Value, json};

use super::rules::put_rules;
use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::measure::CpuTimeMeter;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::DOCUMENT_BYTES;
use crate::seeded::seed;
use crate::stage::{NodeWithFleet, SITE};

const IDLE_PERCENT_MAX: f64 = 3.0;
const PREVIEW_S_MAX: f64 = 15.0;
const PERIOD_TIMES: f64 = 50.0;

pub(super) const QUESTION: &str = "SELECT properties.reported.page AS page, COUNT() AS labels, AVG(properties.reported.temperature) AS temperature \
                        FROM devices WHERE properties.reported.battery < 2.75 GROUP BY properties.reported.page";

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let twins = bench.plan.registered_large[1];
    bench.doing(format!("registering {twins} twins"));
    let mut spec = bench.node()?;
    seed(&mut spec, SITE, (twins, true), &documents)?;
    let stage = NodeWithFleet::on(bench, spec, 1, 1, &documents)?;
    let rest = stage.rest.patient();
    let seconds = |path: &str, body: &Value| {
        let begun = Instant::now();
        let (status, response) = rest.ask(Method::POST, &format!("/api/v1/{path}"), Some(body), None)?;
        anyhow::ensure!(status == 200 && !response.to_string().contains("not checked"), "{status}: {response}");
        Ok(begun.elapsed().as_secs_f64())
    };
    // A preview without an edit judges each twin twice, so it is an upper bound for an audit.
    let audit = || seconds("config:test", &json!({"effects": {}}));
    let await_sweep = || {
        while rest.ask(Method::GET, "/api/v1/rules/warm", None, None)?.1["cells"]["first"]["sitesToSweep"] != 0 {
            std::thread::sleep(Duration::from_millis(200));
        }
        anyhow::Ok(())
    };
    let without = idle_percent(bench, &stage, 2 * bench.plan.write_slice)?;

    bench.doing("applying four rules to all twins");
    put_rules(&stage)?;
    await_sweep()?;
    let rule = json!({"when": "properties.reported.temperature > tags.limit", "alarm": {}});
    let draft = json!({"definitions": [{"kind": "rules", "name": "warm", "definition": rule}], "effects": {}});
    let [mut previews, mut audits, mut queries] = [const { Vec::new() }; 3];
    for repeat in 0..bench.plan.repeats {
        bench.doing(format!("previews, repeat {}", repeat + 1));
        previews.push(seconds("config:test", &draft)?);
        audits.push(audit()?);
        queries.push(seconds("query", &json!({ "query": QUESTION }))?);
    }
    let period = Duration::from_secs_f64(PERIOD_TIMES * audits[0]);
    // Editing a definition starts a new audit. The previous audit ran concurrently with the previews, which may have
    // slowed it and so delayed the next periodic audit beyond the measurement window.
    rest.put("templates/unused", &json!({"id": "unused-*", "tags": {"kind": "unused"}}))?;
    let with = idle_percent(bench, &stage, period.max(bench.plan.write_slice))?;

    bench.doing("audits beside the watches of other twins");
    for (kind, max) in [("fridge", 8), ("freezer", -18)] {
        let temperature = json!({"unit": "°C", "min": max - 8, "max": max, "watch": {"critical": 4}});
        let template = json!({"id": format!("{{site}}-{kind}-*"), "properties": {"temperature": temperature}});
        rest.put(&format!("templates/{kind}"), &template)?;
    }
    await_sweep()?;

    let beside = (0..bench.plan.repeats).map(|_| audit()).collect::<anyhow::Result<_>>()?;
    let figure = MeasuredFigure::new("U5", "preview without an edit, beside two watches of other twins", "s", beside);
    bench.figures.push(figure.share_of("one without them", &audits));

    bench.figures.extend([
        MeasuredFigure::new("U5", format!("preview of an edit that blinds {twins} twins"), "s", previews)
            .share_of("a query", &queries)
            .target(FigureTarget::AtMost(PREVIEW_S_MAX)),
        MeasuredFigure::new("U5", "preview without an edit", "s", audits),
        MeasuredFigure::once("U5", "idle CPU without rules", "% of a core", without),
        MeasuredFigure::once("U5", "idle CPU that audits add", "% of a core", with - without)
            .target(FigureTarget::AtMost(IDLE_PERCENT_MAX)),
    ]);
    stage.end(bench)
}

fn idle_percent(bench: &mut BenchmarkContext, stage: &NodeWithFleet, lasting: Duration) -> anyhow::Result<f64> {
    bench.doing(format!("an idle node for {} s", lasting.as_secs()));
    let meter = CpuTimeMeter::begin(&[stage.node()?.pid()])?;
    std::thread::sleep(lasting);
    let used = meter.end()?;
    bench.saw(&used);
    Ok(100.0 * used.pids_s[0] / used.lasted_s)
}
