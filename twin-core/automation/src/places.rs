//! Joins the tenures of twins into **places**, such as a fridge whose controller was replaced twice.
//!
//! Blocks of readings are stored by twin id, and departures determine which place they belong to. Keying blocks by
//! place would need a migration, and a lookup for each report. Only the step in which a device leaves is split between
//! places.
//!
//! **Invariant:** each moment of a twin id belongs to one tenure, and each tenure to one place. Neither depends on
//! later changes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use twin_core::ids::TwinId;
use twin_core::numbers::WallTime;

use crate::departure::Departure;

const EARLIEST: WallTime = WallTime::new(i64::MIN);

/// The tenures of one twin id in a site, oldest first, each represented by the departure that ends it. An existing
/// twin's current tenure ends at [`Timeline::OPEN`].
#[derive(Debug, Default)]
pub struct Timeline(pub Vec<Departure>);

impl Timeline {
    /// The sentinel end time of a tenure that has not ended.
    pub const OPEN: WallTime = WallTime::new(i64::MAX);

    /// The index of the tenure at a time. Times after the last tenure map to that tenure.
    pub fn index_at(&self, at: WallTime) -> usize {
        self.0.partition_point(|end| end.at <= at).min(self.0.len().saturating_sub(1))
    }

    /// The index of the tenure to which a block's step belongs. A stored step may contain a departure, and then belongs
    /// to the earlier tenure.
    pub fn index_of_step(&self, start_s: i64, step_s: i64) -> usize {
        let first = self.index_at(WallTime::new(start_s.saturating_mul(1000)));
        let last = self.index_at(WallTime::new(start_s.saturating_add(step_s).saturating_mul(1000).saturating_sub(1)));
        let split = (first..last).rfind(|at| self.0[*at].leaves_place() && self.0[*at].incarnation.is_some());
        split.map_or(first, |at| at + 1)
    }
}

/// One tenure of a twin id.
#[derive(Clone, Debug)]
pub struct Tenure<'a> {
    /// The twin.
    pub twin: &'a TwinId,
    /// The index in the id's timeline.
    pub index: usize,
    /// The tenure's time range. The first tenure of an id has no known start.
    pub time: Range<WallTime>,
    /// The snapshot of the twin at the end of the tenure.
    pub end: &'a Departure,
}

/// The tenures of one place, oldest first. There is at least one.
#[derive(Debug)]
pub struct Place<'a>(pub Vec<Tenure<'a>>);

impl<'a> Place<'a> {
    /// The latest tenure.
    pub fn last(&self) -> &Tenure<'a> {
        &self.0[self.0.len() - 1]
    }

    /// The replaced devices, latest first, each with the time of its replacement.
    pub fn swaps(&self) -> Vec<(TwinId, WallTime)> {
        let swaps = self.0.windows(2).rev().filter(|pair| pair[0].twin != pair[1].twin);
        swaps.map(|pair| (pair[0].twin.clone(), pair[0].time.end)).collect()
    }
}

/// Identifies a tenure by its twin id and its index in that id's timeline.
type TenureKey<'a> = (&'a TwinId, usize);

/// Groups the tenures into places, ordered by their last tenures. With `rejoins`, a twin that was deleted and recreated
/// with the same title keeps its place.
pub fn places(timelines: &BTreeMap<TwinId, Timeline>, rejoins: bool) -> Vec<Place<'_>> {
    let all = || timelines.iter().flat_map(|(twin, timeline)| (0..timeline.0.len()).map(move |index| (twin, index)));
    let tenure = |(twin, index)| tenure(timelines, (twin, index));

    let mut claims: Vec<_> = all().filter_map(|own| Some((replaced_by(timelines, own)?, own))).collect();
    claims.sort();
    let mut previous = BTreeMap::new();
    let mut continued = BTreeSet::new();
    for ((_, replaced), own) in claims {
        if continued.insert(replaced) {
            previous.insert(own, replaced);
        }
    }

    for (twin, index) in all().filter(|(_, index)| *index > 0) {
        let ends = &timelines[twin].0;
        let before = &ends[index - 1];
        // A twin that is created with an outdated tag `replaces` does not take another twin's place.
        let is_outdated = ends[index].is_before_creation() && !previous.contains_key(&(twin, index + 1));
        let own = ends.get(index + usize::from(is_outdated)).filter(|own| !own.is_before_creation());
        let has_same_title = own.is_some_and(|own| own.title == before.title);
        let stays =
            !before.leaves_place() || before.is_before_creation() || has_same_title && (rejoins || !before.is_deletion);
        if stays && !previous.contains_key(&(twin, index)) && continued.insert((twin, index - 1)) {
            previous.insert((twin, index), (twin, index - 1));
        }
    }

    let place = |last| {
        let mut tenures: Vec<_> =
            std::iter::successors(Some(last), |own| previous.get(own).copied()).map(tenure).collect();
        tenures.reverse();
        Place(tenures)
    };
    all().filter(|own| !continued.contains(own)).map(place).collect()
}

fn tenure<'a>(timelines: &'a BTreeMap<TwinId, Timeline>, (twin, index): TenureKey<'a>) -> Tenure<'a> {
    let ends = &timelines[twin].0;
    let start = index.checked_sub(1).map_or(EARLIEST, |before| ends[before].at);
    Tenure { twin, index, time: start..ends[index].at, end: &ends[index] }
}

/// Finds the deleted twin whose place a tenure claims, and the time between that deletion and the claim. A moved twin
/// keeps its tag `replaces`, so claims can compete; the claim nearest in time wins.
fn replaced_by<'a>(
    timelines: &'a BTreeMap<TwinId, Timeline>,
    (twin, index): TenureKey<'a>,
) -> Option<(u64, TenureKey<'a>)> {
    let ends = &timelines[twin].0;
    let before = index.checked_sub(1).map(|before| &ends[before]);
    let arrival = before.and_then(|before| Some((before.at, before.takes_over.as_ref()?)));
    // A stored departure may lack `takes_over`, so fall back to the tag `replaces`.
    let tagged = ends[index].replaces.as_ref().filter(|_| before.is_none_or(|before| before.is_deletion));
    let (former, timeline) = timelines.get_key_value(arrival.map(|(_, (former, _))| former).or(tagged)?)?;
    let is_meant = |end: &Departure| match arrival {
        Some((_, (_, wanted))) => wanted.zip(end.incarnation).is_none_or(|(wanted, own)| wanted == own),
        None => end.incarnation.is_none(),
    };
    // Consider only deletions that precede the successor's own deletion, so that the chain of predecessors has no
    // cycles.
    let left_at = ends[index..].iter().find(|end| end.is_deletion).map_or(Timeline::OPEN, |end| end.at);
    let deletions =
        timeline.0.iter().enumerate().filter(|(_, end)| end.is_deletion && end.at < left_at && is_meant(end));
    let near = arrival.map_or(left_at, |(at, _)| at);
    deletions.map(|(index, end)| (end.at.get().abs_diff(near.get()), (former, index))).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A departure with only its first three fields.
    fn short(at: WallTime, replaces: Option<&str>) -> Departure {
        rmp_serde::from_slice(&rmp_serde::to_vec(&(at, "Dairy", replaces)).unwrap()).unwrap()
    }

    fn present(replaces: Option<&str>) -> Departure {
        Departure::open(replaces.map(|id| id.parse().unwrap()))
    }

    #[test]
    fn a_chain_of_short_departures_keeps_its_joins_when_its_first_device_is_used_again() {
        let timelines = [
            ("a", vec![short(WallTime::new(10_500), None), present(None)]),
            ("b", vec![short(WallTime::new(20_500), Some("a"))]),
            ("c", vec![present(Some("b"))]),
        ];
        let timelines: BTreeMap<TwinId, _> = timelines.map(|(id, ends)| (id.parse().unwrap(), Timeline(ends))).into();
        let names = |place: &Place<'_>| place.0.iter().map(|tenure| tenure.twin.as_str()).collect::<String>();
        assert_eq!(places(&timelines, true).iter().map(names).collect::<Vec<_>>(), ["a", "abc"]);
        let first = timelines.values().next().unwrap();
        assert_eq!([0, 10, 20].map(|start_s| first.index_of_step(start_s, 10)), [0, 0, 1]);
    }
}
