//! A measured period of durable updates in a closed loop, for W1 and for scenarios that compare against its rate.

use std::time::Duration;

use anyhow::Context as _;

use crate::bench::BenchmarkContext;
use crate::fleet::{GatewayFleet, ReportStyle};
use crate::measure::{ClosedLoopMeasurement, CpuTimeMeter, CpuUse, closed_loop};
use crate::rest::{MetricsSnapshot, NodeRestClient};
use crate::stage::NodeWithFleet;

/// The measurements of one period.
pub(crate) struct WriteLoadMeasurement {
    loaded: ClosedLoopMeasurement,
    used: CpuUse,
    before: MetricsSnapshot,
    after: MetricsSnapshot,
}

/// The nodes under test, and the gateways that generate their load.
pub(crate) struct WriteLoadSetup<'a> {
    pub(crate) fleet: &'a GatewayFleet,
    /// A client of the node that serves the gateways.
    pub(crate) rest: &'a NodeRestClient,
    /// The nodes' process ids, with the serving node's first.
    pub(crate) pids: Vec<u32>,
}

/// Applies the load for `lasting`, drains the outboxes, and lets the node settle.
pub(crate) fn write_slice(
    bench: &mut BenchmarkContext,
    stage: &NodeWithFleet,
    batch: u32,
    by: ReportStyle,
    lasting: Duration,
) -> anyhow::Result<WriteLoadMeasurement> {
    let loading = WriteLoadSetup { fleet: &stage.fleet, rest: &stage.rest, pids: vec![stage.node()?.pid()] };
    write_slice_of(bench, &loading, batch, by, lasting)
}

/// Like [`write_slice`], for any number of nodes.
pub(crate) fn write_slice_of(
    bench: &mut BenchmarkContext,
    WriteLoadSetup { fleet, rest, pids }: &WriteLoadSetup<'_>,
    batch: u32,
    by: ReportStyle,
    lasting: Duration,
) -> anyhow::Result<WriteLoadMeasurement> {
    let before = rest.metrics()?;
    let mut watch = None;
    let mut used = None;
    let mark = || match &watch {
        None => watch = CpuTimeMeter::begin(pids).ok(),
        Some(watch) => used = watch.end().ok(),
    };

    let runtime = bench.runtime.handle().clone();
    let (loaded, _) = runtime.block_on(closed_loop(
        fleet.reporters(batch, bench.plan.in_flight, by),
        bench.plan.warm_up,
        lasting,
        mark,
    ))?;
    let used = used.context("the nodes' CPU time")?;
    bench.saw(&used);

    runtime.block_on(fleet.drained())?;
    let after = rest.metrics()?;
    std::thread::sleep(bench.plan.settle);
    Ok(WriteLoadMeasurement { loaded, used, before, after })
}

impl WriteLoadMeasurement {
    fn rise(&self, name: &str) -> f64 {
        self.after.sum(name) - self.before.sum(name)
    }

    fn ratio(&self, of: &str, to: &str) -> f64 {
        let to = self.rise(to);
        if to > 0.0 { self.rise(of) / to } else { 0.0 }
    }

    fn us_per_update(&self, seconds: f64) -> f64 {
        if self.loaded.operations > 0 { seconds * 1e6 / self.loaded.operations as f64 } else { 0.0 }
    }

    pub(crate) fn updates_per_s(&self) -> f64 {
        self.loaded.per_s()
    }

    /// Returns the serving node's CPU time per update, in microseconds.
    pub(crate) fn node_us(&self) -> f64 {
        self.nodes_us().next().unwrap_or_default()
    }

    /// Returns each node's CPU time per update, in microseconds.
    pub(crate) fn nodes_us(&self) -> impl Iterator<Item = f64> {
        self.used.pids_s.iter().map(|seconds| self.us_per_update(*seconds))
    }

    /// Returns the CPU time per update of this process (the gateways and the load generator), in microseconds.
    pub(crate) fn gateways_us(&self) -> f64 {
        self.us_per_update(self.used.own_s)
    }

    pub(crate) fn ack_p50_ms(&self) -> f64 {
        self.loaded.latencies.ms(0.5)
    }

    pub(crate) fn ack_p99_ms(&self) -> f64 {
        self.loaded.latencies.ms(0.99)
    }

    /// Returns the average number of rows per flush of the node's log to disk; at least 1.
    pub(crate) fn rows_per_round(&self) -> usize {
        (self.ratio("twinmesh_entry_changes_total", "twinmesh_log_rounds_total").round() as usize).max(1)
    }

    pub(crate) fn updates_per_batch(&self) -> f64 {
        self.ratio("twinmesh_messages_total", "twinmesh_batches_total")
    }

    /// Returns the average number of frame bytes per update.
    pub(crate) fn bytes_per_update(&self) -> f64 {
        self.ratio("twinmesh_frame_bytes_received_total", "twinmesh_messages_total")
    }

    pub(crate) fn checkpoints(&self) -> f64 {
        self.rise("twinmesh_checkpoints_total")
    }
}
