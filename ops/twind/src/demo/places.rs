//! `twind demo --places`: two nodes in Berlin, two in Tokyo, and a store in Tokyo that is automatically moved to its
//! nearest cell.
//!
//! The nodes are real processes. Only the distance is simulated: relays delay each packet between the two cities.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use twin_api::sites::PlaceExplanation;
use twin_client::{ApiPath, Client, Method, Request};
use twin_core::clock::{Clock as _, SystemClock};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options};
use twin_sim::store::prepare;

use super::cluster::{client, invitation};
use super::directory::DemoDataDir;
use super::distance::{Distance, FAR_HOST, ROUND_TRIP};
use super::process::{ChildProcess, NodeAddresses, NodeStart};
use super::retry::insist;
use super::stop::DemoStopSignals;
use crate::cli::TracesArgs;

/// The nodes and their zones. The store is in the second zone.
const NODES: [(&str, &str); 4] = [("n1", "berlin"), ("n2", "berlin"), ("n3", "tokyo"), ("n4", "tokyo")];
const SITE: &str = "shibuya";
/// Number of reports over which the median ack latency is measured.
const REPORTS: usize = 25;
/// Timeout of each step.
const PATIENCE: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The running nodes.
struct MultiZoneCluster {
    processes: Vec<ChildProcess>,
    rest: Client,
    /// The comma-separated addresses that gateways connect to.
    quic: String,
    _wires: Distance,
}

fn say(line: &str) {
    // Standard output may be closed.
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Runs the demo to its end, or until it is stopped.
pub(super) async fn run(traces: &TracesArgs, stop: &mut DemoStopSignals) -> anyhow::Result<()> {
    let workplace = DemoDataDir::new(None)?;
    say(&format!(
        "Starting n1 and n2 in Berlin, n3 and n4 in Tokyo, with a round-trip time of {} ms between the cities.",
        ROUND_TRIP.as_millis()
    ));
    let folder = workplace.path().to_owned();
    let traces = traces.clone();
    let places = spawn_blocking(move || start(&folder, &traces)).await??;
    let outcome = tokio::select! {
        outcome = show(&places, &workplace) => outcome,
        () = stop.wanted() => Ok(()),
    };
    // The nodes' data is discarded, so they need no graceful stop.
    places.processes.into_iter().for_each(ChildProcess::kill);
    outcome
}

fn start(folder: &Path, traces: &TracesArgs) -> anyhow::Result<MultiZoneCluster> {
    ensure!(Distance::is_available(), "this demo needs the loopback address {FAR_HOST}");
    let wires = Distance::new()?;
    wires.begin_delay();
    let mut processes = Vec::new();
    let mut urls = Vec::new();
    let mut fronts = Vec::new();
    for (name, zone) in NODES {
        let invite = || invitation(&client(&urls, &folder.join("n1"))?, folder, name);
        let join = if urls.is_empty() { None } else { Some(insist(PATIENCE, invite)?) };
        let mut at = NodeAddresses::reserve(None)?;
        Distance::locate(&mut at, zone == "berlin")?;
        let mut flags = wires.connect(&at)?;
        flags.push(format!("--zone={zone}"));
        fronts.push(at.for_gateways().to_string());

        let start =
            NodeStart { name: name.to_owned(), data_dir: folder.join(name), at, join, traces: traces.clone(), flags };
        let (process, url) = start.run()?;
        processes.push(process);
        urls.push(url);
    }
    Ok(MultiZoneCluster { processes, rest: client(&urls, &folder.join("n1"))?, quic: fronts.join(","), _wires: wires })
}

async fn show(places: &MultiZoneCluster, workplace: &DemoDataDir) -> anyhow::Result<()> {
    let rest = &places.rest;
    for (cell, near) in [("berlin", "n2"), ("tokyo", "n3")] {
        // 400 means that an earlier attempt added the cell, and its response was lost.
        let body = json!({"name": cell, "near": near});
        until(rest, (Method::POST, "cells", Some(body)), |status, _| matches!(status, 201 | 400)).await?;
        say(&format!("  $ twinctl cell add {cell} --near {near}"));
    }
    let path = format!("sites/{SITE}");
    let body = json!({"enrolment": "open", "place": {"cell": "berlin"}});
    until(rest, (Method::PUT, &path, Some(body)), |status, _| status < 300).await?;
    say(&format!(
        "\nA store in Tokyo has its twins in Berlin.\n  $ twinctl site put {SITE} --enrolment open --cell berlin"
    ));

    let asking = rest.clone();
    let folder = workplace.gateways();
    let admit = move || prepare(&asking, &asking.site(SITE)?.context("the site no longer exists")?, &folder, 1);
    let credentials = spawn_blocking(move || insist(PATIENCE, admit)).await??.pop().context("no credentials")?;
    let gateway = Gateway::open(Options::new(places.quic.as_str(), credentials, workplace.path().join("outbox")))?;
    let label = TwinId::new("label-1")?;
    gateway.attach(&label)?;

    let before = median_ack_ms(&gateway, &label).await?;
    say(&format!("  A report is acknowledged after {before:.1} ms."));

    say(&format!(
        "\nNow the store is placed automatically, the default for new stores. Its gateway measures the round-trip time to each cell.\n  $ twinctl site move {SITE} --auto"
    ));
    let said = leave_to_rule(rest, &path).await?;
    for cell in &said.cells {
        let name = &cell.name;
        let [to_leader, to_voter] =
            [cell.to_leader_ms, cell.to_voter_ms].map(|ms| ms.map_or_else(|| "?".to_owned(), |ms| format!("{ms:.1}")));
        say(&format!("  {name:8}{to_leader:>5} ms to its leader, {to_voter:>5} ms from there to a second voter"));
    }
    let cell = said.place.map_or_default(|place| place.cell);
    let after = median_ack_ms(&gateway, &label).await?;
    say(&format!("  The store is in cell {cell}. A report is acknowledged after {after:.1} ms."));
    gateway.shutdown().await;
    say(&format!("\ncell={cell} before_ms={before:.1} after_ms={after:.1}"));
    Ok(())
}

/// Enables automatic placement for the site at `path`, and returns the node's explanation of the placement. Retries
/// while the site is not in Tokyo although Tokyo is clearly nearer: on a busy machine, one slow latency survey may
/// leave a new site in its current cell.
async fn leave_to_rule(rest: &Client, path: &str) -> anyhow::Result<PlaceExplanation> {
    let is_placed = |_, said: &Value| {
        said["place"]["why"] == "nearest" && said["place"]["moving"].is_null() && said["measuredBy"].is_string()
    };
    let clock = SystemClock::new();
    let begun = clock.monotonic();
    loop {
        until(rest, (Method::PUT, path, Some(json!({"place": {"auto": true}}))), |status, _| status < 300).await?;
        let said = until(rest, (Method::GET, &format!("{path}/place"), None), is_placed).await?;
        let said: PlaceExplanation = serde_json::from_value(said)?;
        let ms = |name: &str| said.cells.iter().find(|cell| cell.name == name)?.total_ms;
        let margin_ms = ROUND_TRIP.as_secs_f64() * 1e3 / 2.0;
        let is_tokyo_nearer = ms("tokyo").zip(ms("berlin")).is_some_and(|(tokyo, berlin)| tokyo + margin_ms < berlin);
        let is_in_tokyo = said.place.as_ref().is_some_and(|place| place.cell == "tokyo");
        if is_in_tokyo || !is_tokyo_nearer || clock.monotonic().saturating_sub(begun) > PATIENCE {
            return Ok(said);
        }
    }
}

/// Sends reports one at a time, and returns the median ack latency.
async fn median_ack_ms(gateway: &Gateway, device: &TwinId) -> anyhow::Result<f64> {
    let clock = SystemClock::new();
    let mut took = Vec::new();
    for number in 0..REPORTS {
        let begun = clock.monotonic();
        let receipt = gateway.report(device, &json!({ "number": number })).await?;
        tokio::time::timeout(PATIENCE, receipt.acked())
            .await
            .context("timed out waiting for the acknowledgement of a report")??;
        took.push(clock.monotonic().saturating_sub(begun));
    }
    took.sort();
    Ok(took[REPORTS / 2].as_secs_f64() * 1e3)
}

/// Repeats a request until `is_good` accepts its response.
async fn until(
    rest: &Client,
    (method, path, body): (Method, &str, Option<Value>),
    is_good: impl Fn(u16, &Value) -> bool,
) -> anyhow::Result<Value> {
    let mut request = Request::new(method.clone(), ApiPath::new(path)).repeatable();
    if let Some(body) = body {
        request = request.json(body);
    }

    let clock = SystemClock::new();
    let begun = clock.monotonic();
    let mut polls = tokio::time::interval(POLL_INTERVAL);

    loop {
        polls.tick().await;
        let asking = rest.clone();
        let request = request.clone();
        let answer = spawn_blocking(move || asking.exchange(&request)).await??;
        let status = answer.status.as_u16();
        let said = answer.json().unwrap_or_default();
        if is_good(status, &said) {
            return Ok(said);
        }
        ensure!(clock.monotonic().saturating_sub(begun) < PATIENCE, "{method} {path}: {status} {said}");
    }
}
