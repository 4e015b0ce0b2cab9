//! Metrics of rules, filters, reminders and sinks.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering;

use prometheus_client::encoding::EncodeMetric as _;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use twin_automation_engine::{Automation, AutomationSettings, SinkStatus};
use twin_cluster::CellHandle;

use super::collected::MetricWriter;

/// Writes this node's automation counters, and the state of the sinks in the cells that the node leads.
pub(super) fn write(out: &mut MetricWriter<'_>, cluster: &CellHandle) -> fmt::Result {
    let counters = &cluster.feature_context().settings::<AutomationSettings>().counters;
    for (name, help, counter) in [
        (
            "twinmesh_rule_transitions",
            "Times that an automation rule became active or inactive for a twin",
            &counters.rule_transitions,
        ),
        ("twinmesh_alarms_opened", "Alarms opened", &counters.alarms_opened),
        ("twinmesh_reminders_fired", "Reminders fired", &counters.reminders_fired),
        (
            "twinmesh_behaviour_turns",
            "Runs of behaviours (user scripts), including failed ones",
            &counters.behaviour_turns,
        ),
        ("twinmesh_behaviour_failures", "Runs of behaviours (user scripts) that failed", &counters.behaviour_failures),
        (
            "twinmesh_messages_undeliverable",
            "Queued messages that no behaviour (user script) processed",
            &counters.messages_undeliverable,
        ),
        ("twinmesh_filter_refusals", "Twin writes refused by a validation filter", &counters.filter_refusals),
        ("twinmesh_sink_items_delivered", "Items that sinks delivered to external systems", &counters.items_delivered),
        (
            "twinmesh_sink_items_dropped",
            "Sink items dropped from a full queue or rejected by their receiver",
            &counters.items_dropped,
        ),
        ("twinmesh_sink_failures", "Sink deliveries that failed and will be retried", &counters.delivery_failures),
    ] {
        out.counter(name, help, counter.load(Ordering::Relaxed))?;
    }

    let cells = cluster.node().replicas();
    let undelivered: Vec<_> =
        cells.iter().filter_map(|(_, cell)| cell.feature::<Automation>().undelivered()).flatten().collect();
    out.gauge(
        "twinmesh_undelivered_steps",
        "Steps of notification policies that have reached nobody, while their alarms are open, not muted and not acknowledged",
        undelivered.iter().map(|policy| policy.steps).sum::<u64>(),
    )?;
    out.gauge(
        "twinmesh_undelivered_step_age_seconds_max",
        "Longest time for which a step of a notification policy has been undelivered",
        undelivered.iter().map(|policy| policy.oldest_ms / 1000).max().unwrap_or(0),
    )?;

    let sinks: Vec<SinkStatus> =
        cells.iter().flat_map(|(_, cell)| cell.feature::<Automation>().sink_status()).collect();
    let mut gauge = |name, help, value: fn(&SinkStatus) -> u64| {
        let mut sums = BTreeMap::<&str, i64>::new();
        for sink in &sinks {
            *sums.entry(sink.name.as_str()).or_default() += value(sink).cast_signed();
        }
        let mut family = out.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        sums.into_iter()
            .try_for_each(|(sink, sum)| ConstGauge::new(sum).encode(family.encode_family(&[("sink", sink)])?))
    };

    gauge("twinmesh_sink_queued_items", "Items queued for delivery to a sink", |sink| sink.queued_items)?;
    gauge("twinmesh_sink_queued_bytes", "Bytes queued for delivery to a sink", |sink| sink.queued_bytes)?;
    gauge(
        "twinmesh_sink_failing_cells",
        "Number of cells (Raft groups) in which the latest delivery to a sink (an external system) failed",
        |sink| sink.failure.is_some().into(),
    )
}
