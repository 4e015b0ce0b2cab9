//! A figure: its measured value, its target, and its ratio to a baseline.

use serde::Serialize;

use crate::measure::MedianWithRange;

/// The target for a figure.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FigureTarget {
    AtLeast(f64),
    AtMost(f64),
}

impl FigureTarget {
    /// Returns whether the median meets the target.
    pub(crate) fn is_reached(self, median: f64) -> bool {
        match self {
            Self::AtLeast(bound) => median >= bound,
            Self::AtMost(bound) => median <= bound,
        }
    }
}

impl std::fmt::Display for FigureTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AtLeast(bound) => write!(f, ">= {bound}"),
            Self::AtMost(bound) => write!(f, "<= {bound}"),
        }
    }
}

/// The ratio of a figure to a baseline, or to the same figure of a peer system.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct BaselineRatio {
    pub(crate) of: String,
    #[serde(flatten)]
    pub(crate) spread: MedianWithRange,
}

/// A measured figure, shown as one line of the table.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct MeasuredFigure {
    pub(crate) scenario: &'static str,
    pub(crate) name: String,
    pub(crate) unit: &'static str,
    #[serde(flatten)]
    pub(crate) spread: MedianWithRange,
    pub(crate) repeats: Vec<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) target: Option<FigureTarget>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reached: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) share: Option<BaselineRatio>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) note: Option<String>,
    /// Whether the repeats are expected to differ, so that their spread does not count as noise.
    #[serde(skip)]
    pub(crate) varies: bool,
}

impl MeasuredFigure {
    /// Creates a figure from its repeats.
    pub(crate) fn new(scenario: &'static str, name: impl Into<String>, unit: &'static str, repeats: Vec<f64>) -> Self {
        let spread = MedianWithRange::of(repeats.iter().copied());
        Self {
            scenario,
            name: name.into(),
            unit,
            spread,
            repeats,
            target: None,
            reached: None,
            share: None,
            note: None,
            varies: false,
        }
    }

    /// A figure that was measured once.
    pub(crate) fn once(scenario: &'static str, name: impl Into<String>, unit: &'static str, value: f64) -> Self {
        Self::new(scenario, name, unit, vec![value])
    }

    /// Sets the figure's target.
    pub(crate) fn target(mut self, target: FigureTarget) -> Self {
        self.reached = Some(!self.repeats.is_empty() && target.is_reached(self.spread.median));
        self.target = Some(target);
        self
    }

    /// Sets the figure's ratio to a baseline. If both have the same number of repeats, they are compared pairwise,
    /// since they were interleaved.
    pub(crate) fn share_of(mut self, of: impl Into<String>, baseline: &[f64]) -> Self {
        let spread = ratio(&self.repeats, baseline);
        self.share = Some(BaselineRatio { of: of.into(), spread });
        self
    }

    /// Marks the repeats as separate events, such as takeovers, whose spread is expected and does not count as noise.
    pub(crate) fn varying(mut self) -> Self {
        self.varies = true;
        self
    }

    /// Adds a note that a reader needs to understand the figure.
    pub(crate) fn note(mut self, note: impl Into<String>) -> Self {
        self.note = Some(note.into());
        self
    }
}

/// Summarises the ratios of `of` to `to`: repeat by repeat if both have equally many repeats, and otherwise as the
/// ratio of their medians.
pub(crate) fn ratio(of: &[f64], to: &[f64]) -> MedianWithRange {
    MedianWithRange::of(ratios(of, to))
}

/// Like [`ratio`], but returns the individual ratios.
pub(crate) fn ratios(of: &[f64], to: &[f64]) -> Vec<f64> {
    let divide = |of: f64, to: f64| if to > 0.0 { of / to } else { 0.0 };
    if of.len() == to.len() {
        of.iter().zip(to).map(|(of, to)| divide(*of, *to)).collect()
    } else {
        vec![divide(MedianWithRange::of(of.iter().copied()).median, MedianWithRange::of(to.iter().copied()).median)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_taken_repeat_by_repeat() {
        let figure = MeasuredFigure::new("W1", "updates", "/s", vec![10.0, 30.0]).share_of("redis", &[20.0, 30.0]);
        let share = figure.share.unwrap().spread;
        assert!((share.min - 0.5).abs() < 1e-9 && (share.max - 1.0).abs() < 1e-9);
    }

    #[test]
    fn a_target_is_reached_by_the_median() {
        let at_least = |bound| {
            MeasuredFigure::new("W1", "x", "x", vec![1.0, 2.0, 9.0]).target(FigureTarget::AtLeast(bound)).reached
        };
        assert_eq!((at_least(2.0), at_least(2.1)), (Some(true), Some(false)));
        let nothing = MeasuredFigure::new("W1", "x", "x", vec![]).target(FigureTarget::AtMost(5.0));
        assert_eq!(nothing.reached, Some(false), "a figure without repeats must miss its target");
    }
}
