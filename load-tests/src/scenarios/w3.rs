//! W3: durable updates a second of three nodes that act as one, beside one node by itself and etcd with three members.
//!
//! The load of W1, in turn on the cluster, on the single node and on etcd. All members run on this machine: each update is merged once, and
//! then written and applied three times by the same cores.

use std::time::Instant;

use crate::bench::Bench;
use crate::cluster::Members;
use crate::document::Documents;
use crate::fleet::By;
use crate::measure::Ticker;
use crate::output::figure::ratios;
use crate::output::{Figure, Target};
use crate::peers::{Beside, Kind};
use crate::plan::{BATCH, DOCUMENT_BYTES, GATEWAYS};
use crate::stage::{Stage, open_fleet};
use crate::write_load::{Loading, Slice, write_slice, write_slice_of};

/// The share of a single node's rate that three nodes must keep.
const OF_ONE_MIN: f64 = 0.35;
/// The multiple of etcd's rate that three nodes must reach.
const OF_ETCD_MIN: f64 = 5.0;

pub(super) fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let documents = Documents::prepare(DOCUMENT_BYTES)?;
    let hot = bench.plan.hot_per_gateway;
    let alone = Stage::set(bench, 0, hot, &documents)?;
    bench.doing("starting three nodes");
    let members = Members::start(bench.node()?, None)?;
    let fleet = open_fleet(bench, &members.rests()[0], members.quic(), (GATEWAYS, hot), &documents, false)?;
    let mut beside = Beside::start(bench, "W3", &[Kind::EtcdCluster], &documents)?;
    let (mut three, mut one, mut still_ms) = (Vec::new(), Vec::new(), Vec::new());
    let ticker = Ticker::begin();
    for repeat in 0..bench.plan.repeats {
        let begun = Instant::now();
        bench.doing(format!("updates of three nodes, repeat {}", repeat + 1));
        let active = members.active()?;
        let loading = Loading { fleet: &fleet, rest: &members.rests()[active], pids: members.pids(active) };
        three.push(write_slice_of(bench, &loading, BATCH, By::Documents, bench.plan.write_slice)?);
        if members.active()? != active {
            bench.notes.push(format!("W3: another node took over in repeat {}", repeat + 1));
        }
        bench.doing(format!("updates of one node, repeat {}", repeat + 1));
        one.push(write_slice(bench, &alone, BATCH, By::Documents, bench.plan.write_slice)?);
        for beside in &mut beside {
            beside.write(bench, &loading.pids)?;
        }
        still_ms.push(ticker.stood_still(begun, Instant::now()).as_secs_f64() * 1e3);
    }
    figures(bench, &three, &one, &beside);
    bench.figures.push(Figure::new("W3", "the machine stood still", "ms", still_ms).varying());
    fleet.check()?;
    bench.runtime.block_on(fleet.shutdown());
    alone.end(bench)
}

fn figures(bench: &mut Bench, three: &[Slice], one: &[Slice], beside: &[Beside]) {
    let per = |slices: &[Slice], figure: fn(&Slice) -> f64| slices.iter().map(figure).collect::<Vec<f64>>();
    let (three_per_s, one_per_s) = (per(three, Slice::updates_per_s), per(one, Slice::updates_per_s));
    let mut put = |figure: Figure| bench.figures.push(figure);
    put(Figure::new("W3", "durable updates of three nodes / one node", "x", ratios(&three_per_s, &one_per_s))
        .target(Target::AtLeast(OF_ONE_MIN)));
    for beside in beside {
        put(Figure::new("W3", "durable updates / etcd put at its best", "x", ratios(&three_per_s, beside.best()))
            .target(Target::AtLeast(OF_ETCD_MIN)));
        beside.figures("W3").into_iter().for_each(&mut put);
    }
    put(Figure::new("W3", "durable updates, three nodes", "/s", three_per_s));
    put(Figure::new("W3", "durable updates, one node", "/s", one_per_s));
    for (at, node) in ["the active node", "the first standby", "the second standby"].into_iter().enumerate() {
        let us = three.iter().map(|slice| slice.nodes_us().nth(at).unwrap_or_default()).collect();
        put(Figure::new("W3", format!("CPU of {node}"), "us/update", us));
    }
    put(Figure::new("W3", "CPU of one node by itself", "us/update", per(one, Slice::node_us)));
    put(Figure::new("W3", "CPU of ten gateways of three nodes", "us/update", per(three, Slice::gateways_us)));
    put(Figure::new("W3", "ack in the full closed loop of three nodes, p50", "ms", per(three, Slice::ack_p50_ms)));
}
