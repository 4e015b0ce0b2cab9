//! P1: the cost of a session, the time of a report, and the e-mails when all stores go offline.
//!
//! The last two use a node in this process, whose clock is advanced to get 90 days of readings, and past the five minutes before a store
//! counts as offline. The measured times are real.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use futures_util::future::{join_all, try_join_all};
use serde_json::{Value, json};
use twin_client::{ApiPath, Method, Request};
use twin_core::clock::{Clock, SystemClock};
use twin_core::ids::TwinId;
use twin_core::numbers::WallTime;
use twin_gateway::{Credentials, Gateway, Options};
use twin_node::{Node, NodeOptions};
use twin_wires::mailbox::{Mail, Mailbox};

use super::read_rate::watched;
use crate::agent_process::wait_for;
use crate::bench::BenchmarkContext;
use crate::http::{HttpClient, get_request};
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::rest::NodeRestClient;

const FRIDGES: u32 = 30;
const STEP: Duration = Duration::from_secs(300);
const STEPS_PER_DAY: u32 = 288;
const CONNECTIONS: usize = 32;
/// A shared host's speed varies by more than the difference that is measured.
const PAIRS_PER_REPEAT: u32 = 4;
const AREA: &str = "area@chain.example";

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let is_tiny = bench.plan.name == "tiny";
    sessions(bench, if is_tiny { 3 } else { 500 })?;
    report(bench, if is_tiny { 1 } else { 90 })?;
    outage(bench, if is_tiny { 3 } else { 500 })
}

fn set_up_mail(rest: &NodeRestClient, mailbox: &Mailbox) -> anyhow::Result<()> {
    rest.put(
        "sinks/mail",
        &json!({"format": "email", "url": format!("smtp://{}", mailbox.addr), "from": "twinmesh@chain.example"}),
    )?;
    rest.put("sign-in", &json!({"consoleUrl": "https://chain.example"}))?;
    rest.put("roles/store", &json!({"scope": "steer", "members": ["{site}@chain.example"]}))?;
    rest.put("roles/area", &json!({"scope": "steer", "sites": "site.tags.region = 'north'", "members": [AREA]}))
}

/// Reads a twin with an admin token, and with the session of a person who has a group of sites, in turn.
fn sessions(bench: &mut BenchmarkContext, stores: u32) -> anyhow::Result<()> {
    let mailbox = Mailbox::start()?;
    let mut spec = bench.node()?;
    spec.sink_host = Some(mailbox.addr);
    let node = spec.start()?;
    let rest = spec.rest()?;
    for store in 0..stores {
        rest.put(&format!("sites/s{store}"), &json!({"tags": {"region": if store < 12 { "north" } else { "south" }}}))?;
    }
    rest.put("twins/label", &json!({"site": "s0", "desired": {"price": 1.99}}))?;
    set_up_mail(&rest, &mailbox)?;
    rest.client().request_sign_in_link(AREA)?;
    let mut code = None;
    wait_for("the sign-in link", || {
        code = mailbox
            .received()
            .iter()
            .filter_map(Mail::link)
            .find_map(|link| Some(link.split_once("#link=")?.1.to_owned()));
        code.as_ref().map(drop).context("no e-mail has come")
    })?;
    let session = rest.client().exchange_sign_in_code(&code.unwrap_or_default())?;
    let mut us = [Vec::new(), Vec::new()];
    for _ in 0..PAIRS_PER_REPEAT * bench.plan.repeats {
        for (token, us) in [rest.token(), &session].into_iter().zip(&mut us) {
            bench.doing("reads with a token and with a session");
            let connect =
                |_| HttpClient::connect(spec.http, vec![get_request(spec.http, "/api/v1/twins/label", token)]);
            let clients = bench.runtime.block_on(try_join_all((0..CONNECTIONS).map(connect)))?;
            let (reads, used) = watched(bench, node.pid(), clients)?;
            us.push(used.pids_s.iter().sum::<f64>() * 1e6 / reads.operations.max(1) as f64);
        }
    }
    let [token, session] = us;
    bench.figures.extend([
        MeasuredFigure::new("P1", "CPU of a REST read, session / token", "x", ratios(&session, &token))
            .target(FigureTarget::AtMost(1.2)),
        MeasuredFigure::new("P1", "CPU of a REST read with a token", "us", token),
    ]);
    node.kill()
}

/// The system's clock, which begins in the past and can be advanced.
struct PastClock {
    system: SystemClock,
    behind_ms: u64,
    ahead_ms: AtomicU64,
}

impl Clock for PastClock {
    fn wall(&self) -> WallTime {
        self.system.wall().minus_ms(self.behind_ms).plus(Duration::from_millis(self.ahead_ms.load(Ordering::SeqCst)))
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic() + Duration::from_millis(self.ahead_ms.load(Ordering::SeqCst))
    }
}

struct PastNode {
    node: Node,
    rest: NodeRestClient,
    clock: Arc<PastClock>,
    dir: std::path::PathBuf,
}

impl PastNode {
    fn start(bench: &mut BenchmarkContext, behind: Duration, mailbox: Option<&Mailbox>) -> anyhow::Result<Self> {
        let dir = bench.directory("people")?;
        let clock = Arc::new(PastClock {
            system: SystemClock::new(),
            behind_ms: behind.as_millis() as u64,
            ahead_ms: AtomicU64::new(0),
        });
        let sink_hosts = mailbox
            .iter()
            .map(|mailbox| mailbox.addr.to_string().parse())
            .collect::<Result<_, _>>()
            .map_err(anyhow::Error::msg)?;
        let node = bench.runtime.block_on(Node::start(NodeOptions {
            clock: clock.clone(),
            sink_hosts,
            ..NodeOptions::local(dir.join("data"))
        }))?;
        bench.runtime.block_on(node.ready());
        let rest =
            NodeRestClient::new(node.http_addr(), std::fs::read_to_string(dir.join("data/admin.token"))?.trim())?;
        Ok(Self { node, rest, clock, dir })
    }

    fn advance(&self, by: Duration) {
        self.clock.ahead_ms.fetch_add(by.as_millis() as u64, Ordering::SeqCst);
    }

    /// Creates a site with a gateway, unless it exists, and opens that gateway.
    fn gateway(&self, bench: &BenchmarkContext, site: &str) -> anyhow::Result<Gateway> {
        let file = self.dir.join(format!("{site}.json"));
        if !file.exists() {
            self.rest.put(
                &format!("sites/{site}"),
                &json!({"enrolment": "open", "timeZone": "Europe/Berlin", "tags": {"region": "north"}}),
            )?;
            self.rest.add_gateway(site, "gateway", &file)?;
        }
        let credentials = Credentials::from_json(&std::fs::read_to_string(file)?)?;
        let _runtime = bench.runtime.enter();
        Ok(Gateway::open(Options::new(self.node.quic_addr().to_string(), credentials, self.dir.join(site)))?)
    }

    fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(self.rest.client().send(&Request::new(Method::GET, ApiPath::new(path)))?.json()?)
    }

    /// Takes the gateways offline, and advances the clock until their sites have the alarm.
    fn cut_off(&self, bench: &BenchmarkContext, gateways: Vec<Gateway>) -> anyhow::Result<()> {
        let sites = gateways.len();
        bench.runtime.block_on(join_all(gateways.into_iter().map(|gateway| async move { gateway.shutdown().await })));
        wait_for("the end of the sessions", || {
            ensure!(!self.get("sites")?.to_string().contains(r#""connected":true"#), "a gateway is connected");
            Ok(())
        })?;
        self.advance(STEP);
        wait_for("the stores' alarms", || {
            let open = self.get("alarms?limit=1000")?["items"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|alarm| alarm["deviceId"].is_null())
                .count();
            ensure!(open >= sites, "{open} are open");
            Ok(())
        })
    }
}

/// Each fridge reports every five minutes, and is warm about once in ten days. In the middle, the store is offline for six hours.
fn report(bench: &mut BenchmarkContext, days: u32) -> anyhow::Result<()> {
    let steps = days * STEPS_PER_DAY;
    let past = PastNode::start(bench, STEP * (steps + 80), None)?;
    past.rest.put(
        "series/temperature",
        &json!({"path": "properties.reported.temperature", "keep": "P365D", "decimals": 1}),
    )?;
    past.rest.put(
        "rules/warm",
        &json!({"when": "properties.reported.temperature > 8", "alarm": {"severity": "critical"}}),
    )?;
    let fridges =
        (1..=FRIDGES).map(|number| TwinId::new(&format!("fridge-{number:02}"))).collect::<Result<Vec<_>, _>>()?;
    let mut gateway = past.gateway(bench, "store")?;
    for step in 0..steps {
        bench.counting(step.into(), steps.into(), "steps of readings");
        if step == steps / 2 {
            past.cut_off(bench, vec![gateway])?;
            past.advance(72 * STEP);
            gateway = past.gateway(bench, "store")?;
        }
        let report = async |(fridge, number): (&TwinId, u32)| {
            let warmth = if (step + 97 * number) % 2900 < 6 { 7.0 } else { 0.0 };
            let reading = json!({"temperature": 3.5 + warmth + f64::from(step * number).sin() * (1.0 + f64::from(step / 300 + number).cos() / 2.0)});
            anyhow::Ok(gateway.report(fridge, &reading).await?.acked().await?)
        };
        bench.runtime.block_on(try_join_all(fridges.iter().zip(1..).map(report)))?;
        past.advance(STEP);
    }
    let mut ms = Vec::new();
    for _ in 0..bench.plan.repeats {
        let begun = Instant::now();
        let report = past.get("sites/store/reports/temperature")?;
        ms.push(begun.elapsed().as_secs_f64() * 1000.0);
        let has_outage =
            |device: &&Value| device["gaps"].as_array().into_iter().flatten().any(|gap| gap["cause"] == "outage");
        ensure!(
            report["devices"].as_array().into_iter().flatten().filter(has_outage).count() == fridges.len(),
            "a fridge lacks the outage: {report}"
        );
    }
    bench.figures.push(
        MeasuredFigure::new("P1", format!("report of {FRIDGES} fridges and {days} days"), "ms", ms)
            .target(FigureTarget::AtMost(1000.0)),
    );
    bench.runtime.block_on(gateway.shutdown());
    bench.runtime.block_on(past.node.shutdown());
    Ok(())
}

/// Each store's manager, and one area manager for all, are told at once.
fn outage(bench: &mut BenchmarkContext, stores: usize) -> anyhow::Result<()> {
    let mailbox = Mailbox::start()?;
    let past = PastNode::start(bench, Duration::ZERO, Some(&mailbox))?;
    set_up_mail(&past.rest, &mailbox)?;
    past.rest.put(
        "policies/all",
        &json!({"steps": [{"to": {"role": "store"}}, {"to": {"role": "area"}}], "fallback": {"role": "area"}}),
    )?;
    bench.doing(format!("{stores} stores go offline"));
    let gateways = (0..stores).map(|store| past.gateway(bench, &format!("s{store}"))).collect::<Result<Vec<_>, _>>()?;
    wait_for("the gateways", || {
        ensure!(gateways.iter().all(|gateway| gateway.status().connected), "not all are connected");
        Ok(())
    })?;
    past.cut_off(bench, gateways)?;
    let begun = Instant::now();
    let alarms_in = |mail: &Mail| {
        mail.text.strip_prefix("Alarms in ").and_then(|text| text.split(' ').next()?.parse().ok()).unwrap_or(1)
    };
    while mailbox.received().iter().map(alarms_in).sum::<usize>() < 2 * stores {
        ensure!(begun.elapsed() < STEP, "only {} e-mails have come", mailbox.received().len());
        std::thread::sleep(Duration::from_millis(100));
    }
    let to_area = mailbox.received().iter().filter(|mail| mail.to == AREA).count();
    bench.figures.extend([
        MeasuredFigure::once(
            "P1",
            format!("alarms of {stores} offline stores until the last e-mail"),
            "s",
            begun.elapsed().as_secs_f64(),
        )
        .target(FigureTarget::AtMost(120.0)),
        MeasuredFigure::once("P1", "e-mails to the person who has all those stores", "", to_area as f64)
            .target(FigureTarget::AtMost(3.0)),
    ]);
    bench.runtime.block_on(past.node.shutdown());
    Ok(())
}
