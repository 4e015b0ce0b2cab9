//! Scenarios S2 and S3. In a lap, every twin reports once.
//!
//! S2 runs three laps under each of three memory budgets: the fleet fits as active twins, fits only as packed twins, or
//! does not fit. Runs alternate with Redis (under the largest budget) and, with `--twinds`, with the earlier build. S3
//! runs one lap that takes ten minutes.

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

/// A memory budget that holds a million packed twins, assuming 800,000 per GiB.
const PACKED_MEMORY_BYTES: u64 = 1280 << 20;
const SMALL_MEMORY_BYTES: u64 = 256 << 20;
/// The report rate of a million twins that each report once in ten minutes.
const TRICKLE_PER_S: f64 = 1_000_000.0 / 600.0;

/// The figures of one run of a node.
#[derive(Default)]
struct Run {
    first_per_s: f64,
    third_per_s: f64,
    bytes_per_report: f64,
    /// Peak resident memory, minus the node's memory at startup.
    grown_bytes: f64,
    /// Twins in memory after the last lap.
    resident: f64,
    restart_ms: f64,
}

pub(crate) fn laps(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    // Each pair of goals gives the minimum rates in the first and the third lap, as multiples of the rates of the
    // earlier build (0.2.0).
    for (memory_bytes, goals) in
        [(PACKED_MEMORY_BYTES, [1.0, 2.5]), (LARGE_MEMORY_BYTES, [2.0, 0.97]), (SMALL_MEMORY_BYTES, [1.0, 1.0])]
    {
        let mut runs = Vec::new();
        let mut before = Vec::new();
        let mut redis = Vec::new();
        for _ in 0..bench.plan.repeats {
            runs.push(run(bench, bench.twinds.get(1).cloned(), memory_bytes)?);
            if let Some(earlier) = bench.twinds.first().cloned() {
                before.push(run(bench, Some(earlier), memory_bytes)?);
            }
            if memory_bytes == LARGE_MEMORY_BYTES {
                redis.extend(redis_per_s(bench)?);
            }
        }
        bench.figures.extend(figures(memory_bytes, goals, [&runs, &before], &redis));
    }
    Ok(())
}

fn figures(memory_bytes: u64, goals: [f64; 2], builds: [&[Run]; 2], redis: &[f64]) -> Vec<MeasuredFigure> {
    let budget = memory_bytes as f64;
    let figure = |name: &str, unit, values| {
        MeasuredFigure::new("S2", format!("{name}, {} MiB", memory_bytes >> 20), unit, values)
    };
    let of = |value: &dyn Fn(&Run) -> f64| builds.map(|runs| runs.iter().map(value).collect::<Vec<f64>>());
    let compared = |name, unit, [now, before]: [Vec<f64>; 2]| {
        let figure = figure(name, unit, now);
        if before.is_empty() { figure } else { figure.share_of("the earlier build", &before) }
    };

    let mut all = Vec::new();
    let laps = [("first lap", of(&|run| run.first_per_s)), ("third lap", of(&|run| run.third_per_s))];
    for ((name, [now, before]), goal) in laps.iter().zip(goals) {
        all.push(figure(name, "/s", now.clone()));
        if !before.is_empty() {
            all.push(
                figure(&format!("{name} / earlier build"), "x", ratios(now, before))
                    .target(FigureTarget::AtLeast(goal)),
            );
        }
    }

    if !redis.is_empty() {
        let [third, _] = of(&|run| run.third_per_s);
        all.push(figure("third lap / Redis", "x", ratios(&third, redis)).target(FigureTarget::AtLeast(0.5)));
    }
    if memory_bytes == PACKED_MEMORY_BYTES {
        let per_gib = of(&|run| run.resident * f64::from(1 << 30) / budget);
        all.push(compared("resident twins", "/GiB", per_gib).target(FigureTarget::AtLeast(800_000.0)));
    }

    all.extend([
        compared("written for a report", "B", of(&|run| run.bytes_per_report)),
        compared("memory / budget", "x", of(&|run| run.grown_bytes / budget)).target(FigureTarget::AtMost(1.1)),
        compared("start after kill -9", "ms", of(&|run| run.restart_ms)).target(FigureTarget::AtMost(3000.0)),
    ]);
    all
}

/// Measures Redis's rate over as many keys as the fleet has twins, after a warm-up that creates them. Returns `None` if
/// Redis is skipped.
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
    // If the twins do not fit in memory, every lap is like the first, so a partial lap suffices.
    let fits = memory_bytes >= PACKED_MEMORY_BYTES;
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
    let metrics = fleet.rest.metrics()?;
    let resident = metrics.sum("twinmesh_packed_twins").max(metrics.sum("twinmesh_grains_active"));
    fleet.wait_for_checkpoint()?;
    let reports: u64 = laps.iter().map(|lap| lap.operations).sum();
    let bytes_per_report = (written_bytes(pid)? - written_before) as f64 / reports as f64;
    let first_per_s = laps[0].per_s();
    let third_per_s = laps[2].per_s();

    // Leave log entries for the restart to apply.
    bench.runtime.block_on(report(&mut clients, Stretch { lasting_max: 2 * bench.plan.write_slice, ..lap }))?;
    let grown_bytes = sampler.end()?.resident_bytes.saturating_sub(empty_bytes) as f64;
    fleet.node.kill()?;
    fleet.node = fleet.spec.start()?;
    let restart_ms = fleet.node.ready_after().as_secs_f64() * 1e3;
    bench.doing(format!(
        "{resident} resident, {bytes_per_report:.0} bytes a report, {:.0} MB, restart in {restart_ms:.0} ms",
        grown_bytes / 1e6
    ));
    fleet.end()?;
    Ok(Run { first_per_s, third_per_s, bytes_per_report, grown_bytes, resident, restart_ms })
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
