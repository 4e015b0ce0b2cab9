//! Reads a range of a series, at its own step or a coarser one.

use std::collections::BTreeMap;

use twin_core::duration_text;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;

use crate::limits::{BLOCK_STEPS, SERIES_BLOCKS_MAX, SERIES_POINTS_MAX, SERIES_READ_POINTS_MAX};
use crate::points::Point;
use crate::request::SeriesView;

/// The part of a series to read. The default is its latest 288 points.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeriesRange {
    /// Includes only steps that begin at or after this time.
    pub from: Option<WallTime>,
    /// Includes only steps that begin before this time.
    pub to: Option<WallTime>,
    /// Merges steps into coarser steps of this length, aligned to the Unix epoch.
    pub step_ms: Option<u64>,
}

impl SeriesRange {
    fn contains(&self, start_s: i64) -> bool {
        let start = WallTime::new(start_s.saturating_mul(1000));
        self.from.is_none_or(|from| from <= start) && self.to.is_none_or(|to| start < to)
    }
}

impl SeriesView {
    /// Replaces `points`, which holds only the twin's current step, with the points in `range`. `row` has the points
    /// that are stored outside blocks, and `read_block` reads the points of the twin's place for a block number.
    ///
    /// # Errors
    /// The range is empty or has too many points, its step is not a positive multiple of the series' step, or
    /// `read_block` fails.
    pub fn read(
        &mut self,
        range: SeriesRange,
        row: &[Point],
        now: WallTime,
        mut read_block: impl FnMut(u32) -> Result<Vec<Point>, Refusal>,
    ) -> Result<(), Refusal> {
        let step_ms = self.step_of(range)?;
        let step_s = (step_ms / 1000).cast_signed();
        let is_latest = range == SeriesRange::default();

        let mut points = BTreeMap::new();
        // Consecutive points of one coarse step are merged first, which saves a lookup for each.
        let mut add = |all: Vec<Point>| {
            let mut all = all.into_iter().filter(|point| range.contains(point.start_s)).peekable();
            while let Some(first) = all.next() {
                let start_s = first.start_s.div_euclid(step_s) * step_s;
                let step = start_s..start_s.saturating_add(step_s);
                let rest = std::iter::from_fn(|| all.next_if(|point| step.contains(&point.start_s)));
                let point = rest.fold(Point { start_s, ..first }, Point::merged);
                points.entry(start_s).and_modify(|old: &mut Point| *old = old.merged(point)).or_insert(point);
            }
            points.len()
        };

        let current = self.points.last().copied();
        let mut oldest_of_row = i64::MIN;
        if let Some(layout) = self.blocks {
            let latest_s = current.map_or(now.get() / 1000, |point| point.start_s);
            oldest_of_row = latest_s - (layout.keep_ms / 1000).cast_signed();
            let block_at = |time: WallTime| layout.block_at(time.get().div_euclid(1000));
            let newest = range.to.map_or(i64::MAX, block_at).min(layout.block_at(latest_s).max(block_at(now)));

            // Scan further back than `keep`: the site's clock pauses during outages, so blocks can outlive `keep`.
            let kept =
                if is_latest { layout.keep_ms / self.step_ms / BLOCK_STEPS as u64 + 1 } else { 2 * SERIES_BLOCKS_MAX };
            let newest = if is_latest { layout.block_at(latest_s) } else { newest };
            let oldest = range.from.map_or(0, block_at).max(newest - kept.cast_signed());
            let enough = if is_latest { SERIES_POINTS_MAX } else { SERIES_READ_POINTS_MAX + 1 };
            for number in (oldest..=newest).rev().filter_map(|number| u32::try_from(number).ok()) {
                if add(read_block(number)?) >= enough {
                    break;
                }
            }
        }

        let current = current.map(|point| self.blocks.map_or(point, |layout| layout.rounded(point)));
        add(row.iter().copied().filter(|point| point.start_s >= oldest_of_row).chain(current).collect());
        if points.len() > SERIES_READ_POINTS_MAX {
            return Err(invalid(format!(
                "series {} has more than {SERIES_READ_POINTS_MAX} points in this range: narrow it, or give a longer step",
                self.name
            )));
        }

        let skipped = if is_latest { points.len().saturating_sub(SERIES_POINTS_MAX) } else { 0 };
        self.points = points.into_values().skip(skipped).collect();
        self.step_ms = step_ms;
        Ok(())
    }

    fn step_of(&self, range: SeriesRange) -> Result<u64, Refusal> {
        if range.from.zip(range.to).is_some_and(|(from, to)| from >= to) {
            return Err(invalid("from must be earlier than to".to_owned()));
        }
        let step_ms = range.step_ms.unwrap_or(self.step_ms);
        if step_ms == 0 || !step_ms.is_multiple_of(self.step_ms) {
            let own = duration_text::write(self.step_ms);
            return Err(invalid(format!("step must be a multiple of {own}, the step of series {}", self.name)));
        }
        Ok(step_ms)
    }
}

const fn invalid(message: String) -> Refusal {
    Refusal::Invalid { message }
}

#[cfg(test)]
mod tests {
    use twin_core::ids::{DefinitionName, SiteId};

    use super::*;
    use crate::block::BlockLayout;

    const LAYOUT: BlockLayout = BlockLayout { step_s: 300, keep_ms: 30 * 86_400_000, decimals: Some(1) };
    /// The current step: the 100th of day 10.
    const CURRENT: i64 = 10 * BLOCK_STEPS + 100;

    fn point(step: i64) -> Point {
        Point { start_s: step * 300, min: step as f64, max: step as f64, is_approximate: false }
    }

    /// Reads a range of a test series whose blocks hold every step of days 8 to 10, and whose row holds step 5.
    fn read(range: SeriesRange) -> Result<Vec<Point>, Refusal> {
        let mut view = SeriesView {
            name: DefinitionName::new("t").unwrap(),
            number: 1,
            path: String::new(),
            step_ms: 300_000,
            points: vec![point(CURRENT)],
            blocks: Some(LAYOUT),
            site: SiteId::default_site(),
            replaces: None,
            swaps: Vec::new(),
        };
        let read_block = |day: u32| {
            let steps = (i64::from(day) * BLOCK_STEPS..CURRENT).take(288);
            Ok(steps.filter(|_| day >= 8).map(point).collect())
        };
        view.read(range, &[point(5)], WallTime::new(CURRENT * 300_000), read_block).map(|()| view.points)
    }

    fn at(step: i64) -> WallTime {
        WallTime::new(step * 300_000)
    }

    #[test]
    fn a_read_without_a_range_gives_the_latest_288_points() {
        assert_eq!(read(SeriesRange::default()).unwrap(), (CURRENT - 287..=CURRENT).map(point).collect::<Vec<_>>());
    }

    #[test]
    fn a_range_crosses_blocks_and_excludes_its_end() {
        let range = SeriesRange { from: Some(at(2878)), to: Some(at(2882)), step_ms: None };
        assert_eq!(read(range).unwrap(), [2878, 2879, 2880, 2881].map(point));
    }

    #[test]
    fn a_coarser_step_merges_blocks_the_row_and_the_current_step() {
        let days = read(SeriesRange { step_ms: Some(86_400_000), ..SeriesRange::default() }).unwrap();
        let days: Vec<_> = days.iter().map(|day| (day.start_s / 86_400, day.min as i64, day.max as i64)).collect();
        assert_eq!(days, [(0, 5, 5), (8, 2304, 2591), (9, 2592, 2879), (10, 2880, CURRENT)]);
    }

    #[test]
    fn an_empty_range_and_a_step_that_would_split_steps_are_refused() {
        assert!(read(SeriesRange { from: Some(at(9)), to: Some(at(9)), step_ms: None }).is_err());
        for step_ms in [0, 60_000, 420_000] {
            assert!(read(SeriesRange { step_ms: Some(step_ms), ..SeriesRange::default() }).is_err());
        }
    }
}
