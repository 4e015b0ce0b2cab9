//! The hidden subcommand `crowd-worker`, which runs a part of the [crowd](super::crowd).
//!
//! The worker reads a [`CrowdPlan`], and then a surviving node's REST address for each failure. It prints a line when
//! it is ready. For each failure it prints three lines: when all gateways have an ack, when all devices are attached,
//! and finally the sampled delays.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;
use twin_gateway::{Credentials, Extensions, Gateway, Options, Severity, TwinId};

use crate::rest::NodeRestClient;

/// Number of gateways per store. They share a source address.
pub(super) const PER_SITE: u32 = 10;
/// Number of gateways whose delays are measured.
pub(super) const SAMPLES: u32 = 20;
/// The name of the alarm that some gateways raise while the others reconnect.
pub(super) const ALARM: &str = "crowd";
/// Interval between consecutive alarms raised by the crowd.
const ALARM_INTERVAL: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Serialize, Deserialize)]
pub(super) struct CrowdPlan {
    pub(super) nodes: String,
    pub(super) token: String,
    pub(super) credentials: PathBuf,
    pub(super) outboxes: PathBuf,
    pub(super) gateways: Range<u32>,
    pub(super) devices: u32,
    pub(super) sample_one_in: u32,
    pub(super) large_packets: bool,
}

#[derive(Clone)]
struct CrowdGateway {
    gateway: Gateway,
    number: u32,
    devices: u32,
}

pub(crate) fn run() -> anyhow::Result<()> {
    crate::siege::raise_open_files();
    // Log only if `RUST_LOG` is set, since each gateway would otherwise warn of each failover.
    let _telemetry = std::env::var_os("RUST_LOG").map(|_| crate::node::log_to_stderr()).transpose()?;
    let mut lines = std::io::stdin().lines();
    let plan: CrowdPlan = serde_json::from_str(&lines.next().context("no plan")??)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let gateways = runtime.block_on(open(&plan))?;
    println!("{}", json!({}));
    for (round, line) in (1..).zip(lines) {
        let rest = NodeRestClient::new(serde_json::from_str(&line?)?, &plan.token)?;
        runtime.block_on(come_back(&gateways, &rest, round, plan.sample_one_in))?;
    }
    Ok(())
}

async fn open(plan: &CrowdPlan) -> anyhow::Result<Vec<CrowdGateway>> {
    let prefix = plan.credentials.file_name().context("no name")?.display();
    let mut extensions = Extensions::default();
    extensions.large_packets = plan.large_packets;

    let mut gateways: Vec<CrowdGateway> = Vec::new();
    for number in plan.gateways.clone() {
        if number % PER_SITE == 0 {
            let source = Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 1).to_bits() + number / PER_SITE);
            extensions.endpoint = Some(quinn::Endpoint::client(SocketAddr::from((source, 0)))?);
        }
        let credentials = Credentials::load(plan.credentials.join(format!("{prefix}-{number}.json")))?;
        let options = Options::new(&plan.nodes, credentials, plan.outboxes.join(number.to_string()));
        let new =
            CrowdGateway { gateway: Gateway::open_with(options, extensions.clone())?, number, devices: plan.devices };
        for device in 0..plan.devices {
            new.gateway.attach(&new.device(device)?)?;
        }
        gateways.push(new);
        // Wait for an earlier gateway's devices, so that only about one store's devices are registering at a time.
        if let Some(earlier) = gateways.iter().rev().nth(PER_SITE as usize) {
            earlier.take_first_desired().await;
        }
    }

    for last in gateways.iter().rev().take(PER_SITE as usize) {
        last.take_first_desired().await;
    }
    Ok(gateways)
}

async fn come_back(
    gateways: &[CrowdGateway],
    rest: &NodeRestClient,
    round: u32,
    sample_one_in: u32,
) -> anyhow::Result<()> {
    let sampled = gateways.iter().enumerate().filter(|(_, gateway)| gateway.number % sample_one_in == 0);
    let prices: Vec<_> =
        sampled.map(|(at, gateway)| (at, tokio::spawn(gateway.clone().price(rest.anew(), round)))).collect();
    let alarming = gateways.iter().filter(|gateway| gateway.number % sample_one_in == sample_one_in / 2);
    let alarms: Vec<_> = alarming
        .map(|gateway| tokio::spawn(gateway.clone().alarm(ALARM_INTERVAL * (gateway.number / sample_one_in))))
        .collect();
    let reports = try_join_all(gateways.iter().map(|gateway| tokio::spawn(gateway.clone().report(round)))).await?;
    let acked_at = reports.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    println!("{}", json!({}));
    let mut delays = Vec::new();
    for (at, price) in prices {
        let (opened_at, priced_at) = price.await??;
        delays.push([acked_at[at], priced_at].map(|time| time.saturating_duration_since(opened_at).as_secs_f64()));
    }
    for CrowdGateway { gateway, devices, .. } in gateways {
        while gateway.status().attached < u64::from(*devices) {
            sleep(POLL_INTERVAL).await;
        }
    }
    println!("{}", json!({}));

    let alarms_s = try_join_all(alarms).await?.into_iter().collect::<anyhow::Result<Vec<f64>>>()?;
    println!("{}", json!({"delays": delays, "alarms": alarms_s}));
    Ok(())
}

impl CrowdGateway {
    fn device(&self, at: u32) -> anyhow::Result<TwinId> {
        Ok(TwinId::new(&format!("crowd-{}-{at}", self.number))?)
    }

    async fn take_first_desired(&self) {
        let changes = self.gateway.desired();
        for _ in 0..self.devices {
            changes.recv().await;
        }
    }

    /// Sends a report for the device in the middle of the gateway's range, and returns the time of the ack.
    async fn report(self, round: u32) -> anyhow::Result<Instant> {
        self.gateway.report(&self.device(self.devices / 2)?, &json!({ "round": round })).await?.acked().await?;
        Ok(Instant::now())
    }

    /// Raises an alarm after a delay, and returns the seconds until its ack.
    async fn alarm(self, delay: Duration) -> anyhow::Result<f64> {
        sleep(delay).await;
        let raised = Instant::now();
        self.gateway.alarm(&self.device(0)?, ALARM, Severity::Critical, &json!({})).await?.acked().await?;
        Ok(raised.elapsed().as_secs_f64())
    }

    /// Sets the last device's desired price as soon as a new session is open. Returns the times at which the session
    /// opened and the price arrived.
    async fn price(self, rest: NodeRestClient, round: u32) -> anyhow::Result<(Instant, Instant)> {
        let lost = self.gateway.status().counters.sessions;
        while self.gateway.status().counters.sessions == lost {
            sleep(POLL_INTERVAL).await;
        }
        let opened_at = Instant::now();
        let path = format!("/api/v1/twins/{}/desired/price", self.device(self.devices - 1)?);
        tokio::task::spawn_blocking(move || rest.insist(&http::Method::PUT, &path, |_| Some(json!(round)))).await??;
        self.gateway.desired().recv().await;
        Ok((opened_at, Instant::now()))
    }
}
