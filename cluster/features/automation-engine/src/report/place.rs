//! Combines the readings and alarms of a place's tenures, without I/O.

use std::collections::BTreeMap;
use std::ops::Range;

use twin_automation::limits::OFFLINE_ALARM_MS;
use twin_automation::{Alarm, Definitions, Note, OwnLimits, Place, Selector, Stamp, Tenure, Timeline};
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::site::Closure;
use twin_core::value::Members;

use super::readings::{Gap, GapCause, Period, Readings, cause};

/// The report for one place, listed under the place's latest device.
#[derive(Debug)]
#[non_exhaustive]
pub struct DeviceReport {
    /// The twin.
    pub id: TwinId,
    /// The device's title at the end of the period.
    pub title: Option<String>,
    /// The device's earlier titles within the period, oldest first, each with the time at which it was replaced.
    pub former_titles: Vec<(String, WallTime)>,
    /// When the place's record begins, if that is within the period.
    pub installed_at: Option<WallTime>,
    /// When the twin was deleted, or moved to another site or place.
    pub left_at: Option<WallTime>,
    /// The replaced devices, latest first, each with the time of its replacement.
    pub swaps: Vec<(TwinId, WallTime)>,
    /// The minimum and maximum reading of each day; empty if there are no readings.
    pub days: Vec<Option<(f64, f64)>>,
    /// The indexes of the days whose minimum or maximum may have been measured on another day.
    pub approximate: Vec<usize>,
    /// The templates' description of the series' property.
    pub description: Members,
    /// Minutes outside the limits, per day; empty if no reading was outside the limits.
    pub outside_minutes: Vec<u64>,
    /// The limits, oldest first, each with the time range in which it applied.
    pub limits: Vec<(Range<WallTime>, OwnLimits)>,
    /// The gaps, oldest first.
    pub gaps: Vec<Gap>,
    /// The alarms that were open in the period, oldest first. Their notes also list actions that were taken without a
    /// comment.
    pub alarms: Vec<Alarm>,
    /// The number of entries that were dropped because the site's record was full.
    pub dropped: u64,
}

/// The entries of the site's record that concern one twin id, or the site itself.
#[derive(Default)]
pub(super) struct Entries {
    pub(super) alarms: BTreeMap<(WallTime, u64), Alarm>,
    pub(super) notes: BTreeMap<(WallTime, u64), Vec<Note>>,
    pub(super) dropped: u64,
}

impl Entries {
    /// The alarms with their notes, oldest first.
    pub(super) fn alarms(&self) -> impl Iterator<Item = Alarm> {
        self.alarms
            .iter()
            .map(|(id, alarm)| Alarm { notes: self.notes.get(id).cloned().unwrap_or_default(), ..alarm.clone() })
    }
}

/// The site-wide data that the reports of all places are built from.
pub(super) struct SiteFacts<'a> {
    pub(super) definitions: &'a Definitions,
    pub(super) site: &'a SiteId,
    pub(super) closures: &'a [Closure],
    pub(super) series: u64,
    /// Whether the series selects all twins, because it has no `where`.
    pub(super) selects_all: bool,
    pub(super) period: &'a Period,
    pub(super) time: &'a Range<WallTime>,
    /// The start of the retention period. Earlier readings may have expired.
    pub(super) kept_from: WallTime,
    /// The site's own alarms.
    pub(super) alarms: &'a [Alarm],
    pub(super) restores: &'a [Range<WallTime>],
    pub(super) timelines: &'a BTreeMap<TwinId, Timeline>,
    pub(super) entries: &'a BTreeMap<Option<TwinId>, Entries>,
}

impl DeviceReport {
    /// Builds a place's report, removing the readings of its tenures from `all`. Returns `None` if the series did not
    /// cover the place during the period.
    pub(super) fn of(
        place: &Place<'_>,
        all: &mut BTreeMap<(TwinId, usize), Readings>,
        facts: &SiteFacts<'_>,
    ) -> Option<Self> {
        let SiteFacts { period, time, kept_from, .. } = *facts;
        let mut readings = Readings::default();
        let mut expected = Vec::new();
        let mut excluded = Vec::new();
        for tenure in &place.0 {
            let own = all.remove(&(tenure.twin.clone(), tenure.index));
            // If the series has no `where`, or the departure has only its first three fields, it is unknown which twins
            // should have had readings. Infer that from the readings that exist.
            let is_implied =
                (facts.selects_all || tenure.end.incarnation.is_none()) && (own.is_some() || !expected.is_empty());
            if tenure.end.series.contains(&facts.series) || is_implied {
                expected.push(tenure);
            } else {
                excluded.push(tenure.time.clone());
            }
            readings.merge(own.unwrap_or_default());
        }

        let PlaceAlarms { alarms, dropped } = alarms_of(place, facts);
        let tagged_at = expected.iter().find_map(|tenure| tenure.end.tagged_at);
        let first_sign = readings.first.or(tagged_at)?.max(place.0[0].time.start);
        let first_sign = alarms.first().map_or(first_sign, |alarm| alarm.opened_at.min(first_sign));
        // The place may be older than its first known reading, since earlier readings may have expired.
        let may_be_older = readings
            .first
            .into_iter()
            .chain(tagged_at)
            .any(|at| at.get() <= kept_from.get() + period.gap_ms && readings.first.is_some());
        let installed_at = Some(first_sign).filter(|at| !may_be_older && time.start < *at);

        let within = installed_at.unwrap_or(time.start)..place.last().time.end.min(time.end);
        let is_expected =
            expected.iter().any(|tenure| tenure.time.start <= within.end && within.start <= tenure.time.end);
        if readings.days.is_empty() && !(is_expected && within.start <= within.end) {
            return None;
        }

        let lost = facts.restores.iter().map(|lost| (lost.clone(), GapCause::Restore));
        let closed = facts.closures.iter().filter(|closure| was_off(place, facts.site, closure));
        let closed = closed.map(|closure| (closure.time.clone(), GapCause::Closed));
        let known: Vec<_> =
            excluded.into_iter().map(|time| (time, GapCause::Excluded)).chain(lost).chain(closed).collect();

        let limits = limits_of(place, facts, &within);
        let latest = expected.last().copied().unwrap_or(place.last());
        let described = facts.definitions.describe(latest.twin, facts.site, &latest.end.tags()).properties;
        let property = facts.definitions.property_of(facts.series);
        let explain = |gap: &_| cause(gap, &alarms, facts.alarms, OFFLINE_ALARM_MS.cast_signed());
        let gaps = readings.gaps(period, (within, kept_from), &known, explain);

        let titled: Vec<_> =
            place.0.iter().filter_map(|tenure| Some((tenure.end.title.clone()?, tenure.time.end))).collect();
        let retitled = titled.windows(2).filter(|pair| pair[0].0 != pair[1].0 && time.contains(&pair[0].1));
        let at_end = titled.iter().find(|(_, until)| *until > time.end).or(titled.last());

        Some(Self {
            id: place.last().twin.clone(),
            title: at_end.map(|(title, _)| title.clone()),
            former_titles: retitled.map(|pair| pair[0].clone()).collect(),
            installed_at,
            left_at: Some(place.last().time.end).filter(|at| *at != Timeline::OPEN),
            swaps: place.swaps(),
            approximate: readings.approximate_days(),
            description: property.and_then(|name| described.get(&*name)?.as_object().cloned()).unwrap_or_default(),
            outside_minutes: readings.outside_minutes(period),
            days: readings.days,
            limits,
            gaps,
            alarms,
            dropped,
        })
    }
}

/// Whether the closure's `off` condition selects the place's device.
fn was_off(place: &Place<'_>, site: &SiteId, closure: &Closure) -> bool {
    let tenure = place.0.iter().find(|tenure| closure.time.start < tenure.time.end);
    let off = closure.off.as_deref().and_then(|off| Selector::of_closure(off).ok());
    tenure.zip(off).is_some_and(|(tenure, off)| tenure.end.was_selected(&off, site, tenure.twin))
}

/// The limits that a place's tenures had within a time range.
fn limits_of(place: &Place<'_>, facts: &SiteFacts<'_>, within: &Range<WallTime>) -> Vec<(Range<WallTime>, OwnLimits)> {
    let mut periods: Vec<(Range<WallTime>, OwnLimits)> = Vec::new();
    for tenure in &place.0 {
        let mut start = tenure.time.start.max(within.start);
        for (until, limits) in facts.definitions.limit_history(facts.series, facts.site, tenure.twin, tenure.end) {
            let end = until.min(tenure.time.end).min(within.end);
            match periods.last_mut() {
                _ if end < start => continue,
                Some((last, same)) if *same == limits => last.end = end,
                _ => periods.push((start..end, limits)),
            }
            start = until;
        }
    }
    periods.retain(|(_, limits)| *limits != [None; 2]);
    periods
}

/// The entries of the site's record that belong to one place.
struct PlaceAlarms {
    alarms: Vec<Alarm>,
    /// The number of entries that were dropped because the site's record was full.
    dropped: u64,
}

/// A place's alarms, oldest first. An alarm that was already open when its device arrived begins at that arrival.
fn alarms_of(place: &Place<'_>, facts: &SiteFacts<'_>) -> PlaceAlarms {
    let mut alarms = Vec::new();
    let mut dropped = 0;
    for tenures in place.0.chunk_by(|one, next| one.twin == next.twin && one.index + 1 == next.index) {
        let Tenure { twin, index, time, .. } = &tenures[0];
        let Some(entries) = facts.entries.get(&Some((*twin).clone())) else { continue };
        dropped += entries.dropped;
        for alarm in entries.alarms() {
            let opened_in = facts.timelines[*twin].index_at(alarm.opened_at);
            let lasted = alarm.cleared.as_ref().is_none_or(|end| end.at > time.start) && time.start <= facts.time.end;
            if (*index..index + tenures.len()).contains(&opened_in) || opened_in < *index && lasted {
                let opened_at = alarm.opened_at.max(time.start);
                // A backlogged report can clear an alarm with a timestamp earlier than the tag change that opened the
                // alarm, so clamp the clearing time to the opening time.
                let cleared = alarm.cleared.map(|end| Stamp { at: end.at.max(opened_at), ..end });
                alarms.push(Alarm { opened_at, cleared, ..alarm });
            }
        }
    }
    alarms.sort_by_key(|alarm| alarm.opened_at);
    PlaceAlarms { alarms, dropped }
}
