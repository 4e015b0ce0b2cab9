//! Turns a device's points into daily extremes and gaps, without I/O.

use std::ops::Range;

use twin_automation::{Alarm, AlarmSource, LimitHistory, Point};
use twin_core::numbers::WallTime;

/// A period without readings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The gap's start and end.
    pub time: Range<WallTime>,
    /// The cause.
    pub cause: GapCause,
}

/// The cause of a gap, as far as the record shows one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GapCause {
    /// A gateway, or a bus that several devices share, was offline.
    Outage,
    /// The device was offline, or its sensor was faulty.
    Fault,
    /// The readings are older than the series' `keep`.
    Expiry,
    /// The readings were lost by restoring an earlier backup.
    Restore,
    /// The series did not select the device.
    Excluded,
    /// The site was closed with the device switched off, or had not opened yet.
    Closed,
    /// No alarm explains the gap.
    Unknown,
}

impl GapCause {
    /// The cause's name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Outage => "outage",
            Self::Fault => "fault",
            Self::Expiry => "expiry",
            Self::Restore => "restore",
            Self::Excluded => "excluded",
            Self::Closed => "closed",
            Self::Unknown => "unknown",
        }
    }
}

/// The period that a report covers.
pub(super) struct Period {
    /// The start of each local day, and the end of the last.
    pub(super) boundaries: Vec<WallTime>,
    pub(super) step_ms: i64,
    /// The gap threshold: a period without readings counts as a gap only if it is longer than this.
    pub(super) gap_ms: i64,
}

/// The readings of one device.
#[derive(Clone, Debug, Default)]
pub(super) struct Readings {
    /// The minimum and maximum of each day; empty if the period has no points.
    pub(super) days: Vec<Option<(f64, f64)>>,
    /// Like `days`, without the steps that span midnight or whose time is an estimate.
    exact: Vec<Option<(f64, f64)>>,
    /// The start of the earliest step, even if that is outside the period.
    pub(super) first: Option<WallTime>,
    /// The time ranges that have readings.
    covered: Vec<Range<i64>>,
    /// The limits against which added points are checked.
    limits: LimitHistory,
    /// The end of the report's period, which may fall within a step of the series.
    until: WallTime,
    /// Milliseconds outside the limits, per day.
    outside_ms: Vec<i64>,
    /// The end time of each gapless sequence of readings whose last step is outside the limits.
    outside_ends: Vec<i64>,
}

fn widen(range: &mut Option<(f64, f64)>, by: Option<(f64, f64)>) {
    *range = range.iter().copied().chain(by).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
}

impl Readings {
    pub(super) fn new(limits: LimitHistory, until: WallTime) -> Self {
        Self { limits, until, ..Self::default() }
    }

    /// Adds points; sorted input is fastest. A step that spans midnight counts for both days.
    pub(super) fn add(&mut self, period: &Period, points: impl IntoIterator<Item = Point>) {
        let days = period.boundaries.len() - 1;
        let mut day = 0;
        for point in points {
            let start = point.start_s.saturating_mul(1000);
            let end = start.saturating_add(period.step_ms);
            self.first = self.first.into_iter().chain([WallTime::new(start)]).min();
            if end <= period.boundaries[0].get() || period.boundaries[days].get() <= start {
                continue;
            }

            self.days.resize(days, None);
            self.exact.resize(days, None);
            if !(period.boundaries[day].get()..period.boundaries[day + 1].get()).contains(&start) {
                day = period.boundaries.partition_point(|at| at.get() <= start).clamp(1, days) - 1;
            }
            let overlaps =
                |day: &usize| period.boundaries[*day].get() < end && start < period.boundaries[day + 1].get();
            for day in (day..days).take_while(overlaps) {
                widen(&mut self.days[day], Some((point.min, point.max)));
                if !point.is_approximate
                    && period.boundaries[day].get() <= start
                    && end <= period.boundaries[day + 1].get()
                {
                    widen(&mut self.exact[day], Some((point.min, point.max)));
                }
            }

            match self.covered.last_mut() {
                Some(last) if (last.start..=last.end + period.gap_ms).contains(&start) => {
                    let outside_since = self.outside_ends.pop_if(|at| *at == last.end);
                    last.end = last.end.max(end);
                    if let Some(since) = outside_since {
                        self.add_outside(period, since..start);
                    }
                }
                _ => self.covered.push(start..end),
            }

            let [min, max] =
                self.limits.iter().find(|(until, _)| start < until.get()).map_or([None; 2], |(_, own)| *own);
            if min.is_some_and(|min| point.min < min) || max.is_some_and(|max| point.max > max) {
                self.add_outside(period, start..end.min(self.until.get()));
                self.outside_ends.push(end);
            }
        }
    }

    fn add_outside(&mut self, period: &Period, time: Range<i64>) {
        self.outside_ms.resize(period.boundaries.len() - 1, 0);
        let first = period.boundaries.partition_point(|at| at.get() <= time.start).saturating_sub(1);
        let days = period.boundaries.windows(2).zip(&mut self.outside_ms).skip(first);
        for (day, total) in days.take_while(|(day, _)| day[0].get() < time.end) {
            *total += (time.end.min(day[1].get()) - time.start.max(day[0].get())).max(0);
        }
    }

    /// Minutes outside the limits, per day; empty if no reading was outside the limits. A step outside the limits
    /// counts in full. So does the time from that step to the next reading, unless that time is a gap.
    pub(super) fn outside_minutes(&mut self, period: &Period) -> Vec<u64> {
        self.covered.sort_unstable_by_key(|run| run.start);
        for end in std::mem::take(&mut self.outside_ends) {
            let next = self.covered.get(self.covered.partition_point(|run| run.start < end)).map(|run| run.start);
            self.add_outside(period, end..next.filter(|next| next - end <= period.gap_ms).unwrap_or(end));
        }
        self.outside_ms.iter().map(|ms| ms.cast_unsigned().div_ceil(60_000)).collect()
    }

    /// Adds the readings of another tenure of the same place.
    pub(super) fn merge(&mut self, other: Self) {
        for (own, others) in [(&mut self.days, other.days), (&mut self.exact, other.exact)] {
            own.resize(own.len().max(others.len()), None);
            own.iter_mut().zip(others).for_each(|(own, other)| widen(own, other));
        }
        self.first = self.first.into_iter().chain(other.first).min();
        self.covered.extend(other.covered);
        self.outside_ends.extend(other.outside_ends);
        self.outside_ms.resize(self.outside_ms.len().max(other.outside_ms.len()), 0);
        self.outside_ms.iter_mut().zip(other.outside_ms).for_each(|(own, other)| *own += other);
    }

    /// The indexes of the days whose minimum or maximum may have been measured on another day.
    pub(super) fn approximate_days(&self) -> Vec<usize> {
        (0..self.days.len()).filter(|day| self.days[*day] != self.exact[*day]).collect()
    }

    /// The number of gapless sequences of readings, which bounds the number of gaps.
    pub(super) const fn runs(&self) -> usize {
        self.covered.len()
    }

    /// Returns the gaps in the range `within`, in order. Readings before `kept_from` may have expired. A gap after
    /// `kept_from` is split at the `known` ranges, which supply their own cause; `explain` finds the cause of the
    /// remaining parts.
    pub(super) fn gaps(
        &mut self,
        period: &Period,
        (within, kept_from): (Range<WallTime>, WallTime),
        known: &[(Range<WallTime>, GapCause)],
        explain: impl Fn(&Range<WallTime>) -> GapCause,
    ) -> Vec<Gap> {
        self.covered.sort_unstable_by_key(|run| run.start);
        let end = within.end.get();
        let mut from = within.start.get();
        let mut gaps = Vec::new();

        for run in self.covered.iter().chain([&(end..end)]) {
            let to = run.start.min(end);
            if to - from > period.gap_ms {
                let split = if from == within.start.get() { kept_from.get().clamp(from, to) } else { from };
                let time = WallTime::new(split)..WallTime::new(to);
                gaps.extend(
                    (from < split).then(|| Gap { time: WallTime::new(from)..time.start, cause: GapCause::Expiry }),
                );

                let mut start = time.start;
                while start < time.end {
                    let inside = known.iter().find(|(own, _)| own.contains(&start));
                    let next = known.iter().map(|(own, _)| own.start).filter(|at| start < *at).min();
                    let part = start..inside.map(|(own, _)| own.end).or(next).map_or(time.end, |end| end.min(time.end));
                    start = part.end;
                    gaps.push(Gap { cause: inside.map_or_else(|| explain(&part), |(_, cause)| *cause), time: part });
                }
            }
            from = from.max(run.end);
        }
        gaps
    }
}

/// Infers the cause of a gap from the alarms of its device and of its site. Alarms explain a gap only if they were open
/// for at least `(gap length - grace_ms) / 2` of it. `grace_ms` is the delay before such an alarm opens.
pub(super) fn cause(gap: &Range<WallTime>, of_device: &[Alarm], of_site: &[Alarm], grace_ms: i64) -> GapCause {
    let explain = |alarms: &[Alarm], is_relevant: fn(&Alarm) -> bool| {
        let overlap = |alarm: &Alarm| {
            let until = alarm.cleared.as_ref().map_or(gap.end, |stamp| stamp.at).min(gap.end);
            (until.get() - alarm.opened_at.max(gap.start).get()).max(0)
        };
        let open_ms: i64 = alarms.iter().filter(|alarm| is_relevant(alarm)).map(overlap).sum();
        open_ms > 0 && 2 * open_ms >= gap.end.get() - gap.start.get() - grace_ms
    };
    if explain(of_device, |alarm| ["device-offline", "sensor-fault"].contains(&alarm.name.as_str())) {
        GapCause::Fault
    } else if explain(of_site, |alarm| {
        alarm.name.ends_with("-offline") && alarm.audience.is_none() || alarm.source == AlarmSource::Rule
    }) {
        GapCause::Outage
    } else {
        GapCause::Unknown
    }
}

#[cfg(test)]
mod tests {
    use twin_automation::Stamp;
    use twin_core::alarm::Severity;

    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn hour(hour: i64) -> WallTime {
        WallTime::new(hour * HOUR_MS)
    }

    fn alarm(name: &str, hours: Range<i64>) -> Alarm {
        let open = Alarm::new(1, AlarmSource::System, name.to_owned(), Severity::Major, hour(hours.start));
        Alarm { cleared: Some(Stamp { at: hour(hours.end), by: None }), ..open }
    }

    #[test]
    fn a_slow_probe_is_outside_its_limit_until_its_next_reading_but_not_during_a_gap() {
        let period = Period { boundaries: [0, 24, 48].map(hour).into(), step_ms: HOUR_MS / 12, gap_ms: HOUR_MS / 2 };
        let point = |(minute, max): (i64, f64)| Point { start_s: minute * 60, min: 4.0, max, is_approximate: false };
        let mut readings = Readings::new(
            vec![(hour(30), [None, Some(8.0)]), (hour(99), [None, Some(10.0)])],
            WallTime::new(2022 * 60_000),
        );
        // Add the unfinished step first, since a report reads it before the blocks.
        readings.add(&period, [(2020, 12.0)].map(point));
        readings.add(
            &period,
            [(100, 9.0), (1410, 8.0), (1430, 9.0), (1450, 9.0), (1470, 4.0), (1980, 9.0), (2000, 11.0)].map(point),
        );
        assert_eq!(readings.outside_minutes(&period), [5 + 10, 30 + 22]);
    }

    #[test]
    fn a_day_is_approximate_if_its_extreme_is_from_a_step_across_midnight() {
        let period = Period { boundaries: [1, 25, 49, 73].map(hour).into(), step_ms: 2 * HOUR_MS, gap_ms: 2 * HOUR_MS };
        let point = |at: i64| Point {
            start_s: at * 3600,
            min: 4.0,
            max: if at == 24 { 15.0 } else { 4.0 },
            is_approximate: false,
        };
        let mut readings = Readings::default();
        readings.add(&period, (0..74).step_by(2).map(point));
        assert_eq!(readings.approximate_days(), [0, 1]);
    }

    #[test]
    fn points_become_days_and_gaps_with_their_causes() {
        // The second day has 23 hours.
        let period = Period { boundaries: [0, 24, 47, 71].map(hour).into(), step_ms: HOUR_MS, gap_ms: HOUR_MS };
        let point = |at: i64| Point { start_s: at * 3600, min: at as f64, max: at as f64, is_approximate: false };
        let mut readings = Readings::default();
        readings.add(&period, (40..=47).chain(49..50).chain(60..62).chain([80]).map(point));
        let mut replaced = Readings::default();
        replaced.add(&period, (10..30).map(point));
        readings.merge(replaced);
        assert_eq!(readings.days, [Some((10.0, 23.0)), Some((24.0, 46.0)), Some((47.0, 61.0))]);

        let of_device = [alarm("sensor-fault", 50..60)];
        let of_site = [alarm("gateway-offline", 31..40), alarm("gateway-offline", 63..64), alarm("box-fault", 0..71)];
        let gaps =
            readings.gaps(&period, (hour(0)..hour(71), hour(4)), &[(hour(6)..hour(12), GapCause::Restore)], |gap| {
                cause(gap, &of_device, &of_site, 0)
            });
        let found: Vec<_> = gaps
            .iter()
            .map(|gap| (gap.time.start.get() / HOUR_MS, gap.time.end.get() / HOUR_MS, gap.cause.name()))
            .collect();
        assert_eq!(
            found,
            [
                (0, 4, "expiry"),
                (4, 6, "unknown"),
                (6, 10, "restore"),
                (30, 40, "outage"),
                (50, 60, "fault"),
                (62, 71, "unknown")
            ]
        );
    }
}
