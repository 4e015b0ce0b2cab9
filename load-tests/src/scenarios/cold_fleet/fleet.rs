//! A node seeded with the fleet's twins, and a report load that runs in laps: in each lap, every twin reports once.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::measure::{ClosedLoopClient as _, ClosedLoopMeasurement};
use crate::node_process::{NodeProcess, NodeSpec};
use crate::plan::DOCUMENT_BYTES;
use crate::rest::NodeRestClient;
use crate::seeded::{SeededTwinReporter, SeededTwins, reporters, seed};
use crate::stage::SITE;

/// The default memory budget of a node on a machine with 16 GB.
pub(super) const LARGE_MEMORY_BYTES: u64 = 4 << 30;
const TWINS_MAX: u64 = 1_000_000;
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(300);

/// A running node and its twins.
pub(super) struct ColdFleet {
    pub(super) spec: NodeSpec,
    pub(super) node: NodeProcess,
    pub(super) rest: NodeRestClient,
    pub(super) count: u64,
    pub(super) documents: Arc<ReportDocuments>,
    twins: Arc<SeededTwins>,
}

/// The limits (report count and duration) and the rate of a report load.
#[derive(Clone, Copy)]
pub(super) struct Stretch {
    pub(super) reports: u64,
    pub(super) lasting_max: Duration,
    /// Reports per second. `None` sends reports as fast as they are acknowledged.
    pub(super) per_s: Option<f64>,
}

/// The number of twins: a million, unless the run is tiny.
pub(super) fn fleet_size(bench: &BenchmarkContext) -> u64 {
    bench.plan.registered_large.last().map_or(0, |count| TWINS_MAX.min(*count))
}

impl ColdFleet {
    /// Seeds the twins, and starts the node: the `twind` executable if given, otherwise the harness's own node.
    pub(super) fn start(
        bench: &mut BenchmarkContext,
        twind: Option<PathBuf>,
        memory_bytes: u64,
    ) -> anyhow::Result<Self> {
        let count = fleet_size(bench);
        let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
        let mut spec = bench.node()?;
        bench.doing(format!("registering {count} twins"));
        let twins = Arc::new(seed(&mut spec, SITE, (count, true), &documents)?);
        spec.twind = twind;
        spec.memory_bytes = Some(memory_bytes);
        let node = spec.start()?;
        Ok(Self { rest: spec.rest()?, spec, node, count, documents, twins })
    }

    /// Opens the gateways' sessions, which ends their earlier sessions.
    pub(super) fn connect(
        &self,
        bench: &BenchmarkContext,
        batch: u32,
        in_flight: u32,
    ) -> anyhow::Result<Vec<SeededTwinReporter>> {
        bench.runtime.block_on(reporters(&self.spec, &self.twins, &self.documents, batch, in_flight))
    }

    /// Waits until a checkpoint has written all reported changes.
    pub(super) fn wait_for_checkpoint(&self) -> anyhow::Result<()> {
        let begun = Instant::now();
        while self.rest.metrics()?.sum("twinmesh_dirty_bytes") > 0.0 {
            anyhow::ensure!(begun.elapsed() < CHECKPOINT_TIMEOUT, "no checkpoint within {CHECKPOINT_TIMEOUT:?}");
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Kills the node, and deletes its data directory, which takes gigabytes.
    pub(super) fn end(self) -> anyhow::Result<()> {
        self.node.kill()?;
        Ok(std::fs::remove_dir_all(&self.spec.data_dir)?)
    }
}

/// Sends reports for the twins in random order, covering every twin before repeating any. At a fixed rate, latency is
/// measured from the time at which a batch was due.
pub(super) async fn report(
    clients: &mut Vec<SeededTwinReporter>,
    stretch: Stretch,
) -> anyhow::Result<ClosedLoopMeasurement> {
    let begun = Instant::now();
    let sent = Arc::new(AtomicU64::new(0));
    let mut running = JoinSet::new();
    for mut client in clients.drain(..) {
        let sent = Arc::clone(&sent);
        running.spawn(async move {
            let mut steps = Vec::new();
            loop {
                let before = sent.fetch_add(client.batch(), Ordering::Relaxed);
                if before >= stretch.reports || begun.elapsed() >= stretch.lasting_max {
                    return anyhow::Ok((client, steps));
                }
                let due = stretch.per_s.map(|per_s| begun + Duration::from_secs_f64(before as f64 / per_s));
                if let Some(due) = due {
                    sleep_until(due).await;
                }
                let due = due.unwrap_or_else(Instant::now);
                let reports = client.step().await?;
                steps.push((due.elapsed(), reports));
            }
        });
    }

    let mut measured = ClosedLoopMeasurement::default();
    while let Some(ended) = running.join_next().await {
        let (client, steps) = ended??;
        clients.push(client);
        for (latency, reports) in steps {
            measured.latencies.note(latency, reports);
            measured.operations += reports;
        }
    }
    measured.lasted = begun.elapsed();
    Ok(measured)
}
