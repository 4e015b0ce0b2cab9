//! Figures of a measurement that is repeated, such as the duration of a failover.

use crate::measure::{MedianWithRange, quantile};
use crate::output::{FigureTarget, MeasuredFigure};

/// The machine's stalls during the repetitions of a benchmark.
pub(super) struct RepeatedRunFigures {
    pub(super) command: &'static str,
    /// The longest stall of the machine in each repetition, in milliseconds.
    pub(super) still_ms: Vec<f64>,
}

impl RepeatedRunFigures {
    /// Returns two figures: the median with its range, and the p90. If the machine stalled in any repetition, a note
    /// gives the result without those repetitions.
    pub(super) fn figures(
        &self,
        name: &str,
        unit: &'static str,
        each: Vec<f64>,
        target: FigureTarget,
    ) -> [MeasuredFigure; 2] {
        let calm: Vec<f64> =
            each.iter().zip(&self.still_ms).filter(|(_, still_ms)| **still_ms <= 0.0).map(|(each, _)| *each).collect();
        let p90 = MeasuredFigure::once(self.command, format!("{name}: p90"), unit, quantile(&each, 0.9));
        let disturbed = each.len() - calm.len();
        let mut figure = MeasuredFigure::new(self.command, name, unit, each).varying().target(target);
        if disturbed > 0 {
            let without =
                if calm.is_empty() { "nothing is left".to_owned() } else { MedianWithRange::of(calm).to_string() };
            figure = figure.note(format!("without the {disturbed} at which the machine stood still: {without}"));
        }
        [figure, p90]
    }

    /// Returns the figure for the machine's stalls.
    pub(super) fn still(&self) -> MeasuredFigure {
        MeasuredFigure::new(self.command, "the machine stood still", "ms", self.still_ms.clone()).varying()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repetitions_with_a_machine_stall_are_noted_but_still_counted() {
        let runs = RepeatedRunFigures { command: "failover", still_ms: vec![0.0, 300.0, 0.0] };
        let [figure, p90] = runs.figures("first write", "s", vec![1.5, 9.0, 1.7], FigureTarget::AtMost(2.0));
        assert_eq!((figure.spread.median, figure.spread.max, p90.spread.median), (1.7, 9.0, 9.0));
        assert!(figure.note.unwrap().contains("without the 1 at which the machine stood still: 1.60 (1.50 .. 1.70)"));
    }
}
