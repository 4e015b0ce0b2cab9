//! Metrics of the sites' health.

use std::fmt;

use prometheus_client::encoding::EncodeMetric as _;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use twin_automation::LapseCause;
use twin_cluster::CellHandle;
use twin_health::{Health, ProblemKind, ProblemTotal};

use super::collected::MetricWriter;

/// Writes the problem counts of the cells that this node leads. Writes no samples until the problems have been counted
/// once, since a zero would suggest that the sites are healthy.
pub(super) fn write(out: &mut MetricWriter<'_>, cluster: &CellHandle) -> fmt::Result {
    let cells = cluster.node().replicas();
    let totals: Vec<_> = cells.iter().filter_map(|(_, cell)| cell.feature::<Health>().problem_totals()).collect();

    let mut gauge = |name, help, value: fn(&ProblemTotal) -> u64| {
        let mut family = out.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ProblemKind::ALL.into_iter().filter(|_| !totals.is_empty()).try_for_each(|kind| {
            let sum =
                totals.iter().filter_map(|totals| totals.get(&kind)).map(value).fold(0, i64::saturating_add_unsigned);
            ConstGauge::new(sum).encode(family.encode_family(&[("kind", kind.name())])?)
        })
    };

    gauge(
        "twinmesh_sites_with_problem",
        "Sites that have a problem of this kind. A scrape starts a count, at most every 10 s, or ten times as long as a count takes; \
         there are no samples before the first count",
        |total| total.sites,
    )?;
    gauge(
        "twinmesh_site_problems",
        "Gateways, devices, alarms or messages that a problem of this kind affects",
        |total| total.count,
    )?;

    let help = "Twins with a lapse of coverage, by its cause. There are no samples before the first count";
    let mut family = out.0.encode_descriptor("twinmesh_unwatched_twins", help, None, MetricType::Gauge)?;
    LapseCause::ALL.into_iter().filter(|_| !totals.is_empty()).try_for_each(|cause| {
        let counts = cells.iter().filter_map(|(_, cell)| cell.feature::<Health>().unwatched_total(cause));
        ConstGauge::new(counts.fold(0, i64::saturating_add_unsigned))
            .encode(family.encode_family(&[("cause", cause.name())])?)
    })
}

/// Recounts the problems of each cell that this node leads, if a recount is due.
pub(super) async fn renew(cluster: &CellHandle) {
    let cells: Vec<Health> = cluster.node().replicas().iter().map(|(_, cell)| cell.feature()).collect();
    futures_util::future::join_all(cells.iter().map(Health::renew_totals)).await;
}
