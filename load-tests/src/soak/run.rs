//! Runs a soak: measures the node's capacity with the soak's clients, applies half of that load for the requested time,
//! and gives the verdict.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};

use super::phase::SoakPeriod;
use super::report;
use super::shared_state::SoakCounters;
use crate::bench::BenchmarkContext;
use crate::cli::SoakArgs;
use crate::document::ReportDocuments;
use crate::output::{check_writable, say};
use crate::plan::{BenchmarkPlan, DOCUMENT_BYTES};

/// A report rate above any node's capacity, which keeps the node saturated.
const TOO_MANY_PER_S: f64 = 2_000_000.0;
/// The capacity phase lasts for the soak's duration divided by this number, clamped to `CAPACITY_LASTS`.
const CAPACITY_PART: u32 = 20;
const CAPACITY_LASTS: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(60));

/// Runs the soak, and prints and writes the report. Returns `false` if a curve is not flat or another target is missed.
pub(crate) fn run(args: &SoakArgs) -> anyhow::Result<bool> {
    check_writable(args.json.as_deref())?;
    let mut bench = BenchmarkContext::new(plan(args), false, args.dir.as_deref())?;
    say(&bench.machine);
    bench.enter("soak");
    let documents = ReportDocuments::prepare(DOCUMENT_BYTES)?;
    let lasting = Duration::from_secs_f64(args.minutes * 60.0);
    let capacity_per_s = match args.rate {
        Some(_) => None,
        None => Some(capacity(&mut bench, args, &documents, lasting)?),
    };
    let rate_per_s = args.rate.or(capacity_per_s.map(|capacity| capacity / 2.0)).context("a rate")?;
    let spell = SoakPeriod::run(&mut bench, args, &documents, rate_per_s, lasting)?;
    bench.saw(&spell.used);
    report::show(&mut bench, args, &spell, capacity_per_s)
}

/// Returns the `tiny` benchmark plan for a soak of less than a minute, and otherwise the `quick` plan.
fn plan(args: &SoakArgs) -> BenchmarkPlan {
    let base = if args.minutes < 1.0 { BenchmarkPlan::tiny() } else { BenchmarkPlan::quick() };
    BenchmarkPlan { hot_per_gateway: args.devices, registered: args.registered, ..base }
}

/// Measures the reports per second that a node acks while all other clients are active too.
fn capacity(
    bench: &mut BenchmarkContext,
    args: &SoakArgs,
    documents: &Arc<ReportDocuments>,
    lasting: Duration,
) -> anyhow::Result<f64> {
    let lasting = (lasting / CAPACITY_PART).clamp(CAPACITY_LASTS.0, CAPACITY_LASTS.1);
    let spell = SoakPeriod::run(bench, args, documents, TOO_MANY_PER_S, lasting)?;
    if SoakCounters::get(&spell.scene.tally.unexpected) > 0 {
        bail!("unexpected answers while the node was asked for all it can: {:?}", spell.scene.tally.told());
    }
    Ok(spell.acked_per_s)
}
