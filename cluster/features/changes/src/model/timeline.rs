//! A change's progress over time: a bounded number of samples, in memory.

use std::collections::BTreeMap;

use twin_core::numbers::WallTime;

use super::ChangeTwinCounts;
use crate::limits::CHANGE_SAMPLES_MAX;

/// The counts of a change at one time. Twins whose wave has not started are not counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeSample {
    /// When the twins were counted.
    pub at: WallTime,
    /// The wave at that time, zero-based.
    pub wave: u32,
    /// Twins whose device has applied the change, or that are superseded.
    pub done: u64,
    /// Twins whose device has not answered.
    pub open: u64,
    /// Twins whose device has rejected the change, or whose call has failed or has an unknown outcome.
    pub failed: u64,
}

/// The samples of a change's progress. A leader recounts only the current wave, so a sample combines that count with
/// the latest counts of earlier waves.
#[derive(Debug, Default)]
pub(crate) struct ChangeProgressTimeline {
    /// Latest tally of each wave.
    waves: BTreeMap<u32, ChangeTwinCounts>,
    samples: Vec<ChangeSample>,
}

impl ChangeProgressTimeline {
    /// Records the tallies of the given waves. Adds a sample if the tallies of all waves up to `present` are known, and
    /// any count differs from the last sample.
    pub(crate) fn note(&mut self, at: WallTime, present: u32, waves: BTreeMap<u32, ChangeTwinCounts>) {
        self.waves.extend(waves);

        let mut all = ChangeTwinCounts::default();
        for wave in 0..=present {
            let Some(tally) = self.waves.get(&wave) else { return };
            all.add_all(tally);
        }
        let done = all.applied + all.superseded;
        let failed = all.rejected + all.failed + all.unknown;
        let sample = ChangeSample { at, wave: present, done, open: all.open(), failed };

        // A count of an earlier wave may finish after the current wave's first count, and is then stale.
        let is_stale = |last: &ChangeSample| last.wave > present || ChangeSample { at, ..*last } == sample;
        if self.samples.last().is_some_and(is_stale) {
            return;
        }

        self.samples.push(sample);
        if self.samples.len() > CHANGE_SAMPLES_MAX {
            // Drop the sample whose removal leaves the shortest gap. Never drop the first or the last sample, and drop
            // the first sample of a wave only as a last resort.
            let cost = |index: &usize| {
                let [before, sample, after] = [index - 1, *index, index + 1].map(|index| self.samples[index]);
                (before.wave != sample.wave, after.at.get().abs_diff(before.at.get()))
            };
            if let Some(index) = (1..self.samples.len() - 1).min_by_key(cost) {
                self.samples.remove(index);
            }
        }
    }

    /// Forgets the per-wave counts, since another leader may have advanced the waves. Keeps the samples.
    pub(crate) fn forget_waves(&mut self) {
        self.waves.clear();
    }

    /// The samples, oldest first.
    pub(crate) fn samples(&self) -> &[ChangeSample] {
        &self.samples
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(timeline: &mut ChangeProgressTimeline, at: u64, wave: u32, applied: u64) {
        timeline.note(
            WallTime::new(at.cast_signed()),
            wave,
            [(wave, ChangeTwinCounts { applied, ..ChangeTwinCounts::default() })].into(),
        );
    }

    fn done(timeline: &ChangeProgressTimeline) -> Vec<(u64, u64)> {
        timeline.samples().iter().map(|sample| (sample.at.get().unsigned_abs(), sample.done)).collect()
    }

    #[test]
    fn a_sample_sums_all_waves_so_far_and_is_left_out_where_one_is_unknown_or_nothing_changed() {
        let mut timeline = ChangeProgressTimeline::default();
        note(&mut timeline, 1, 0, 5);
        note(&mut timeline, 2, 0, 5);
        note(&mut timeline, 3, 1, 20);
        timeline.forget_waves();
        note(&mut timeline, 4, 1, 30);
        assert_eq!(done(&timeline), [(1, 5), (3, 25)]);
    }

    #[test]
    fn samples_are_bounded_and_cover_the_whole_time() {
        let mut timeline = ChangeProgressTimeline::default();
        for at in 0..5_000 {
            note(&mut timeline, at, u32::from(at >= 1_234), at);
        }
        let times: Vec<u64> = done(&timeline).into_iter().map(|(at, _)| at).collect();
        assert_eq!((times.len(), times[0], times[times.len() - 1]), (CHANGE_SAMPLES_MAX, 0, 4_999));
        assert!(times.contains(&1_234), "the first sample of a wave is kept");
        assert!(times.windows(2).all(|pair| pair[1] - pair[0] <= 3 * 5_000 / CHANGE_SAMPLES_MAX as u64), "{times:?}");
    }
}
