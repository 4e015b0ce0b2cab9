//! The report of a soak: figures with their targets, curves, and the verdict.

use std::sync::atomic::AtomicU64;

use anyhow::Context as _;
use serde::Serialize;

use super::phase::SoakPeriod;
use super::samples::{ResourceSamples, SampledQuantity};
use super::shared_state::SoakCounters;
use super::trend::CurveTrend;
use crate::bench::BenchmarkContext;
use crate::cli::SoakArgs;
use crate::machine::MachineDescription;
use crate::output::{FigureTarget, MeasuredFigure, print_table, say};

/// Maximum drift of a sampled quantity during the soak, in percent of its early median.
const OFF_PERCENT_MAX: f64 = 10.0;
/// Maximum drift of the number of open files, as an absolute count. The number fluctuates as connections open and
/// close.
const OPEN_FILES_OFF_MAX: f64 = 40.0;
/// Minimum fraction of the scheduled reports that must be acked.
const ACKED_SHARE_MIN: f64 = 0.95;
/// Maximum number of points of a curve in the JSON.
const DRAWN_MAX: usize = 180;
const MB: f64 = 1e6;

#[derive(Serialize)]
struct SoakReport<'a> {
    machine: &'a MachineDescription,
    command: String,
    flat: bool,
    noise: &'a [String],
    unexpected: &'a [String],
    figures: &'a [MeasuredFigure],
    curves: Vec<ResourceCurve>,
}

#[derive(Serialize)]
struct ResourceCurve {
    of: &'static str,
    trend: Option<CurveTrend>,
    /// Pairs of the time in seconds since the start and the sampled value.
    points: Vec<(f64, f64)>,
}

/// Prints and writes the report. Returns whether all targets are met.
pub(super) fn show(
    bench: &mut BenchmarkContext,
    args: &SoakArgs,
    spell: &SoakPeriod,
    capacity_per_s: Option<f64>,
) -> anyhow::Result<bool> {
    let samples = &spell.samples;
    let tally = &spell.scene.tally;
    judged(bench, samples);
    done(bench, spell, capacity_per_s);
    let flat = bench.figures.iter().all(|figure| figure.reached != Some(false));

    print_table(&bench.figures);
    let told = tally.told();
    say("");
    for what in &told {
        say(format_args!("unexpected: {what}"));
    }
    let noise = bench.noise();
    for noise in &noise {
        say(format_args!("noise: {noise}"));
    }
    say(format_args!("{}, {} looks at the node", if flat { "FLAT" } else { "NOT FLAT" }, samples.len()));

    if let Some(file) = &args.json {
        let curve = |what: SampledQuantity| ResourceCurve {
            of: what.name(),
            trend: samples.trend(what),
            points: samples.drawn(what, DRAWN_MAX),
        };
        let written = SoakReport {
            machine: &bench.machine,
            command: std::env::args().skip(1).collect::<Vec<_>>().join(" "),
            flat,
            noise: &noise,
            unexpected: &told,
            figures: &bench.figures,
            curves: SampledQuantity::ALL.map(curve).into(),
        };
        std::fs::write(file, serde_json::to_string_pretty(&written)? + "\n")
            .with_context(|| format!("cannot write {}", file.display()))?;
    }

    Ok(flat)
}

/// Adds the figures for the sampled quantities, which must stay flat or bounded.
fn judged(bench: &mut BenchmarkContext, samples: &ResourceSamples) {
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    let early_and_late = |trend: &CurveTrend, by: f64, unit: &str| {
        let CurveTrend { early, late, rise, highest } = trend;
        format!(
            "median of the second sixth {:.1}{unit}, of the last {:.1}{unit}; a line rises by {:.1}{unit}; highest {:.1}{unit}",
            early / by,
            late / by,
            rise / by,
            highest / by
        )
    };

    for what in [
        SampledQuantity::Resident,
        SampledQuantity::Anonymous,
        SampledQuantity::StateFile,
        SampledQuantity::StateTables,
        SampledQuantity::LogFile,
    ] {
        let trend = samples.trend(what);
        let off = trend.map(|trend| trend.off_share() * 100.0);
        let figure = MeasuredFigure::new("soak", format!("{}, off by", what.name()), "%", off.into_iter().collect());
        let figure = figure.target(FigureTarget::AtMost(OFF_PERCENT_MAX));
        put(match &trend {
            Some(trend) => figure.note(early_and_late(trend, MB, " MB")),
            None => figure.note("too few looks"),
        });
    }

    if let Some(trend) = samples.trend(SampledQuantity::OpenFiles) {
        put(MeasuredFigure::once("soak", "open files, off by", "", trend.off())
            .target(FigureTarget::AtMost(OPEN_FILES_OFF_MAX))
            .note(early_and_late(&trend, 1.0, "")));
    }

    for what in
        [SampledQuantity::Grains, SampledQuantity::Sessions, SampledQuantity::Connections, SampledQuantity::Observers]
    {
        if let Some(trend) = samples.trend(what) {
            let name = format!("{}, median of the last sixth", what.name());
            put(MeasuredFigure::once("soak", name, "", trend.late).note(early_and_late(&trend, 1.0, "")));
        }
    }
    for what in [SampledQuantity::Directory, SampledQuantity::Dirty, SampledQuantity::Log, SampledQuantity::Admitted] {
        if let Some(trend) = samples.trend(what) {
            let name = format!("{}, median of the last sixth", what.name());
            put(MeasuredFigure::once("soak", name, "MB", trend.late / MB).note(early_and_late(&trend, MB, " MB")));
        }
    }
}

/// Adds the figures that count the clients' actions, and the failures that must not occur.
fn done(bench: &mut BenchmarkContext, spell: &SoakPeriod, capacity_per_s: Option<f64>) {
    let tally = &spell.scene.tally;
    let mut put = |figure: MeasuredFigure| bench.figures.push(figure);
    let count = |count: &AtomicU64| SoakCounters::get(count) as f64;
    let due = count(&tally.due).max(1.0);

    if let Some(capacity) = capacity_per_s {
        put(MeasuredFigure::once("soak", "reports that it can take, before", "/s", capacity)
            .note("on a node of its own, from the same clients"));
    }
    put(MeasuredFigure::once("soak", "reports due", "/s", spell.rate_per_s));
    put(MeasuredFigure::once("soak", "reports acked", "/s", count(&tally.acked) / spell.lasted_s).note(format!(
        "{:.0} in all, {:.0} found no gateway with room",
        count(&tally.acked),
        count(&tally.skipped)
    )));
    put(MeasuredFigure::once("soak", "reports acked / due", "x", count(&tally.acked) / due)
        .target(FigureTarget::AtLeast(ACKED_SHARE_MIN)));
    let acks = tally.acks.lock();
    put(MeasuredFigure::once("soak", "ack p50", "ms", acks.ms(0.5)).note("from when it was due"));
    put(MeasuredFigure::once("soak", "ack p99", "ms", acks.ms(0.99)));
    drop(acks);

    put(MeasuredFigure::once(
        "soak",
        "the node took",
        "cores",
        spell.used.pids_s.iter().sum::<f64>() / spell.used.lasted_s,
    ));
    put(MeasuredFigure::once("soak", "the clients took", "cores", spell.used.own_s / spell.used.lasted_s));

    for (name, value, note) in [
        ("reporting gateways came", count(&tally.visits), format!("{} new names", count(&tally.new_names))),
        (
            "gateways passed by",
            count(&tally.passed),
            format!(
                "{} vanished; {} sessions in all",
                count(&tally.vanished),
                spell.rise("twinmesh_quic_sessions_total")
            ),
        ),
        ("twins made", count(&tally.twins_made), format!("{} deleted", count(&tally.twins_deleted))),
        (
            "activations",
            spell.rise("twinmesh_grain_activations_total"),
            format!("{} passivations", spell.rise("twinmesh_grain_passivations_total")),
        ),
        ("desired changes taken over", count(&tally.applied), String::new()),
        (
            "REST clients",
            count(&tally.clients),
            format!(
                "{} requests, {} of them refused; {} left in the middle of one",
                count(&tally.requests),
                count(&tally.refused),
                count(&tally.broken_off)
            ),
        ),
        ("event streams", count(&tally.streams), format!("{} events", count(&tally.events))),
        ("items of batches", count(&tally.items), String::new()),
    ] {
        let figure = MeasuredFigure::once("soak", name, "", value);
        put(if note.is_empty() { figure } else { figure.note(note) });
    }

    put(MeasuredFigure::once("soak", "unexpected answers", "", count(&tally.unexpected))
        .target(FigureTarget::AtMost(0.0)));
    put(MeasuredFigure::once("soak", "sessions, connections and observers left behind", "", spell.left_behind())
        .target(FigureTarget::AtMost(0.0)));
    put(MeasuredFigure::once("soak", "resident when everybody has gone", "MB", spell.resident_after() / MB));
}
