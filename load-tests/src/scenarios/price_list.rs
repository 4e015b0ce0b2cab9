//! L1: the cost of a price list beside one with a tenth of the lines and twins, each on a new node.
//!
//! The node's CPU time is taken from the upload until the completed change is in the state file.
//! The node is restarted after the import, so that both
//! lists find their twins on disk. Otherwise only the small list's twins would still be in memory.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use twin_client::{ApiPath, Method, Request};

use crate::bench::BenchmarkContext;
use crate::measure::CpuTimeMeter;
use crate::ndjson::batch;
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};

/// Time for the checkpoint that writes the last rows, which are most of a small list's.
const LAST_CHECKPOINT: Duration = Duration::from_secs(2);
const TIMES_MAX: f64 = 12.0;

/// A kind of list. The ids of its twins alternate among the sites.
#[derive(Clone, Copy)]
struct ListKind {
    name: &'static str,
    has_ids: bool,
    sites: u64,
    /// With a halt rule, the list is applied site by site.
    may_halt: bool,
}

const BY_IDS: ListKind = ListKind { name: "ids", has_ids: true, sites: 20, may_halt: false };
const KINDS: [ListKind; 4] = [
    BY_IDS,
    ListKind { name: "site and tag", has_ids: false, ..BY_IDS },
    ListKind { name: "ids, in 500 sites", sites: 500, ..BY_IDS },
    ListKind { name: "ids, with a halt rule", may_halt: true, ..BY_IDS },
];

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let lines = 2 * bench.plan.registered;
    for kind in KINDS {
        let (key, mut small, mut large) = (kind.name, Vec::new(), Vec::new());
        for _ in 0..bench.plan.repeats.min(3) {
            small.push(cpu_s(bench, lines / 10, kind)?);
            large.push(cpu_s(bench, lines, kind)?);
        }
        bench.figures.extend([
            MeasuredFigure::new("L1", format!("CPU for ten times the lines, by {key}"), "x", ratios(&large, &small))
                .target(FigureTarget::AtMost(TIMES_MAX)),
            MeasuredFigure::new("L1", format!("CPU for {lines} lines, by {key}"), "s", large),
        ]);
    }
    // The smaller list above fits into the node's caches. Neither of these does.
    let lines = bench.plan.registered_large[1];
    let (small, large) = (cpu_s(bench, lines / 10, BY_IDS)?, cpu_s(bench, lines, BY_IDS)?);
    let name = format!("CPU for {lines} lines / for a tenth of them, by ids");
    bench.figures.extend([
        MeasuredFigure::once("L1", name, "x", large / small).target(FigureTarget::AtMost(TIMES_MAX)),
        MeasuredFigure::once("L1", format!("CPU for the largest list, {lines} lines"), "s", large),
    ]);
    Ok(())
}

fn cpu_s(bench: &mut BenchmarkContext, lines: u64, kind: ListKind) -> anyhow::Result<f64> {
    let ListKind { has_ids, sites, may_halt, .. } = kind;
    bench.doing(format!("a list of {lines} lines"));
    let mut spec = bench.node()?;
    let node = spec.start()?;
    let rest = spec.rest()?;
    (0..sites).try_for_each(|site| rest.open_site(&format!("s{site}")))?;
    let twin = |n| {
        json!({"id": format!("t{n}"), "site": format!("s{}", n % sites), "tags": {"sku": n / sites}, "desired": {"price": 1}}).to_string()
    };
    bench.runtime.block_on(batch(spec.http, rest.token(), "/api/v1/imports", (0..lines).map(twin)))?;
    node.stop()?;
    let node = spec.start()?;
    let mut list = String::from(if has_ids { "id;price\n" } else { "site;tags.sku;price\n" });
    for n in 0..lines {
        let key = if has_ids { format!("t{n}") } else { format!("s{};{}", n % sites, n / sites) };
        writeln!(list, "{key};{},49", n % 100)?;
    }
    let meter = CpuTimeMeter::begin(&[node.pid()])?;
    let mut plan = json!({"id": "list", "list": true, "settle": "PT0S"});
    if may_halt {
        plan["halt"] = json!({"rejectedPercent": 2});
    }
    rest.ask(Method::POST, "/api/v1/changes", Some(&plan), None)?;
    let upload = Request::new(Method::PUT, ApiPath::new("changes/list/list")).body("text/csv", list);
    rest.client().send(&upload.wait_longer(Duration::from_secs(600)))?;
    loop {
        // The list of all changes reuses counts, so that polling adds little.
        let change = rest.ask(Method::GET, "/api/v1/changes", None, None)?.1["changes"][0].take();
        ensure!(change["state"] != "listing" && change["state"] != "paused", "the list was held: {change}");
        if change["state"] == "completed" {
            ensure!(change["twins"] == lines, "the list has missed twins: {change}");
            break;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    std::thread::sleep(LAST_CHECKPOINT);
    let used = meter.end()?;
    bench.saw(&used);
    node.stop()?;
    Ok(used.pids_s[0].max(0.01))
}
