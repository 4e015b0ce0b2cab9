//! The subcommand `cell-distance`: the ack of a store that stands beside one of three distant nodes, by the place of its cell's leader and voters.

use std::time::Duration;

use serde_json::json;
use twin_wires::TestNetwork;

use super::lines::{DelayedStoreLinks, FRONT, round_trip};
use super::operator::{add_cells, place, settled};
use crate::cluster::ClusterNodes;
use crate::cluster::args::StoreArgs;
use crate::cluster::store::begin;
use crate::output::{FigureTarget, MeasuredFigure, print_table};
use crate::stage::SITE;

const COMMAND: &str = "cell-distance";
/// Round trip between two places, in milliseconds.
const FAR_MS: u32 = 40;
/// Stretch in which acks are timed.
const TIMED: Duration = Duration::from_secs(5);

/// Measures, prints and writes; `false`: a target is missed.
pub(crate) fn run(args: &StoreArgs) -> anyhow::Result<bool> {
    let mut bench = begin(COMMAND, args)?;
    bench.doing("starting three nodes with three cells");
    let (mut founder, between_nodes) = (bench.node()?, TestNetwork::new()?);
    founder.member.advertise = Some(FRONT);
    let members = ClusterNodes::start(founder, Some(between_nodes.clone()))?;
    let cells = add_cells(&members)?;
    let (near, far) = (&cells[0], &cells[1]);
    place(&members, SITE, json!({ "cell": far }))?;
    let lines = DelayedStoreLinks::to(&members)?;
    lines.set(&[FAR_MS, 0, FAR_MS]);
    between_nodes.set_weather(round_trip(FAR_MS));
    let mut store = lines.open_store(&mut bench, &members, SITE)?;

    bench.doing("led from afar");
    let from_afar = store.go_on_for(TIMED)?;
    bench.doing("led from beside the store");
    place(&members, SITE, json!({ "cell": near }))?;
    settled(&members, SITE, |place| place["cell"] == **near)?;
    let from_beside = store.go_on_for(TIMED)?;
    bench.doing("with a second voter beside the store");
    members.set_apart(1)?;
    members.set_apart(2)?;
    let with_voter = store.go_on_for(TIMED)?;

    let calls = store.close(&mut bench, COMMAND, &members.rests()[0])?;
    let median_ms = |(from, to)| calls.latencies(from, to).ms(0.5);
    let figure =
        |how: &str, stretch| MeasuredFigure::once(COMMAND, format!("median ack, {how}"), "ms", median_ms(stretch));
    let afar = [median_ms(from_afar)];
    bench.figures.extend([
        figure("led from afar", from_afar),
        figure("led from beside the store", from_beside)
            .target(FigureTarget::AtMost(45.0))
            .share_of("from afar", &afar),
        figure("with two voters beside it", with_voter).target(FigureTarget::AtMost(5.0)).share_of("from afar", &afar),
    ]);
    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.json.as_deref())
}
