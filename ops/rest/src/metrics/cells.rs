//! Metrics of this node's cells. With several cells, each sample has a `cell` label.

use std::fmt;

use prometheus_client::encoding::EncodeMetric;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use twin_cluster::membership::overview::{ClusterView, NodeState};
use twin_cluster::{CellHandle, ClusterStats, FIRST_CELL, GatewaysSummary, RSSI_STEPS_DBM};

use super::collected::MetricWriter;

/// A cell's metrics.
struct CellMetrics {
    /// The cell's label; `None` if the cluster has only one cell.
    name: Option<String>,
    /// Whether this is the first cell, which all nodes replicate.
    is_first: bool,
    is_active: bool,
    stats: ClusterStats,
    gateways: GatewaysSummary,
    /// The state of the cluster's nodes; `None` unless this node leads the cell.
    overview: Option<ClusterView>,
}

impl CellMetrics {
    fn of(name: Option<String>, part: &CellHandle) -> Self {
        let is_active = part.role().is_active();
        let overview = if is_active { part.overview().ok() } else { None };
        let is_first = part.id() == FIRST_CELL;
        Self { name, is_first, is_active, stats: part.stats(), gateways: part.gateways_summary(), overview }
    }
}

struct CellMetricsWriter<'a, 'w> {
    out: &'a mut MetricWriter<'w>,
    cells: Vec<CellMetrics>,
}

/// Writes the metrics of the cells that this node replicates.
pub(super) fn write(out: &mut MetricWriter<'_>, cluster: &CellHandle, admitted_bytes_max: u64) -> fmt::Result {
    let cells: Vec<CellMetrics> = if cluster.registry().has_further_cells() {
        cluster.node().replicas().into_iter().map(|(name, part)| CellMetrics::of(Some(name), &part)).collect()
    } else {
        vec![CellMetrics::of(None, cluster)]
    };
    let context = cluster.feature_context();
    let memory = context.grain_memory();
    out.gauge("twinmesh_grain_bytes", "Estimated memory of active twins and of query columns", memory.bytes())?;
    out.gauge("twinmesh_grain_bytes_max", "Limit for twinmesh_grain_bytes: half of --memory", memory.bytes_max())?;
    let help = "Longest time for which this node has heard no leader of some cell; 0 in a cluster of one cell";
    out.gauge("twinmesh_cell_leaderless_seconds_max", help, cluster.node().longest_cell_silence().as_secs())?;
    let mut cells = CellMetricsWriter { out, cells };
    cells.work(admitted_bytes_max)?;
    cells.nodes()?;
    cells.gateways()
}

impl CellMetricsWriter<'_, '_> {
    fn counter(&mut self, name: &str, help: &str, value: impl Fn(&ClusterStats) -> u64) -> fmt::Result {
        let mut family = self.out.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        for cell in &self.cells {
            let counter = ConstCounter::new(value(&cell.stats));
            match &cell.name {
                None => return counter.encode(family),
                Some(name) => counter.encode(family.encode_family(&[("cell", name.as_str())])?)?,
            }
        }
        Ok(())
    }

    /// Writes a gauge with a sample for each cell whose `value` is `Some`.
    fn gauge(&mut self, name: &str, help: &str, value: impl Fn(&CellMetrics) -> Option<u64>) -> fmt::Result {
        let values = self.cells.iter().filter_map(|cell| Some((&cell.name, value(cell)?)));
        let values: Vec<(&Option<String>, i64)> =
            values.map(|(name, value)| (name, i64::try_from(value).unwrap_or(i64::MAX))).collect();
        if values.is_empty() {
            return Ok(());
        }
        let mut family = self.out.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (name, value) in values {
            match name {
                None => return ConstGauge::new(value).encode(family),
                Some(name) => ConstGauge::new(value).encode(family.encode_family(&[("cell", name.as_str())])?)?,
            }
        }
        Ok(())
    }

    fn work(&mut self, admitted_bytes_max: u64) -> fmt::Result {
        self.gauge("twinmesh_grains_active", "Twins that are active in memory", |cell| Some(cell.stats.grains_active))?;
        self.gauge("twinmesh_packed_twins", "Twins that can be activated without reading the disk", |cell| {
            Some(cell.stats.packed_twins)
        })?;
        self.counter("twinmesh_grain_activations", "Times that a twin was loaded into memory", |stats| {
            stats.activations
        })?;
        let help = "Twins unloaded from memory because they were evicted or their site moved";
        self.counter("twinmesh_grain_passivations", help, |stats| stats.passivations)?;

        self.counter("twinmesh_commands", "Commands dispatched to twins", |stats| stats.commands)?;
        self.counter(
            "twinmesh_commands_busy",
            "Commands refused because the node was overloaded (a memory, log or disk limit was reached)",
            |stats| stats.commands_busy,
        )?;
        self.counter(
            "twinmesh_alarms_busy",
            "Alarm batches refused because even the capacity reserved for alarms was used up",
            |stats| stats.alarms_busy,
        )?;
        let help = "Limit for twinmesh_admitted_bytes";
        self.gauge("twinmesh_admitted_bytes_max", help, |_| Some(admitted_bytes_max))?;
        let help = "Bytes of twin commands accepted and not yet completed";
        self.gauge("twinmesh_admitted_bytes", help, |cell| Some(cell.stats.admitted_bytes))?;

        self.counter("twinmesh_entries", "Raft entries committed", |stats| stats.entries)?;
        self.counter("twinmesh_entry_changes", "Row changes in committed Raft entries", |stats| stats.entry_changes)?;
        self.counter("twinmesh_entry_bytes", "Bytes in committed Raft entries", |stats| stats.entry_bytes)?;
        let help = "Raft entries proposed and not yet applied";
        self.gauge("twinmesh_entries_in_flight", help, |cell| Some(cell.stats.entries_in_flight))?;
        let help = "Times that a failed Raft entry forced the entries proposed after it to be discarded";
        self.counter("twinmesh_chain_poisonings", help, |stats| stats.poisonings)?;

        self.counter("twinmesh_method_calls", "Device method calls made", |stats| stats.method_calls)?;
        let help = "Bytes of events and alarms retained for event stream clients that reconnect, up to about 68 MiB; 0 on standbys";
        self.gauge("twinmesh_kept_event_bytes", help, |cell| Some(cell.stats.kept_event_bytes))?;
        self.gauge("twinmesh_gateway_sessions", "Open gateway sessions", |cell| Some(cell.stats.sessions))
    }

    /// Writes the node and replication metrics. Only the active node exports the metrics that it alone can compute.
    fn nodes(&mut self) -> fmt::Result {
        let help = "1 if this node is the active node (leader), otherwise 0";
        self.gauge("twinmesh_active", help, |cell| Some(u64::from(cell.is_active)))?;
        let help = "Leader elections that this node saw in the last five minutes, including handovers";
        self.gauge("twinmesh_recent_elections", help, |cell| Some(cell.stats.recent_elections))?;

        if let Some(all) = self.cells.iter().find_map(|cell| cell.overview.as_ref()) {
            self.out.gauge(
                "twinmesh_nodes",
                "Nodes in the cluster; only on the active node",
                all.nodes.len() as u64,
            )?;
        }
        let of_first = self.cells.iter().find(|cell| cell.is_first).and_then(|cell| cell.overview.as_ref());
        if let Some(all) = of_first {
            let away = all.nodes.iter().filter(|node| node.state == NodeState::Away).count();
            self.out.gauge(
                "twinmesh_nodes_away",
                "Nodes that are unreachable; only on the active node",
                away as u64,
            )?;
        }

        let help = "Voting nodes that can fail now without stopping writes; only on the active node";
        let losses = |cell: &CellMetrics| Some(cell.overview.as_ref()?.losses_survived.unwrap_or_default() as u64);
        self.gauge("twinmesh_losses_survived", help, losses)?;

        let lag = |cell: &CellMetrics| {
            // A cell other than the first has replicas only on its voters.
            let copies = cell.overview.as_ref()?.nodes.iter().filter(|node| cell.is_first || node.voter);
            Some(copies.filter_map(|node| node.lag_entries).max().unwrap_or_default())
        };
        self.gauge(
            "twinmesh_copy_lag_entries_max",
            "Replication lag of the slowest replica, in log entries; only on the active node",
            lag,
        )
    }

    /// Writes the gateway metrics, aggregated over all gateways. A label per gateway would create ten thousand series.
    fn gateways(&mut self) -> fmt::Result {
        let help = "Messages in the outboxes of connected gateways";
        self.gauge("twinmesh_gateway_backlog_messages", help, |cell| Some(cell.gateways.backlog_messages))?;
        let help = "Bytes in the outboxes of connected gateways";
        self.gauge("twinmesh_gateway_backlog_bytes", help, |cell| Some(cell.gateways.backlog_bytes))?;
        let help = "Age of the oldest message in the outbox of any connected gateway";
        let age = |cell: &CellMetrics| Some(cell.gateways.oldest_message_ms / 1000);
        self.gauge("twinmesh_gateway_backlog_age_seconds_max", help, age)?;

        let help = "Connected gateways that are running on battery";
        self.gauge("twinmesh_gateways_on_battery", help, |cell| Some(cell.gateways.on_battery))?;
        self.round_trip()?;
        let help = "Highest load average of any connected gateway, in percent of its CPUs";
        self.gauge("twinmesh_gateway_load_percent_max", help, |cell| Some(cell.gateways.load_percent_max))?;

        let help = "Connected gateways whose signal strength in dBm is at or below the value of the label dbm";
        let mut family =
            self.out.0.encode_descriptor("twinmesh_gateways_rssi_at_most", help, None, MetricType::Gauge)?;
        for cell in &self.cells {
            for (step, count) in RSSI_STEPS_DBM.iter().zip(cell.gateways.rssi_at_most) {
                let labels = cell.name.iter().map(|name| ("cell", name.clone()));
                let labels: Vec<(&str, String)> = labels.chain([("dbm", step.to_string())]).collect();
                let count = ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX));
                count.encode(family.encode_family(&labels.as_slice())?)?;
            }
        }

        Ok(())
    }

    fn round_trip(&mut self) -> fmt::Result {
        let name = "twinmesh_gateway_round_trip_seconds_max";
        let help = "Longest round-trip time of any connected gateway";
        let mut family = self.out.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for cell in &self.cells {
            let longest = ConstGauge::new(cell.gateways.round_trip_us_max as f64 / 1e6);
            match &cell.name {
                None => return longest.encode(family),
                Some(name) => longest.encode(family.encode_family(&[("cell", name.as_str())])?)?,
            }
        }
        Ok(())
    }
}
