//! Runs gateways and their devices in this process, using the SDK. Each gateway's outbox is in memory, since real
//! gateways do not share the node's disk.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use futures_util::future::join_all;
use tempfile::TempDir;
use twin_core::ids::TwinId;
use twin_gateway::{Credentials, Gateway, Lan, Options, Property, Report};

use crate::document::ReportDocuments;
use crate::measure::{ClosedLoopClient, CompletionRecorder, ScheduledArrival};
use crate::plan::BATCH;
use crate::rest::NodeRestClient;

/// Timeout for the gateways to connect, to attach their devices, or to drain their outboxes.
const PATIENCE: Duration = Duration::from_secs(120);

/// A gateway of the fleet, with its devices.
#[derive(Clone)]
pub(crate) struct FleetGateway {
    pub(crate) gateway: Gateway,
    pub(crate) devices: Arc<Vec<TwinId>>,
}

/// A set of gateways in this process.
pub(crate) struct GatewayFleet {
    pub(crate) members: Vec<FleetGateway>,
    documents: Arc<ReportDocuments>,
    _outboxes: TempDir,
}

/// Options for opening a fleet.
pub(crate) struct FleetOptions {
    /// The node's address.
    pub(crate) node: String,
    pub(crate) credentials: Vec<Credentials>,
    /// Part of each device id, so that no two fleets share a device.
    pub(crate) prefix: String,
    /// Number of devices per gateway.
    pub(crate) devices: u32,
    /// Whether the gateways join a shared LAN.
    pub(crate) on_lan: bool,
}

/// Creates a site with open enrolment, registers `gateways` more gateways in it, and returns their credentials.
pub(crate) fn credentials(
    rest: &NodeRestClient,
    site: &str,
    prefix: &str,
    dir: &Path,
    gateways: u32,
) -> anyhow::Result<Vec<Credentials>> {
    rest.open_site(site)?;
    let credentials = (0..gateways).map(|number| {
        let name = format!("{prefix}-{number}");
        let file = dir.join(format!("{site}-{name}.json"));
        rest.add_gateway(site, &name, &file)?;
        Credentials::load(&file).context("credentials")
    });
    credentials.collect()
}

/// Creates a temporary directory for outboxes, in `/dev/shm` if available.
pub(crate) fn outboxes_in_memory() -> std::io::Result<TempDir> {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())
}

impl GatewayFleet {
    /// Opens the gateways. Must be called within a runtime.
    pub(crate) fn open(options: FleetOptions, documents: &Arc<ReportDocuments>) -> anyhow::Result<Self> {
        let FleetOptions { node, credentials, prefix, devices, on_lan } = options;
        let outboxes = outboxes_in_memory()?;
        let members = credentials.into_iter().enumerate().map(|(number, credentials)| {
            let mut options = Options::new(node.as_str(), credentials, outboxes.path().join(number.to_string()));
            options.wait_at_cap = true;
            // Disable coalescing: reports that the SDK merged into one would still be counted separately.
            options.coalesce = false;
            options.lan = on_lan.then(|| Lan::new("127.0.0.1:0"));
            let device = |at| anyhow::Ok(TwinId::new(&format!("hot-{prefix}-{number}-{at}"))?);
            let devices = (0..devices).map(device).collect::<anyhow::Result<_>>()?;
            let mut extensions = twin_gateway::Extensions::default();
            extensions.large_packets = true;
            Ok(FleetGateway { gateway: Gateway::open_with(options, extensions)?, devices: Arc::new(devices) })
        });
        let members = members.collect::<anyhow::Result<_>>()?;
        Ok(Self { members, documents: Arc::clone(documents), _outboxes: outboxes })
    }

    /// The documents that the fleet's devices report.
    pub(crate) fn documents(&self) -> &Arc<ReportDocuments> {
        &self.documents
    }

    /// Attaches all devices, and waits until they are attached.
    pub(crate) async fn attach(&self) -> anyhow::Result<()> {
        for member in &self.members {
            member.devices.iter().try_for_each(|device| member.gateway.attach(device))?;
        }
        let attached = |member: &FleetGateway| member.gateway.status().attached >= member.devices.len() as u64;
        self.until("the devices are not attached", attached).await
    }

    /// Waits until all gateways are connected.
    pub(crate) async fn connected(&self) -> anyhow::Result<()> {
        self.until("the gateways are not connected", |member| member.gateway.status().connected).await
    }

    async fn until(&self, complaint: &str, holds: impl Fn(&FleetGateway) -> bool) -> anyhow::Result<()> {
        let begun = Instant::now();
        while let Some(member) = self.members.iter().find(|member| !holds(member)) {
            if begun.elapsed() > PATIENCE {
                bail!("{complaint} after {PATIENCE:?}: {:?}", member.gateway.status());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    /// Reports once for each device, so that all twins are active and have a document.
    pub(crate) async fn report_all(&self) -> anyhow::Result<()> {
        for member in &self.members {
            for devices in member.devices.chunks(BATCH as usize) {
                let report = |device: &TwinId| Report::new(device.clone(), self.documents.value(7));
                member.gateway.report_all(devices.iter().map(report).collect()).await?;
            }
        }
        self.drained().await
    }

    /// Returns clients for a closed loop of reports. Each gateway keeps `in_flight` updates in flight, in calls of at
    /// most `batch`.
    pub(crate) fn reporters(&self, batch: u32, in_flight: u32, by: ReportStyle) -> Vec<ClosedLoopReporter> {
        let batch = batch.min(in_flight);
        let of_member = |member: &FleetGateway| {
            let devices = member.devices.len();
            let workers = ((in_flight / batch) as usize).clamp(1, devices.max(1));
            let properties = matches!(by, ReportStyle::Properties).then(|| self.documents.properties(&member.gateway));
            // Each worker has its own devices, so that a device's updates are sequential.
            let reporter = |worker| ClosedLoopReporter {
                gateway: member.gateway.clone(),
                devices: member.devices.iter().skip(worker).step_by(workers).cloned().collect(),
                documents: Arc::clone(&self.documents),
                properties: properties.clone(),
                next: 0,
                batch: batch as usize,
            };
            (0..workers).map(reporter).collect::<Vec<_>>()
        };
        self.members.iter().flat_map(of_member).collect()
    }

    /// Sends a gateway's due reports in one call, like a gateway that wakes up with several reports. The latency
    /// includes the commit to the outbox.
    pub(crate) fn report_due(
        &self,
        lane: usize,
        group: Vec<ScheduledArrival>,
        done: CompletionRecorder,
    ) -> impl Future<Output = anyhow::Result<()>> + Send + 'static {
        let member = self.members[lane % self.members.len()].clone();
        let documents = Arc::clone(&self.documents);
        let lanes = self.members.len();
        async move {
            let reports = group.iter().map(|due| {
                // Each lane cycles through its devices, with a different document on each pass.
                let number = due.number as usize / lanes;
                let device = member.devices[number % member.devices.len()].clone();
                Report::new(device, documents.value((number + number / member.devices.len()) as u64))
            });
            member.gateway.report_all(reports.collect()).await?.acked().await?;
            done.tell(&group);
            Ok(())
        }
    }

    /// Waits until the outboxes are empty.
    pub(crate) async fn drained(&self) -> anyhow::Result<()> {
        for member in &self.members {
            tokio::time::timeout(PATIENCE, member.gateway.drained()).await.context("an outbox does not drain")??;
        }
        Ok(())
    }

    /// Fails if any message was permanently refused, which would invalidate the figures.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let refused: u64 = self.members.iter().map(|member| member.gateway.status().dead_letters).sum();
        if refused > 0 {
            let first = self.members.iter().find_map(|member| member.gateway.dead_letters().into_iter().next());
            bail!("{refused} messages were refused for good; the first: {first:?}");
        }
        Ok(())
    }

    /// Shuts down all gateways concurrently.
    pub(crate) async fn shutdown(&self) {
        join_all(self.members.iter().map(|member| member.gateway.shutdown())).await;
    }

    /// Returns the microseconds needed to build one update before the SDK gets it: the load generator's own cost.
    pub(crate) fn generator_us(&self) -> f64 {
        const UPDATES: u64 = 50_000;
        let Some(member) = self.members.first() else { return 0.0 };
        let begun = Instant::now();
        for number in 0..UPDATES {
            let device = member.devices[number as usize % member.devices.len()].clone();
            std::hint::black_box(Report::new(device, self.documents.value(number)));
        }
        begun.elapsed().as_secs_f64() * 1e6 / UPDATES as f64
    }
}

/// How reports are passed to the SDK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReportStyle {
    /// As documents: `report_all`.
    Documents,
    /// As prepared properties, the SDK's cheapest form: `update_all`.
    Properties,
}

/// A client that reports in a closed loop.
pub(crate) struct ClosedLoopReporter {
    gateway: Gateway,
    devices: Vec<TwinId>,
    documents: Arc<ReportDocuments>,
    /// The prepared properties. If `None`, whole documents are reported, and the SDK resolves their paths each time.
    properties: Option<Arc<Vec<Property>>>,
    next: usize,
    batch: usize,
}

impl ClosedLoopClient for ClosedLoopReporter {
    async fn step(&mut self) -> anyhow::Result<u64> {
        if let Some(properties) = &self.properties {
            let updates = (self.next..self.next + self.batch).map(|number| {
                let device = self.devices[number % self.devices.len()].clone();
                self.documents.update((number + number / self.devices.len()) as u64, device, properties)
            });
            let updates = updates.collect();
            self.next += self.batch;
            self.gateway.update_all(updates).await?.acked().await?;
            return Ok(self.batch as u64);
        }
        let reports = (self.next..self.next + self.batch).map(|number| {
            let device = self.devices[number % self.devices.len()].clone();
            Report::new(device, self.documents.value((number + number / self.devices.len()) as u64))
        });
        let reports = reports.collect();
        self.next += self.batch;
        self.gateway.report_all(reports).await?.acked().await?;
        Ok(self.batch as u64)
    }
}
