//! D2: the overnight price change as one change of many twins, beside the same through `batchUpdate` (D1), each on a new node.

use super::batch_prices::{PriceChangeRoute, change_prices};
use crate::bench::BenchmarkContext;
use crate::output::{FigureTarget, MeasuredFigure};

/// Goal for the time and for the other traffic's p99, against those of a batch.
const TIMES_MAX: f64 = 1.5;

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let (batch, change) =
        (change_prices(bench, PriceChangeRoute::Batch)?, change_prices(bench, PriceChangeRoute::Change)?);
    let times = |name, of_change: f64, of_batch: f64| {
        MeasuredFigure::once("D2", name, "x", of_change / of_batch.max(1e-6)).target(FigureTarget::AtMost(TIMES_MAX))
    };
    bench.figures.extend([
        times("until the last is applied, by a change / by a batch", change.applied_s, batch.applied_s),
        times("p99 of other traffic, beside a change / beside a batch", change.p99_ms, batch.p99_ms),
        MeasuredFigure::once("D2", "until the last is applied, by a change", "s", change.applied_s),
        MeasuredFigure::once("D2", "until the last is applied, by a batch", "s", batch.applied_s),
        MeasuredFigure::once("D2", "p99 of other traffic beside a change", "ms", change.p99_ms),
        MeasuredFigure::once("D2", "p99 of other traffic beside a batch", "ms", batch.p99_ms),
    ]);
    Ok(())
}
