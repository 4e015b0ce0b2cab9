//! The store that reports to a cluster: ten gateways with their devices, over the SDK.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use twin_core::ids::TwinId;
use twin_gateway::limits::SESSION_GOOD_AFTER;

use crate::bench::BenchmarkContext;
use crate::cluster::ClusterNodes;
use crate::cluster::args::StoreArgs;
use crate::cluster::load::{AckedCalls, SteadyLoad};
use crate::document::ReportDocuments;
use crate::fleet::{GatewayFleet, ReportStyle};
use crate::measure::{MachineStallDetector, closed_loop};
use crate::output::{FigureTarget, MeasuredFigure, check_writable, say};
use crate::plan::{BATCH, BenchmarkPlan, DOCUMENT_BYTES, GATEWAYS};
use crate::rest::NodeRestClient;
use crate::stage::{SITE, open_fleet_of_site};

/// Pause between two faults or moves, since gateways back off for longer after a short session.
pub(super) const CALM: Duration = SESSION_GOOD_AFTER.saturating_add(Duration::from_millis(500));

/// Creates the context of a run, which holds its files and figures.
pub(super) fn begin(command: &'static str, args: &StoreArgs) -> anyhow::Result<BenchmarkContext> {
    check_writable(args.json.as_deref())?;
    let plan = BenchmarkPlan { hot_per_gateway: args.devices, ..BenchmarkPlan::quick() };
    let mut bench = BenchmarkContext::new(plan, false, args.dir.as_deref())?;
    say(&bench.machine);
    bench.enter(command);
    Ok(bench)
}

/// A store that reports at a steady rate.
pub(super) struct ReportingStore {
    site: String,
    fleet: GatewayFleet,
    pub(super) load: SteadyLoad,
    pub(super) ticker: MachineStallDetector,
}

impl ReportingStore {
    /// Opens the store, and returns once its gateways are connected and each has had an ack.
    pub(super) fn open(bench: &mut BenchmarkContext, members: &ClusterNodes, per_s: f64) -> anyhow::Result<Self> {
        let fleet = gateways(bench, members, SITE)?;
        Self::of_fleet(bench, SITE, fleet, per_s)
    }

    /// Starts the load on `fleet`, which belongs to `site`, and waits until each gateway has had an ack.
    pub(super) fn of_fleet(
        bench: &BenchmarkContext,
        site: &str,
        fleet: GatewayFleet,
        per_s: f64,
    ) -> anyhow::Result<Self> {
        let mut load = SteadyLoad::begin(bench.runtime.handle(), &fleet, per_s)?;
        load.acked_since(Instant::now())?;
        Ok(Self { site: site.to_owned(), fleet, load, ticker: MachineStallDetector::begin() })
    }

    /// Stops reporting, and adds a figure for the lost, duplicated and refused reports, which must be 0.
    pub(super) fn close(
        self,
        bench: &mut BenchmarkContext,
        command: &'static str,
        rest: &NodeRestClient,
    ) -> anyhow::Result<Arc<AckedCalls>> {
        bench.doing("counting what became of the reports");
        let (calls, reports) = self.load.end()?;
        bench.runtime.block_on(self.fleet.drained())?;
        let refused: u64 = self.fleet.members.iter().map(|member| member.gateway.status().dead_letters_ever).sum();
        let versions = rest.reported_versions(&self.site)?;
        let mut lost = 0;
        let mut doubled = 0;
        for (member, reports) in self.fleet.members.iter().zip(reports.iter().copied()) {
            let effects = effects(member.devices.iter().map(TwinId::as_str), reports, &versions);
            (lost, doubled) = (lost + effects.0, doubled + effects.1);
        }
        bench.runtime.block_on(self.fleet.shutdown());
        let name = format!("lost, taken twice or refused, of {} reports", reports.iter().sum::<u64>());
        let figure = MeasuredFigure::once(command, name, "", (lost + doubled + refused) as f64)
            .target(FigureTarget::AtMost(0.0));
        bench.figures.push(figure.note(format!("{lost} lost, {doubled} taken twice, {refused} refused for good")));
        Ok(calls)
    }
}

/// Returns reports per second: the requested rate, or half the throughput measured with a similar store in a short run.
pub(super) fn half_load(
    bench: &mut BenchmarkContext,
    members: &ClusterNodes,
    command: &'static str,
    asked: Option<u32>,
) -> anyhow::Result<f64> {
    if let Some(per_s) = asked {
        return Ok(f64::from(per_s));
    }
    let fleet = gateways(bench, members, SITE)?;
    bench.doing("what the nodes take, shortly");
    let runtime = bench.runtime.handle();
    let reporters = fleet.reporters(BATCH, bench.plan.in_flight, ReportStyle::Documents);
    let (loaded, _) = runtime.block_on(closed_loop(reporters, bench.plan.warm_up, bench.plan.write_slice, || {}))?;
    runtime.block_on(fleet.drained())?;
    fleet.check()?;
    runtime.block_on(fleet.shutdown());
    let taken = MeasuredFigure::once(command, "reports that the nodes take", "/s", loaded.per_s());
    bench.figures.push(taken.note("half of it is the load"));
    Ok(loaded.per_s() / 2.0)
}

/// Connects ten gateways of a site, and attaches their devices.
pub(super) fn gateways(
    bench: &mut BenchmarkContext,
    members: &ClusterNodes,
    site: &str,
) -> anyhow::Result<GatewayFleet> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let devices = bench.plan.hot_per_gateway;
    open_fleet_of_site(bench, (&members.rests()[0], site), members.quic(), (GATEWAYS, devices), &documents, false)
}

/// Returns the counts of one gateway's lost and duplicated reports, derived from its twins' versions. A version starts
/// at 1 and rises by 1 with each change, and the reports went to the devices round-robin.
fn effects<'a>(
    devices: impl ExactSizeIterator<Item = &'a str>,
    reports: u64,
    versions: &HashMap<String, u64>,
) -> (u64, u64) {
    let count = devices.len() as u64;
    let differ = devices.zip(0..).map(|(device, at)| {
        let made = (reports + count - 1 - at) / count;
        let took_effect = versions.get(device).map_or(0, |version| version.saturating_sub(1));
        (made.saturating_sub(took_effect), took_effect.saturating_sub(made))
    });
    differ.fold((0, 0), |sum, device| (sum.0 + device.0, sum.1 + device.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_without_an_effect_is_lost_and_one_with_two_is_taken_twice() {
        let versions = [("a", 4), ("b", 3), ("c", 4)].map(|(device, version)| (device.to_owned(), version)).into();
        let effects = |devices: &[&str], reports| effects(devices.iter().copied(), reports, &versions);
        // Seven reports: three by the first device, and two by each of the others.
        assert_eq!(effects(&["a", "b", "b"], 7), (0, 0));
        assert_eq!(effects(&["b", "c", "unknown"], 7), (3, 1));
    }
}
