//! W3: durable updates per second of a three-node cluster, compared with a single node and a three-member etcd.
//!
//! W1's load runs in turn on the cluster, on the single node and on etcd. All members run on this machine: each update
//! is merged once, and then written and applied three times by the same cores.

use std::time::Instant;

use crate::bench::BenchmarkContext;
use crate::cluster::ClusterNodes;
use crate::document::ReportDocuments;
use crate::fleet::ReportStyle;
use crate::measure::MachineStallDetector;
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::peers::{ComparedPeer, PeerServiceKind};
use crate::plan::{BATCH, DOCUMENT_BYTES, GATEWAYS};
use crate::stage::{NodeWithFleet, open_fleet};
use crate::write_load::{WriteLoadMeasurement, WriteLoadSetup, write_slice, write_slice_of};

/// Minimum throughput of three nodes, as a fraction of a single node's throughput.
const OF_ONE_MIN: f64 = 0.35;
/// The multiple of etcd's rate that three nodes must reach.
const OF_ETCD_MIN: f64 = 5.0;

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let hot = bench.plan.hot_per_gateway;
    let alone = NodeWithFleet::set(bench, 0, hot, &documents)?;
    bench.doing("starting three nodes");
    let members = ClusterNodes::start(bench.node()?, None)?;
    let fleet = open_fleet(bench, &members.rests()[0], members.quic(), (GATEWAYS, hot), &documents, false)?;
    let mut beside = ComparedPeer::start(bench, "W3", &[PeerServiceKind::EtcdCluster], &documents)?;

    let mut three = Vec::new();
    let mut one = Vec::new();
    let mut still_ms = Vec::new();
    let ticker = MachineStallDetector::begin();
    for repeat in 0..bench.plan.repeats {
        let begun = Instant::now();
        bench.doing(format!("updates of three nodes, repeat {}", repeat + 1));
        let active = members.active()?;
        let loading = WriteLoadSetup { fleet: &fleet, rest: &members.rests()[active], pids: members.pids(active) };
        three.push(write_slice_of(bench, &loading, BATCH, ReportStyle::Documents, bench.plan.write_slice)?);
        if members.active()? != active {
            bench.notes.push(format!("W3: another node took over in repeat {}", repeat + 1));
        }
        bench.doing(format!("updates of one node, repeat {}", repeat + 1));
        one.push(write_slice(bench, &alone, BATCH, ReportStyle::Documents, bench.plan.write_slice)?);
        for beside in &mut beside {
            beside.write(bench, &loading.pids)?;
        }
        still_ms.push(ticker.stood_still(begun, Instant::now()).as_secs_f64() * 1e3);
    }

    figures(bench, &three, &one, &beside);
    bench.figures.push(MeasuredFigure::new("W3", "the machine stood still", "ms", still_ms).varying());

    fleet.check()?;
    bench.runtime.block_on(fleet.shutdown());
    alone.end(bench)
}

fn figures(
    bench: &mut BenchmarkContext,
    three: &[WriteLoadMeasurement],
    one: &[WriteLoadMeasurement],
    beside: &[ComparedPeer],
) {
    let per = |slices: &[WriteLoadMeasurement], figure: fn(&WriteLoadMeasurement) -> f64| {
        slices.iter().map(figure).collect::<Vec<f64>>()
    };
    let three_per_s = per(three, WriteLoadMeasurement::updates_per_s);
    let one_per_s = per(one, WriteLoadMeasurement::updates_per_s);

    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    put(MeasuredFigure::new("W3", "durable updates of three nodes / one node", "x", ratios(&three_per_s, &one_per_s))
        .target(FigureTarget::AtLeast(OF_ONE_MIN)));
    for beside in beside {
        put(MeasuredFigure::new(
            "W3",
            "durable updates / etcd put at its best",
            "x",
            ratios(&three_per_s, beside.best()),
        )
        .target(FigureTarget::AtLeast(OF_ETCD_MIN)));
        beside.figures("W3").into_iter().for_each(&mut put);
    }

    put(MeasuredFigure::new("W3", "durable updates, three nodes", "/s", three_per_s));
    put(MeasuredFigure::new("W3", "durable updates, one node", "/s", one_per_s));

    for (at, node) in ["the active node", "the first standby", "the second standby"].into_iter().enumerate() {
        let us = three.iter().map(|slice| slice.nodes_us().nth(at).unwrap_or_default()).collect();
        put(MeasuredFigure::new("W3", format!("CPU of {node}"), "us/update", us));
    }
    put(MeasuredFigure::new("W3", "CPU of one node by itself", "us/update", per(one, WriteLoadMeasurement::node_us)));
    put(MeasuredFigure::new(
        "W3",
        "CPU of ten gateways of three nodes",
        "us/update",
        per(three, WriteLoadMeasurement::gateways_us),
    ));
    put(MeasuredFigure::new(
        "W3",
        "ack in the full closed loop of three nodes, p50",
        "ms",
        per(three, WriteLoadMeasurement::ack_p50_ms),
    ));
}
