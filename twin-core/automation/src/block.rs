//! A block stores 288 consecutive time steps of one series of one twin, in about two bytes per step.
//!
//! Values are stored as scaled integers in MessagePack, because readings have few decimals, and XOR compression of
//! floats does not exploit that. Points stored before the series' `keep` was set stay in their own row and are merged
//! when the series is read, so no migration is needed. Blocks hold no summaries, so a query with a coarser step also
//! decodes every point.

use twin_core::numbers::Incarnation;
use twin_core::record;
use twin_core::recovery::CounterRaise;

use crate::limits::{BLOCK_STEPS, SERIES_DECIMALS_MAX};
use crate::points::Point;
use crate::time::SiteTime;

const MINUTE_MS: u64 = 60_000;
/// Upper bound on the magnitude of a scaled integer. Larger integers, and their differences, may not be exact as
/// floats.
const SCALED_MAX: f64 = 1e15;

/// How a series with `keep` or `decimals` is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct BlockLayout {
    /// The length of a step, in seconds.
    pub step_s: i64,
    /// How long a block is kept after its last change.
    pub keep_ms: u64,
    /// The number of decimal places to which values are rounded; `None`: values are exact.
    pub decimals: Option<u8>,
}

impl BlockLayout {
    /// The number of the block that covers the time `time_s`. Negative before 1970.
    pub const fn block_at(&self, time_s: i64) -> i64 {
        time_s.div_euclid(self.step_s * BLOCK_STEPS)
    }

    /// Rounds a point to the precision with which it is stored.
    pub fn rounded(&self, point: Point) -> Point {
        let Some(scale) = self.decimals.map(scale) else { return point };
        let round =
            |value: f64| if (value * scale).abs() < SCALED_MAX { (value * scale).round() / scale } else { value };
        Point { min: round(point.min), max: round(point.max), ..point }
    }
}

record! {
    /// The stored steps of a block. Values are delta-encoded, so that MessagePack stores a small difference in one
    /// byte.
    #[derive(Clone, Debug, PartialEq)]
    pub struct SeriesBlock {
        /// The incarnation of the twin that last wrote the block. Not read.
        pub incarnation: Incarnation,
        /// The site's time of the last change, in minutes.
        written_min: u64,
        /// The number of decimal places by which the stored integers are scaled.
        decimals: u8,
        /// The index within the block of the step that the first entry of `minima` belongs to.
        first: u16,
        /// Each minimum's difference from the previous minimum; `None` for a gap.
        minima: Vec<Option<i64>>,
        /// Each maximum's difference from its minimum, with no entries for gaps. Empty if all differences are zero.
        spans: Vec<i64>,
        /// The steps whose time is an estimate.
        approximate: Vec<u16>,
        /// The points as (step, minimum, maximum). Used instead of the scaled integers if a value has too many digits.
        floats: Vec<(u16, f64, f64)>,
    }
}

impl SeriesBlock {
    /// A block without points.
    pub const fn empty(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            written_min: 0,
            decimals: 0,
            first: 0,
            minima: Vec::new(),
            spans: Vec::new(),
            approximate: Vec::new(),
            floats: Vec::new(),
        }
    }

    /// Returns a copy of the block with `point` added. If the point's step already has a point, the two are merged.
    pub fn with(&self, layout: &BlockLayout, point: Point, now: SiteTime) -> Self {
        let point = layout.rounded(point);
        let mut points = self.points(layout, layout.block_at(point.start_s));
        match points.binary_search_by_key(&point.start_s, |point| point.start_s) {
            Ok(at) => points[at] = points[at].merged(point),
            Err(at) => points.insert(at, point),
        }
        self.with_only(layout, &points, now)
    }

    /// Returns the block with its points replaced by `points`, which must be sorted by time.
    pub fn with_only(&self, layout: &BlockLayout, points: &[Point], now: SiteTime) -> Self {
        let step = |point: &Point| point.start_s.div_euclid(layout.step_s).rem_euclid(BLOCK_STEPS) as u16;
        let mut block = Self::empty(self.incarnation);
        block.written_min = now.0.div_ceil(MINUTE_MS);
        block.approximate = points.iter().filter(|point| point.is_approximate).map(step).collect();

        let is_exact = |decimals: &u8| {
            let scale = scale(*decimals);
            points.iter().all(|point| scaled(point.min, scale).and(scaled(point.max, scale)).is_some())
        };
        let Some(decimals) = (self.decimals..=SERIES_DECIMALS_MAX).find(is_exact) else {
            block.floats = points.iter().map(|point| (step(point), point.min, point.max)).collect();
            return block;
        };

        block.decimals = decimals;
        block.first = points.first().map_or(0, step);
        let mut before = 0;
        for point in points {
            let [min, max] = [point.min, point.max].map(|value| scaled(value, scale(decimals)).unwrap_or_default());
            block.minima.resize(usize::from(step(point) - block.first), None);
            block.minima.push(Some(min - before));
            block.spans.push(max - min);
            before = min;
        }

        if block.spans.iter().all(|span| *span == 0) {
            block.spans.clear();
        }
        block
    }

    /// Decodes the block's points, oldest first. `number` is the block's number, which determines their times.
    pub fn points(&self, layout: &BlockLayout, number: i64) -> Vec<Point> {
        let point = |step: u16, min, max| Point {
            start_s: (number * BLOCK_STEPS + i64::from(step)) * layout.step_s,
            min,
            max,
            is_approximate: self.approximate.binary_search(&step).is_ok(),
        };
        let mut points: Vec<Point> = self.floats.iter().map(|(step, min, max)| point(*step, *min, *max)).collect();
        points.reserve(self.minima.len());
        let scale = scale(self.decimals);
        let mut spans = self.spans.iter().copied();
        let mut min = 0_i64;
        for (step, difference) in (self.first..BLOCK_STEPS as u16).zip(&self.minima) {
            let Some(difference) = difference else { continue };
            min = min.wrapping_add(*difference);
            let max = min.wrapping_add(spans.next().unwrap_or(0));
            points.push(point(step, min as f64 / scale, max as f64 / scale));
        }
        points
    }

    /// Returns true if the block has been unchanged for longer than `keep_ms`. Measured on the site's clock, so that a
    /// wrong wall clock cannot erase data.
    pub const fn is_expired(&self, keep_ms: u64, now: SiteTime) -> bool {
        now.since(SiteTime(self.written_min.saturating_mul(MINUTE_MS))) > keep_ms
    }

    /// Converts the block for a restored cluster: raises its incarnation number, as the restore does in the twins.
    pub fn restored(self, raise: CounterRaise) -> Self {
        Self { incarnation: raise.incarnation(self.incarnation), ..self }
    }
}

fn scale(decimals: u8) -> f64 {
    10_f64.powi(decimals.into())
}

/// Returns the integer that gives exactly `value` when divided by `scale`, or `None` if no such integer has a magnitude
/// below `SCALED_MAX`.
#[allow(clippy::float_cmp, reason = "only an exact round trip will do")]
fn scaled(value: f64, scale: f64) -> Option<i64> {
    let scaled = (value * scale).round();
    (scaled.abs() < SCALED_MAX && scaled / scale == value).then_some(scaled as i64)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    const EXACT: BlockLayout = BlockLayout { step_s: 300, keep_ms: 86_400_000, decimals: None };
    const DAY: i64 = 20_000;

    fn point(step: i64, min: f64, max: f64) -> Point {
        Point { start_s: (DAY * BLOCK_STEPS + step) * 300, min, max, is_approximate: step % 100 == 99 }
    }

    fn block(layout: &BlockLayout, points: impl IntoIterator<Item = Point>) -> SeriesBlock {
        let empty = SeriesBlock::empty(Incarnation::new(1));
        points.into_iter().fold(empty, |block, point| block.with(layout, point, SiteTime::START))
    }

    #[test]
    fn a_fridges_day_takes_at_most_2_2_bytes_a_point_with_its_key() {
        let reading = |step: i64| 4.0 + (step as f64 / 3.0).sin() * 1.73;
        let day = (0..BLOCK_STEPS).map(|step| point(step, reading(step), reading(step) + 0.37));
        let day = day.map(|point| Point { is_approximate: false, ..point });
        let block = block(&BlockLayout { decimals: Some(1), ..EXACT }, day);
        let key_bytes = 1 + "store-117\0".len() + 8 + 4 + "fridge-3512".len();
        let bytes = 1 + rmp_serde::to_vec(&block).unwrap().len() + key_bytes;
        assert!(bytes as f64 <= 2.2 * 288.0, "{bytes}");
        assert_eq!(block.points(&EXACT, DAY)[1], point(1, 4.6, 4.9));
    }

    #[test]
    fn a_block_expires_by_the_sites_clock() {
        let block = block(&EXACT, [point(0, 1.0, 1.0)]);
        assert!(!block.is_expired(EXACT.keep_ms, SiteTime::START.plus(EXACT.keep_ms)));
        assert!(block.is_expired(EXACT.keep_ms, SiteTime::START.plus(EXACT.keep_ms + MINUTE_MS + 1)));
    }

    fn value() -> impl Strategy<Value = f64> {
        prop_oneof![
            20 => (-9999..9999, 0..4_u8).prop_map(|(digits, decimals)| f64::from(digits) / scale(decimals)),
            1 => prop::sample::select(vec![1.0 / 3.0, 1e300, -9e14, 9e14, 1e-9]),
        ]
    }

    proptest! {
        #[test]
        fn exact_points_read_back_in_any_order_of_arrival(steps in prop::collection::vec((0..BLOCK_STEPS, value(), value()), 0..20)) {
            let points: Vec<Point> = steps.into_iter().map(|(step, a, b)| point(step, a.min(b), a.max(b))).collect();
            let mut expected = BTreeMap::new();
            for point in &points {
                expected.entry(point.start_s).and_modify(|old: &mut Point| *old = old.merged(*point)).or_insert(*point);
            }
            prop_assert_eq!(block(&EXACT, points).points(&EXACT, DAY), expected.into_values().collect::<Vec<_>>());
        }
    }
}
