//! The stored points of a twin's series.

use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::view::Scalar;

use crate::limits::SERIES_POINTS_MAX;

record! {
    /// The extremes of a value within one step.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub struct Point {
        /// The beginning of the step, in seconds since 1970.
        pub start_s: i64,
        /// The lowest value.
        pub min: f64,
        /// The highest value.
        pub max: f64,
        /// The time of one of the values is an estimate.
        pub is_approximate: bool = false,
    }
}

/// Converts a value to a number for a chart; `true` is 1.
pub(crate) fn number(value: Scalar<'_>) -> Option<f64> {
    match value {
        Scalar::Integer(value) => Some(value as f64),
        Scalar::Float(value) => Some(value),
        Scalar::Bool(value) => Some(u8::from(value).into()),
        _ => None,
    }
}

impl Point {
    /// The point of one reading; `None` if the value is neither a number nor a boolean.
    pub(crate) fn of(value: Scalar<'_>, at: WallTime, step_ms: u64, is_approximate: bool) -> Option<Self> {
        let step_s = (step_ms / 1000).cast_signed();
        let start_s = at.get().div_euclid(1000 * step_s) * step_s;
        number(value).map(|value| Self { start_s, min: value, max: value, is_approximate })
    }

    /// Widens the point to cover `other`, a point of the same step.
    pub(crate) fn merged(self, other: Self) -> Self {
        let is_approximate = self.is_approximate || other.is_approximate;
        Self { start_s: self.start_s, min: self.min.min(other.min), max: self.max.max(other.max), is_approximate }
    }
}

/// Finds the current step of a series among a twin's `steps`.
pub(crate) fn step_of(steps: &[(u64, Point)], series: u64) -> Option<Point> {
    steps.iter().find(|(number, _)| *number == series).map(|(_, point)| *point)
}

/// Marks all of a twin's series as unconfirmed, so that polls do not confirm values that may be outdated.
pub(crate) fn withdraw_confirmation(steps: &[(u64, Point)], unconfirmed: &mut Vec<u64>) {
    *unconfirmed = steps.iter().map(|(number, _)| *number).collect();
}

record! {
    /// The completed steps of a twin's series. The current steps are in its agenda.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub struct SeriesPoints {
        /// Each series by its number, with its points in order of time.
        series: Vec<(u64, Vec<Point>)>,
    }
}

impl SeriesPoints {
    /// Adds a point, or merges it into the existing point of its step. A full series drops its oldest point. However,
    /// if the added point is the oldest and the newest point lies after `now_s`, the newest point is dropped instead,
    /// so that points from a wrong wall clock cannot displace all others.
    pub fn add(&mut self, number: u64, point: Point, now_s: i64) {
        let at = self.series.iter().position(|(own, _)| *own == number).unwrap_or_else(|| {
            self.series.push((number, Vec::new()));
            self.series.len() - 1
        });
        let points = &mut self.series[at].1;
        match points.binary_search_by_key(&point.start_s, |point| point.start_s) {
            Ok(at) => points[at] = points[at].merged(point),
            Err(at) => {
                points.insert(at, point);
                if points.len() > SERIES_POINTS_MAX {
                    let is_ahead = at == 0 && points[SERIES_POINTS_MAX].start_s > now_s;
                    points.remove(if is_ahead { SERIES_POINTS_MAX } else { 0 });
                }
            }
        }
    }

    /// Removes a series.
    pub fn remove(&mut self, number: u64) {
        self.series.retain(|(own, _)| *own != number);
    }

    /// The points of a series, oldest first.
    pub fn of(&self, number: u64) -> &[Point] {
        self.series.iter().find(|(own, _)| *own == number).map_or(&[], |(_, points)| points)
    }

    /// Returns true if no series is stored.
    pub fn is_empty(&self) -> bool {
        self.series.is_empty()
    }
}
