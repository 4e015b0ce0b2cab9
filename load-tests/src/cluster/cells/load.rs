//! The subcommand `cell-load`: CPU that the busiest node takes for an update at full load, with the stores spread over cells and with all in one.

use anyhow::Context as _;
use serde_json::json;

use super::args::CellLoadArgs;
use super::operator::{add_cells, place, start};
use crate::bench::BenchmarkContext;
use crate::cluster::ClusterNodes;
use crate::cluster::store::begin;
use crate::document::ReportDocuments;
use crate::fleet::{GatewayFleet, ReportStyle};
use crate::measure::{CpuTimeMeter, closed_loop};
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure, print_table};
use crate::plan::{BATCH, DOCUMENT_BYTES, GATEWAYS};
use crate::stage::open_fleet_of_site;

const COMMAND: &str = "cell-load";
/// Turns of both clusters.
const REPEATS: usize = 3;

/// A cluster with a store for each node but the first.
struct ClusterWithStores {
    members: ClusterNodes,
    stores: Vec<GatewayFleet>,
}

impl ClusterWithStores {
    fn open(bench: &mut BenchmarkContext, nodes: usize, has_cells: bool) -> anyhow::Result<Self> {
        let members = start(bench.node()?, nodes)?;
        let cells = if has_cells { add_cells(&members)? } else { Vec::new() };
        let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
        let size = (GATEWAYS.div_ceil(nodes as u32 - 1), bench.plan.hot_per_gateway);
        let open = |at: usize| {
            let site = format!("store-{at}");
            if let Some(cell) = cells.get(at) {
                place(&members, &site, json!({ "cell": cell }))?;
            }
            open_fleet_of_site(bench, (&members.rests()[0], &site), members.quic(), size, &documents, false)
        };
        let stores = (0..nodes - 1).map(open).collect::<anyhow::Result<_>>()?;
        Ok(Self { members, stores })
    }

    /// Loads it fully for a while: updates a second, and microseconds of the busiest node for one.
    fn load(&self, bench: &BenchmarkContext) -> anyhow::Result<(f64, f64)> {
        let reporters =
            self.stores.iter().flat_map(|store| store.reporters(BATCH, bench.plan.in_flight, ReportStyle::Documents));
        let pids = self.members.pids(0);
        let (mut watch, mut cpu) = (None, None);
        let mark = || match watch.take() {
            None => watch = Some(CpuTimeMeter::begin(&pids)),
            Some(watch) => cpu = Some(watch.and_then(|watch| watch.end())),
        };
        let (loaded, _) = bench.runtime.block_on(closed_loop(
            reporters.collect(),
            bench.plan.warm_up,
            bench.plan.write_slice,
            mark,
        ))?;
        let cpu = cpu.context("the load did not end")??;
        for store in &self.stores {
            bench.runtime.block_on(store.drained())?;
            store.check()?;
        }
        let busiest_s = cpu.pids_s.iter().copied().fold(0.0, f64::max);
        Ok((loaded.per_s(), busiest_s / cpu.lasted_s / loaded.per_s() * 1e6))
    }
}

/// Measures, prints and writes; `false`: a target is missed.
pub(crate) fn run(args: &CellLoadArgs) -> anyhow::Result<bool> {
    let (mut bench, nodes) = (begin(COMMAND, &args.store)?, usize::from(args.nodes));
    bench.doing(format!("starting two clusters of {nodes} nodes"));
    let chains =
        [ClusterWithStores::open(&mut bench, nodes, true)?, ClusterWithStores::open(&mut bench, nodes, false)?];
    let (mut several, mut one) = (Vec::new(), Vec::new());
    for repeat in 1..=REPEATS {
        bench.doing(format!("full load, repeat {repeat}"));
        several.push(chains[0].load(&bench)?);
        one.push(chains[1].load(&bench)?);
    }
    for store in chains.iter().flat_map(|chain| &chain.stores) {
        bench.runtime.block_on(store.shutdown());
    }
    let ((several_per_s, several_us), (one_per_s, one_us)): ((Vec<_>, Vec<_>), (Vec<_>, Vec<_>)) =
        (several.into_iter().unzip(), one.into_iter().unzip());
    let less = MeasuredFigure::new(
        COMMAND,
        format!("CPU of the busiest node, {nodes} cells / one"),
        "x",
        ratios(&several_us, &one_us),
    );
    bench.figures.extend([
        less.target(FigureTarget::AtMost(if nodes < 6 { 0.75 } else { 0.4 })),
        MeasuredFigure::new(COMMAND, "CPU of the busiest node with cells", "us/update", several_us),
        MeasuredFigure::new(COMMAND, "CPU of the busiest node with one", "us/update", one_us),
        MeasuredFigure::new(COMMAND, "durable updates with cells", "/s", several_per_s)
            .share_of("those with one", &one_per_s),
    ]);
    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.store.json.as_deref())
}
