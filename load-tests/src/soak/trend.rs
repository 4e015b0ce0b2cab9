//! Decides whether a curve is flat.
//!
//! The first sixth of the samples is warm-up. The median of the last sixth is compared with that of the second sixth,
//! and a line is fitted to all points after the warm-up. Both tests are used, since each can miss a drift that the
//! other finds. Medians ignore the peaks of checkpoints and batches. A falling curve does not count as flat, since its
//! fall could hide a leak.

use serde::Serialize;

use crate::measure::MedianWithRange;

/// Number of equal parts into which a run is divided. The first is warm-up.
const PARTS: usize = 6;

/// The trend of a curve.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct CurveTrend {
    /// Median of the second sixth.
    pub(super) early: f64,
    /// Median of the last sixth.
    pub(super) late: f64,
    /// The rise, from start to end, of a line fitted through everything after the warm-up.
    pub(super) rise: f64,
    /// The highest value after the warm-up.
    pub(super) highest: f64,
}

impl CurveTrend {
    /// Computes the trend of (seconds, value) points in time order. Returns `None` if there are too few.
    pub(super) fn of(points: &[(f64, f64)]) -> Option<Self> {
        if points.len() < 2 * PARTS {
            return None;
        }
        let part = |number: usize| &points[number * points.len() / PARTS..(number + 1) * points.len() / PARTS];
        let median = |points: &[(f64, f64)]| MedianWithRange::of(points.iter().map(|point| point.1)).median;
        let warm = &points[points.len() / PARTS..];
        Some(Self {
            early: median(part(1)),
            late: median(part(PARTS - 1)),
            rise: slope(warm) * (warm[warm.len() - 1].0 - warm[0].0),
            highest: warm.iter().map(|point| point.1).fold(f64::MIN, f64::max),
        })
    }

    /// Returns the drift as a fraction of the early median. The drift is the larger of the change in the median and the
    /// fitted line's rise.
    pub(super) fn off_share(&self) -> f64 {
        self.off() / self.early.abs().max(f64::MIN_POSITIVE)
    }

    /// The drift in units of the curve.
    pub(super) fn off(&self) -> f64 {
        (self.late - self.early).abs().max(self.rise.abs())
    }
}

/// Returns the number of points to skip, so that the warm-up of the others ends when `filling` comes within 2 % of its
/// highest value. Returns 0 if that takes more than half of the run, since the growth may then never end.
pub(super) fn extra_warm_up(filling: &[(f64, f64)]) -> usize {
    let highest = filling.iter().map(|point| point.1).fold(0.0, f64::max);
    let full_at = filling[..filling.len() / 2].iter().position(|point| point.1 >= 0.98 * highest);
    full_at.map_or(0, |at| (PARTS * at).saturating_sub(filling.len()) / (PARTS - 1))
}

/// Returns the slope of the least-squares line.
fn slope(points: &[(f64, f64)]) -> f64 {
    let count = points.len() as f64;
    let mean = |of: fn(&(f64, f64)) -> f64| points.iter().map(of).sum::<f64>() / count;
    let x = mean(|point| point.0);
    let y = mean(|point| point.1);
    let mut along = 0.0;
    let mut both = 0.0;
    for point in points {
        along += (point.0 - x) * (point.0 - x);
        both += (point.0 - x) * (point.1 - y);
    }
    if along > 0.0 { both / along } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn curve(value: impl Fn(f64) -> f64) -> CurveTrend {
        let points: Vec<_> = (0..1800).map(|second| (f64::from(second), value(f64::from(second)))).collect();
        CurveTrend::of(&points).unwrap()
    }

    #[test]
    fn a_sawtooth_and_a_warm_up_are_flat() {
        let sawtooth = curve(|second| 300.0 + (second % 10.0) * 6.0);
        assert!(sawtooth.off_share() < 0.01, "{sawtooth:?}");
        let warm_up = curve(|second| if second < 290.0 { second } else { 290.0 });
        assert!(warm_up.off_share() < 0.01, "{warm_up:?}");
    }

    #[test]
    fn a_leak_of_a_fifth_is_not_flat_and_one_of_a_twentieth_is() {
        let leak = |share: f64| curve(move |second| 300.0 * (1.0 + share * second / 1800.0));
        // The medians measure the rise from the middle of the second sixth to the middle of the last sixth.
        assert!(leak(0.2).off_share() > 0.1, "{:?}", leak(0.2));
        assert!(leak(0.05).off_share() < 0.1, "{:?}", leak(0.05));
    }

    #[test]
    fn a_step_up_at_the_end_is_seen_by_the_medians_and_one_in_between_by_the_line() {
        let end = curve(|second| if second < 1450.0 { 300.0 } else { 340.0 });
        assert!(end.off_share() > 0.1, "{end:?}");
        let hill = curve(|second| if (700.0..1490.0).contains(&second) { 450.0 } else { 300.0 });
        assert!((hill.late - hill.early).abs() < 1.0 && hill.rise.abs() > 1.0, "{hill:?}");
    }

    #[test]
    fn a_budget_that_fills_in_the_first_half_is_warm_up_but_hides_no_leak() {
        let is_flat = |full_at: f64, leak_per_s: f64| {
            let point =
                |second: f64, leak_per_s: f64| (second, 300.0 + second.min(full_at) / 4.0 + second * leak_per_s);
            let points = |leak_per_s| (0..1800).map(|second| point(second.into(), leak_per_s)).collect::<Vec<_>>();
            CurveTrend::of(&points(leak_per_s)[extra_warm_up(&points(0.0))..]).unwrap().off_share() < 0.1
        };
        assert!(is_flat(700.0, 0.0));
        assert!(!is_flat(700.0, 0.1));
        assert!(!is_flat(1800.0, 0.0));
    }

    #[test]
    fn falling_curve_is_not_flat() {
        assert!(curve(|second| 400.0 - second / 10.0).off_share() > 0.1);
    }

    #[test]
    fn too_few_points_have_no_trend() {
        assert_eq!(CurveTrend::of(&[(0.0, 1.0); 11]), None);
    }
}
