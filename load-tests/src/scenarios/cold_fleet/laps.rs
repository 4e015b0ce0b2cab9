//! S2: three laps in which each twin reports once, with a budget that holds the fleet and with two that do not. Redis runs in turn, and with
//! `--twinds` the earlier build. S3: one lap that takes ten minutes.

use std::path::PathBuf;
use std::time::Duration;

use super::fleet::{ColdFleet, LARGE_MEMORY_BYTES, Stretch, fleet_size, report};
use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::measure::NodeResourceSampler;
use crate::measure::procfs::{resident_bytes, written_by_thread, written_bytes};
use crate::output::figure::ratios;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::peers::{PeerService, PeerServiceKind, PeerWriteLoad, WINDOWS};
use crate::plan::{BATCH, DOCUMENT_BYTES, GATEWAYS};

/// A quarter of the budget that holds the fleet.
const QUARTER_MEMORY_BYTES: u64 = LARGE_MEMORY_BYTES / 4;
const SMALL_MEMORY_BYTES: u64 = 256 << 20;
/// Reports in a batch at a fixed rate.
const PACED_BATCH: u32 = 16;
/// A million twins that each report once in ten minutes.
const TRICKLE_PER_S: f64 = 1_000_000.0 / 600.0;

/// The figures of one run of a node.
#[derive(Default)]
struct Run {
    first_per_s: f64,
    third_per_s: f64,
    bytes_per_report: f64,
    /// The peak, less the node's memory at its start.
    grown_bytes: f64,
    half_load_per_s: f64,
    half_load_p99_ms: f64,
    restart_ms: f64,
}

pub(crate) fn laps(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let earlier = bench.twinds.first().cloned();
    let present = bench.twinds.get(1).cloned();
    let [mut before, mut large, mut quarter, mut small] = [const { Vec::new() }; 4];
    let mut redis = Vec::new();
    for _ in 0..bench.plan.repeats {
        if earlier.is_some() {
            before.push(run(bench, earlier.clone(), SMALL_MEMORY_BYTES)?);
        }
        large.push(run(bench, present.clone(), LARGE_MEMORY_BYTES)?);
        redis.extend(redis_per_s(bench)?);
        quarter.push(run(bench, present.clone(), QUARTER_MEMORY_BYTES)?);
        small.push(run(bench, present.clone(), SMALL_MEMORY_BYTES)?);
    }
    let of = |runs: &[Run], figure: fn(&Run) -> f64| runs.iter().map(figure).collect::<Vec<f64>>();
    let figure = |name: &str, unit, values| MeasuredFigure::new("S2", name, unit, values);
    let first = of(&large, |run| run.first_per_s);
    let third = of(&large, |run| run.third_per_s);
    let with_quarter = of(&quarter, |run| run.third_per_s);
    let crowded = of(&small, |run| run.third_per_s);
    if !redis.is_empty() {
        bench.figures.extend([
            figure("third lap / Redis", "x", ratios(&third, &redis)).target(FigureTarget::AtLeast(0.5)),
            figure("Redis SET", "/s", redis).note(PeerServiceKind::Redis.durability()),
        ]);
    }
    if !before.is_empty() {
        let earlier_third = of(&before, |run| run.third_per_s);
        bench.figures.extend([
            figure("third lap / earlier build", "x", ratios(&third, &earlier_third)).target(FigureTarget::AtLeast(5.0)),
            figure("first lap / earlier build", "x", ratios(&first, &of(&before, |run| run.first_per_s)))
                .target(FigureTarget::AtLeast(2.0)),
            figure("1 GiB / earlier build", "x", ratios(&with_quarter, &earlier_third))
                .target(FigureTarget::AtLeast(1.0)),
            figure("256 MiB / earlier build", "x", ratios(&crowded, &earlier_third)),
            figure("earlier build", "/s", earlier_third),
            figure("written for a report, earlier build", "B", of(&before, |run| run.bytes_per_report)),
            figure("ack at half load, p99, earlier build", "ms", of(&before, |run| run.half_load_p99_ms)),
        ]);
    }
    bench.figures.extend([
        figure("first lap", "/s", first),
        figure("third lap", "/s", third),
        figure("third lap, 1 GiB", "/s", with_quarter),
        figure("third lap, 256 MiB", "/s", crowded),
        figure("written for a report", "B", of(&large, |run| run.bytes_per_report))
            .target(FigureTarget::AtMost(1500.0)),
        figure("written for a report, 256 MiB", "B", of(&small, |run| run.bytes_per_report)),
        figure("memory / budget", "x", of(&large, |run| run.grown_bytes / LARGE_MEMORY_BYTES as f64))
            .target(FigureTarget::AtMost(1.25)),
        figure("memory / budget, 1 GiB", "x", of(&quarter, |run| run.grown_bytes / QUARTER_MEMORY_BYTES as f64))
            .target(FigureTarget::AtMost(1.25)),
        figure("memory / budget, 256 MiB", "x", of(&small, |run| run.grown_bytes / SMALL_MEMORY_BYTES as f64))
            .target(FigureTarget::AtMost(1.25)),
        figure("ack at half load, p99", "ms", of(&large, |run| run.half_load_p99_ms))
            .target(FigureTarget::AtMost(10.0)),
        figure("half load", "/s", of(&large, |run| run.half_load_per_s)),
        figure("start after kill -9", "ms", of(&large, |run| run.restart_ms)).target(FigureTarget::AtMost(3000.0)),
    ]);
    Ok(())
}

/// Redis's rate over as many keys as the fleet has twins, after a warm-up that creates them. `None`: it is not run.
fn redis_per_s(bench: &mut BenchmarkContext) -> anyhow::Result<Option<f64>> {
    if !bench.peers {
        return Ok(None);
    }
    let keys_per_client = (fleet_size(bench) / u64::from(GATEWAYS)) as u32;
    let load =
        PeerWriteLoad { documents: ReportDocuments::prepare(DOCUMENT_BYTES)?, clients: GATEWAYS, keys_per_client };
    let dir = bench.directory("redis")?;
    let Some(redis) = bench.runtime.block_on(PeerService::start(PeerServiceKind::Redis, &dir, load))? else {
        bench.notes.push("S2: redis-server is not installed: skipped".to_owned());
        return Ok(None);
    };
    let [.., window] = WINDOWS;
    let lasting = bench.plan.write_slice;
    Ok(Some(bench.runtime.block_on(redis.write(window, lasting, lasting))?.per_s()))
}

fn run(bench: &mut BenchmarkContext, twind: Option<PathBuf>, memory_bytes: u64) -> anyhow::Result<Run> {
    let mut fleet = ColdFleet::start(bench, twind, memory_bytes)?;
    let pid = fleet.node.pid();
    let empty_bytes = resident_bytes(pid)?;
    let written_before = written_bytes(pid)?;
    let sampler = NodeResourceSampler::begin(pid, &fleet.rest);
    let mut clients = fleet.connect(bench, BATCH, bench.plan.in_flight)?;
    // Where the twins do not fit, every lap is like the first, and a part of it will do.
    let fits = memory_bytes == LARGE_MEMORY_BYTES;
    let lap = Stretch {
        reports: fleet.count,
        lasting_max: if fits { Duration::MAX } else { bench.plan.write_slice },
        per_s: None,
    };
    let mut laps = Vec::new();
    for number in 1..=3 {
        let measured = bench.runtime.block_on(report(&mut clients, lap))?;
        bench.doing(format!("lap {number} with {} MiB: {:.0} updates/s", memory_bytes >> 20, measured.per_s()));
        laps.push(measured);
    }
    fleet.wait_for_checkpoint()?;
    let reports: u64 = laps.iter().map(|lap| lap.operations).sum();
    let bytes_per_report = (written_bytes(pid)? - written_before) as f64 / reports as f64;
    let first_per_s = laps[0].per_s();
    let third_per_s = laps[2].per_s();

    drop(clients);
    let mut clients = fleet.connect(bench, PACED_BATCH, bench.plan.in_flight)?;
    // Small batches cost more for each report, so their full load is measured by itself.
    let full_load = Stretch { lasting_max: bench.plan.write_slice, ..lap };
    let half_load_per_s = bench.runtime.block_on(report(&mut clients, full_load))?.per_s() / 2.0;
    // Long enough for a checkpoint to begin, and to be under way at the kill.
    let half_load = Stretch { per_s: Some(half_load_per_s), reports: fleet.count + fleet.count / 4, ..lap };
    let half_load_p99_ms = bench.runtime.block_on(report(&mut clients, half_load))?.latencies.ms(0.99);
    let grown_bytes = sampler.end()?.resident_bytes.saturating_sub(empty_bytes) as f64;
    fleet.node.kill()?;
    fleet.node = fleet.spec.start()?;
    let restart_ms = fleet.node.ready_after().as_secs_f64() * 1e3;
    bench.doing(format!(
        "{bytes_per_report:.0} bytes a report, {:.0} MB, restart in {restart_ms:.0} ms",
        grown_bytes / 1e6
    ));
    fleet.end()?;
    Ok(Run { first_per_s, third_per_s, bytes_per_report, grown_bytes, half_load_per_s, half_load_p99_ms, restart_ms })
}

pub(crate) fn trickle(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let fleet = ColdFleet::start(bench, None, LARGE_MEMORY_BYTES)?;
    let pid = fleet.node.pid();
    let counts = || {
        let entry_bytes = fleet.rest.metrics()?.sum("twinmesh_log_entry_bytes_total");
        anyhow::Ok((written_bytes(pid)? as f64, written_by_thread(pid, "twin-checkpoint")? as f64 + entry_bytes))
    };
    let before = counts()?;
    let mut clients = fleet.connect(bench, 1, 16)?;
    bench.doing(format!("{} reports at {TRICKLE_PER_S:.0} a second", fleet.count));
    let stretch = Stretch { reports: fleet.count, lasting_max: Duration::MAX, per_s: Some(TRICKLE_PER_S) };
    let reports = bench.runtime.block_on(report(&mut clients, stretch))?.operations as f64;
    fleet.wait_for_checkpoint()?;
    let after = counts()?;
    bench.figures.extend([
        MeasuredFigure::once("S3", "written for a report", "B", (after.0 - before.0) / reports),
        MeasuredFigure::once("S3", "the same without the log's padding", "B", (after.1 - before.1) / reports)
            .target(FigureTarget::AtMost(2000.0)),
    ]);
    fleet.end()
}
