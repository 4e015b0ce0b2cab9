//! V2: the time that two builds of `twind` take to check and start a daily price list, in each of its forms.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};
use twin_client::{ApiPath, Method, Request};

use crate::bench::BenchmarkContext;
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::rest::NodeRestClient;

const ROUNDS: usize = 7;
const SITES: usize = 50;
const SLOWDOWN_MAX: f64 = 1.1;
const NDJSON: &str = "application/x-ndjson";
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// A form of price list.
struct Form {
    name: &'static str,
    route: &'static str,
    media_type: &'static str,
    header: &'static str,
    line: fn(usize, f64) -> String,
}

const FORMS: [Form; 3] = [
    Form {
        name: "CSV by tag",
        route: "list",
        media_type: "text/csv",
        header: "tags.sku,price\n",
        line: |label, price| format!("sku-{label},{price:.2}\n"),
    },
    Form {
        name: "CSV by id",
        route: "list",
        media_type: "text/csv",
        header: "id,price\n",
        line: |label, price| format!("label-{label},{price:.2}\n"),
    },
    Form {
        name: "NDJSON",
        route: "twins",
        media_type: NDJSON,
        header: "",
        line: |label, price| format!("{{\"id\":\"label-{label}\",\"desired\":{{\"price\":{price:.2}}}}}\n"),
    },
];

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let Ok(twinds) = <[_; 2]>::try_from(bench.twinds.clone()) else {
        bench.notes.push("V2: skipped, as it needs --twinds BEFORE AFTER".to_owned());
        return Ok(());
    };
    let labels = if bench.plan.name == "tiny" { 100 } else { 100_000 };

    let mut nodes = Vec::new();
    for twind in twinds {
        let mut spec = bench.node()?;
        spec.twind = Some(twind);
        let process = spec.start()?;
        let rest = spec.rest()?.patient();
        create_labels(&rest, labels)?;
        nodes.push((process, rest));
    }

    for (index, form) in FORMS.iter().enumerate() {
        bench.doing(format!("price lists as {}", form.name));
        let mut seconds = [Vec::new(), Vec::new()];
        for day in (1..=ROUNDS).map(|round| index * ROUNDS + round) {
            let lines: String = (0..labels).map(|label| (form.line)(label, price(label, day))).collect();
            for ((_, rest), seconds) in nodes.iter().zip(&mut seconds) {
                seconds.push(start(rest, &format!("day-{day}"), form, format!("{}{lines}", form.header))?);
            }
        }

        let [before, after] = seconds;
        let what = format!("starting {labels} prices, {}", form.name);
        bench.figures.extend([
            MeasuredFigure::new("V2", format!("{what}, after / before"), "x", ratios(&after, &before))
                .target(FigureTarget::AtMost(SLOWDOWN_MAX)),
            MeasuredFigure::new("V2", format!("{what}, after"), "s", after),
        ]);
    }
    Ok(())
}

/// A label's price, which rises daily. Each day, one label in a hundred is marked down by 70 %.
fn price(label: usize, day: usize) -> f64 {
    let regular = 1.0 + (label % 5000 + day) as f64 / 100.0;
    if label % 100 == day { regular * 0.3 } else { regular }
}

fn create_labels(rest: &NodeRestClient, labels: usize) -> anyhow::Result<()> {
    (0..SITES).try_for_each(|site| rest.open_site(&format!("store-{site}")))?;
    let line = |label: usize| {
        let desired = json!({"price": price(label, 0), "name": format!("Product {label}"), "layout": 3});
        let site = format!("store-{}", label % SITES);
        let twin = json!({"id": format!("label-{label}"), "site": site, "tags": {"sku": format!("sku-{label}")}, "desired": desired});
        format!("{twin}\n")
    };

    for first in (0..labels).step_by(5000) {
        let lines: String = (first..labels.min(first + 5000)).map(line).collect();
        rest.client().send(&Request::new(Method::POST, ApiPath::new("imports")).body(NDJSON, lines))?;
    }
    Ok(())
}

/// Starts a change with this list, and waits until it has completed. Returns the seconds until the list was accepted.
fn start(rest: &NodeRestClient, id: &str, form: &Form, list: String) -> anyhow::Result<f64> {
    let begun = Instant::now();
    rest.insist(&Method::POST, "/api/v1/changes", |_| Some(json!({"id": id, "list": true, "settle": "PT0S"})))?;
    let upload = Request::new(Method::PUT, ApiPath::new("changes").segment(id)?.segment(form.route)?);
    let outcome: Value = rest.client().send(&upload.body(form.media_type, list))?.json()?;
    let seconds = begun.elapsed().as_secs_f64();
    ensure!(outcome["refused"] == 0, "the list has invalid lines: {outcome}");

    loop {
        let change = rest.insist(&Method::GET, &format!("/api/v1/changes/{id}"), |_| None)?;
        ensure!(change["state"] != "paused" && change["state"] != "listing", "the list is held: {change}");
        if change["state"] == "completed" {
            return Ok(seconds);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
