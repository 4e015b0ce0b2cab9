//! The data of a plot, before it is rendered.

use serde::Serialize;

/// An axis.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PlotAxis {
    /// The label, including the unit.
    pub(crate) label: String,
    /// Whether the scale is logarithmic. A logarithmic axis omits values that are not positive.
    pub(crate) log: bool,
}

impl PlotAxis {
    pub(crate) fn linear(label: impl Into<String>) -> Self {
        Self { label: label.into(), log: false }
    }

    pub(crate) fn log(label: impl Into<String>) -> Self {
        Self { label: label.into(), log: true }
    }
}

/// A line with its points.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PlotSeries {
    pub(crate) name: String,
    pub(crate) points: Vec<(f64, f64)>,
}

impl PlotSeries {
    pub(crate) fn new(name: impl Into<String>, points: Vec<(f64, f64)>) -> Self {
        Self { name: name.into(), points }
    }
}

/// A line plot.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Plot {
    /// The name of the plot's file, without `.svg`.
    pub(crate) file: &'static str,
    pub(crate) title: String,
    pub(crate) x: PlotAxis,
    pub(crate) y: PlotAxis,
    pub(crate) series: Vec<PlotSeries>,
}
