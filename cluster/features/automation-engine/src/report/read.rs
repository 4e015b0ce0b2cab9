//! Gathers a report from a site's twins, blocks and record.

use std::collections::BTreeMap;
use std::ops::Range;

use jiff::civil::Date;
use twin_automation::limits::BLOCK_STEPS;
use twin_automation::{
    Agenda, Alarm, BlockLayout, Definitions, Departure, Note, Point, RecordEntry, SeriesBlock, SeriesPoints, Timeline,
    TwinFields, places,
};
use twin_cluster::feature::FeatureContext;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_core::site::Closure;
use twin_core::view::StoredTwin;
use twin_storage::families::{Family, RowType, site_twin};

use super::place::{DeviceReport, Entries, SiteFacts};
use super::readings::{Period, Readings};
use crate::departures::DEPARTURE_KIND;
use crate::feature::Automation;
use crate::keys::{self, FAMILY, broken};
use crate::limits::{REPORT_DAYS_MAX, REPORT_ROWS_MAX};
use crate::record::{ADJUSTMENT_NUMBER, REMOVAL_NUMBER, RecordRow};
use crate::zone::SiteZone;

/// The parameters of a report.
#[derive(Clone, Debug)]
pub struct ReportRequest {
    /// The site.
    pub site: SiteId,
    /// A series with `keep` or `decimals`.
    pub series: DefinitionName,
    /// The first local day, such as `2026-12-24`. By default the period is 90 days long.
    pub from: Option<String>,
    /// The last local day; by default today.
    pub to: Option<String>,
    /// The gap threshold: a period without readings counts as a gap only if it is longer than this.
    pub gap_ms: u64,
}

/// A site's report.
#[derive(Debug)]
#[non_exhaustive]
pub struct Report {
    /// The site's time zone.
    pub zone: SiteZone,
    /// The series' step.
    pub step_ms: u64,
    /// The local days, formatted like `2026-12-24`.
    pub days: Vec<String>,
    /// The time range covered, which never extends past the current time.
    pub time: Range<WallTime>,
    /// The places, ordered by the id of their latest device. A device that has had several places is listed once per
    /// place, oldest first.
    pub devices: Vec<DeviceReport>,
    /// The alarms of the site itself, oldest first.
    pub alarms: Vec<Alarm>,
    /// The tag changes and deletions that removed twins from alarm rules, oldest first.
    pub removals: Vec<(TwinId, Note)>,
    /// The changes of limits and offsets, and the moves to and from other sites, oldest first.
    pub adjustments: Vec<(TwinId, Note)>,
    /// The periods in which the site was closed or had not opened yet.
    pub closures: Vec<Closure>,
    /// The periods whose data was lost by restoring a backup, oldest first.
    pub restores: Vec<Range<WallTime>>,
    /// The number of site-level entries that were dropped because the site's record was full.
    pub dropped: u64,
}

impl Automation {
    /// The names of the series that a report can cover.
    pub fn report_series(&self) -> Result<Vec<DefinitionName>, Refusal> {
        Ok(self.leader()?.runtime.definitions().kept_series().map(|(name, ..)| name.clone()).collect())
    }

    /// Builds a report, on the leader of the site's cell. Returns `None` if there is no such series with `keep` or
    /// `decimals`.
    pub async fn report(&self, request: ReportRequest) -> Result<Option<Report>, Refusal> {
        let leader = self.leader()?;
        let site = request.site.clone();
        self.cell.confirm_committed().await?;
        self.cell.check_site(&site)?;
        let epoch = self.cell.site_epoch(&site)?;
        let report =
            leader.blocking(move |leader| gather(&leader.cell, &leader.runtime.definitions(), &request)).await?;
        // The site may have left this cell while its rows were read.
        if self.cell.site_epoch(&site)? == epoch { Ok(report) } else { Err(twin_consensus::refusals::owner_changed()) }
    }
}

fn invalid(message: impl Into<String>) -> Refusal {
    Refusal::Invalid { message: message.into() }
}

/// The local days of a request.
fn days(request: &ReportRequest, today: Date) -> Result<Vec<Date>, Refusal> {
    let date = |text: &str| {
        let date = text.parse::<Date>().ok().filter(|date| date.to_string() == text && date.year() >= 2000);
        date.ok_or_else(|| invalid("from and to must be dates, such as 2026-12-24"))
    };
    let last = request.to.as_deref().map_or(Ok(today), date)?.min(today);
    let first = request.from.as_deref().map_or(Ok(last.saturating_sub(jiff::Span::new().days(89))), date)?;
    let days = std::iter::successors(Some(first), |day| day.tomorrow().ok()).take_while(|day| *day <= last);
    let days: Vec<Date> = days.take(REPORT_DAYS_MAX + 1).collect();
    if days.is_empty() || days.len() > REPORT_DAYS_MAX {
        return Err(invalid(format!("a report covers 1 to {REPORT_DAYS_MAX} days, up to today: check from and to")));
    }
    Ok(days)
}

/// Reads the site's rows, and assembles the report. Does blocking I/O.
fn gather(
    cell: &FeatureContext,
    definitions: &Definitions,
    request: &ReportRequest,
) -> Result<Option<Report>, Refusal> {
    let Some((_, series, layout)) = definitions.kept_series().find(|(name, ..)| **name == request.series) else {
        return Ok(None);
    };

    let now = cell.clock().wall();
    let profile = cell.site_profiles().of(&request.site)?;
    let zone = SiteZone::of(&profile);
    let days = days(request, zone.date(now))?;
    let dates = days.iter().copied().chain(days.last().and_then(|last| last.tomorrow().ok()));
    let boundaries: Option<Vec<WallTime>> = dates.map(|date| zone.start_of(date)).collect();
    let boundaries = boundaries.ok_or_else(|| invalid("the period is out of range"))?;
    let time = boundaries[0]..boundaries[days.len()].min(now);

    let step_ms = layout.step_s * 1000;
    let period = Period { boundaries, step_ms, gap_ms: request.gap_ms.cast_signed().max(step_ms) };
    let kept_from = now.minus_ms(layout.keep_ms);

    let (timelines, entries, readings) = Default::default();
    let mut site = SiteRows {
        cell,
        definitions,
        site: &request.site,
        series,
        layout,
        period: &period,
        time: &time,
        timelines,
        entries,
        readings,
        rows: 0,
    };

    // Read each twin's unfinished step of the series before the blocks, so that a step that completes meanwhile is
    // found in its block.
    let present = site.read_twins()?;
    site.read_departures(kept_from)?;
    for PresentTwin { twin, description, points } in present {
        site.timelines.entry(twin.clone()).or_default().0.push(description);
        site.add_points(&twin, points)?;
    }
    site.read_blocks()?;
    // Read the alarms last, so that no reading is reported without the alarm that was committed with it.
    site.read_entries()?;

    let of_site = site.entries.remove(&None).unwrap_or_default();
    let alarms: Vec<Alarm> = of_site.alarms().collect();
    let removals = site.notes(REMOVAL_NUMBER)?;
    let adjustments = site.notes(ADJUSTMENT_NUMBER)?;
    let mut closures = profile.calendar.closures;
    closures.retain(|closure| closure.time.start <= time.end && time.start < closure.time.end);
    let restores = cell.backup_history()?.restores.into_iter().map(|restore| restore.backup_at..restore.at);
    let restores: Vec<_> = restores.filter(|lost| lost.start < time.end && time.start < lost.end).collect();

    let facts = SiteFacts {
        definitions,
        series,
        selects_all: definitions.selects_all(series),
        period: &period,
        time: &time,
        kept_from,
        alarms: &alarms,
        restores: &restores,
        site: &request.site,
        closures: &closures,
        timelines: &site.timelines,
        entries: &site.entries,
    };

    let all = places(&site.timelines, true);
    let devices: Vec<_> = all.iter().filter_map(|place| DeviceReport::of(place, &mut site.readings, &facts)).collect();
    site.count(
        devices.iter().map(|device| device.alarms.len() + if device.days.is_empty() { days.len() } else { 0 }).sum(),
    )?;

    let days = days.iter().map(ToString::to_string).collect();
    Ok(Some(Report {
        step_ms: step_ms.cast_unsigned(),
        zone,
        days,
        time,
        devices,
        alarms,
        removals,
        adjustments,
        closures,
        restores,
        dropped: of_site.dropped,
    }))
}

/// A twin that is in the site now.
struct PresentTwin {
    twin: TwinId,
    description: Departure,
    /// The twin's recent points, which are not stored in blocks yet.
    points: Vec<Point>,
}

struct SiteRows<'a> {
    cell: &'a FeatureContext,
    definitions: &'a Definitions,
    site: &'a SiteId,
    series: u64,
    layout: BlockLayout,
    period: &'a Period,
    time: &'a Range<WallTime>,
    timelines: BTreeMap<TwinId, Timeline>,
    entries: BTreeMap<Option<TwinId>, Entries>,
    /// The readings of each tenure, keyed by twin and index in the twin's timeline.
    readings: BTreeMap<(TwinId, usize), Readings>,
    /// The number of report rows gathered so far: days, gapless sequences of readings, and alarms.
    rows: usize,
}

impl SiteRows<'_> {
    fn count(&mut self, rows: usize) -> Result<(), Refusal> {
        self.rows += rows;
        if self.rows > REPORT_ROWS_MAX {
            return Err(invalid(format!(
                "the report would exceed {REPORT_ROWS_MAX} rows: choose a shorter period, or a longer gap"
            )));
        }
        Ok(())
    }

    /// Assigns each point to the tenure in which it was measured.
    fn add_points(&mut self, twin: &TwinId, points: Vec<Point>) -> Result<(), Refusal> {
        // The twin's timeline is missing if its departure was dropped from a full record.
        let timeline = self.timelines.entry(twin.clone()).or_insert_with(|| Timeline(vec![Departure::open(None)]));
        let index = |point: &Point| timeline.index_of_step(point.start_s, self.layout.step_s);
        let mut more = 0;
        for of_tenure in points.chunk_by(|one, next| timeline.0.len() == 1 || index(one) == index(next)) {
            let at = index(&of_tenure[0]);
            let limits = |end| self.definitions.limit_history(self.series, self.site, twin, end);
            let new = || Readings::new(timeline.0.get(at).map_or_default(limits), self.time.end);
            let readings = self.readings.entry((twin.clone(), at)).or_insert_with(new);
            let before = readings.days.len() + readings.runs();
            readings.add(self.period, of_tenure.iter().copied());
            more += readings.days.len() + readings.runs() - before;
        }
        self.count(more)
    }

    /// Reads the twins that are in the site now.
    fn read_twins(&self) -> Result<Vec<PresentTwin>, Refusal> {
        let reader = self.cell.reader();
        let mut present = Vec::new();
        keys::each(reader, (Family::SiteTwin, &site_twin::prefix(self.site)), |key, _| {
            let (_, twin) = site_twin::decode(key).map_err(broken)?;
            let read = |family| reader.get(family, twin.as_str().as_bytes()).map_err(broken);
            let head = read(Family::TwinHead)?;
            let hot = read(Family::TwinHot)?;
            let stored = StoredTwin { head: head.as_deref(), hot: hot.as_deref(), desired: None };
            let fields = TwinFields::Stored(twin.as_str(), stored);
            let mut description = Departure::of(fields, self.definitions, Timeline::OPEN);
            let agenda: Option<Agenda> = keys::read(reader, &RowType::AGENDA.twin_key(&twin))?;
            let mut points = Vec::new();
            if let Some(current) = agenda.and_then(|agenda| agenda.step_of(self.series)) {
                description.series.push(self.series);
                let row: SeriesPoints = keys::read(reader, &RowType::SERIES.twin_key(&twin))?.unwrap_or_default();
                points.extend(row.of(self.series).iter().chain([&current]).map(|point| self.layout.rounded(*point)));
            }
            let description = description.with_tags(fields);
            present.push(PresentTwin { twin, description, points });
            Ok(())
        })?;
        Ok(present)
    }

    /// Reads the period's blocks. If a tenure has no reading at the period's start, also reads the blocks outside the
    /// period, to find the tenure's first reading.
    fn read_blocks(&mut self) -> Result<(), Refusal> {
        let [first, last] = [self.time.start, self.time.end].map(|at| self.layout.block_at(at.get() / 1000));
        for number in first..=last {
            let prefix = keys::block(self.site, self.series, u32::try_from(number).unwrap_or(0), None);
            keys::each(self.cell.reader(), (FAMILY, &prefix), |key, value| {
                self.add_points(
                    &keys::parse_block(key)?.twin,
                    keys::parse::<SeriesBlock>(value)?.points(&self.layout, number),
                )
            })?;
        }

        if !self.timelines.keys().any(|twin| self.may_begin_at(twin, self.time.start)) {
            return Ok(());
        }

        let prefix = keys::block(self.site, self.series, 0, None);
        keys::each(self.cell.reader(), (FAMILY, &prefix[..prefix.len() - size_of::<u32>()]), |key, value| {
            let keys::BlockKey { number, twin, .. } = keys::parse_block(key)?;
            let number = i64::from(number);
            let start = WallTime::new(number * BLOCK_STEPS * self.period.step_ms).max(self.time.start);
            if (first..=last).contains(&number) || !self.may_begin_at(&twin, start) {
                return Ok(());
            }
            self.add_points(&twin, keys::parse::<SeriesBlock>(value)?.points(&self.layout, number))
        })
    }

    /// Returns true if any of the twin's tenures is covered by the series, but has no known reading at or before `at`.
    fn may_begin_at(&self, twin: &TwinId, at: WallTime) -> bool {
        let mut tenures = self.timelines.get(twin).into_iter().flat_map(|timeline| timeline.0.iter().enumerate());
        tenures.any(|(index, end)| {
            let first = || self.readings.get(&(twin.clone(), index)).and_then(|readings| readings.first);
            !end.is_before_creation()
                && (end.series.contains(&self.series) || end.incarnation.is_none())
                && first().is_none_or(|first| first > at)
        })
    }

    fn read_departures(&mut self, kept_from: WallTime) -> Result<(), Refusal> {
        keys::each(self.cell.reader(), (FAMILY, &keys::of_site(&RowType::RECORD, self.site)), |key, value| {
            if key.ends_with(&[DEPARTURE_KIND])
                && let Some(twin) = keys::twin_of_alarm(key)
                && let RecordEntry::Departure(departure) = keys::parse::<RecordRow>(value)?.entry
            {
                let timeline = &mut self.timelines.entry(twin.clone()).or_default().0;
                if let Some(point) = departure.last_step(self.series, kept_from) {
                    let limits = self.definitions.limit_history(self.series, self.site, &twin, &departure);
                    self.readings
                        .entry((twin, timeline.len()))
                        .or_insert_with(|| Readings::new(limits, self.time.end))
                        .add(self.period, [point]);
                }
                timeline.push(*departure);
            }
            Ok(())
        })
    }

    /// Reads the alarms and the record's entries. Open alarms are read first, so that an alarm that clears meanwhile is
    /// not missed. Recently cleared alarms are read too, since they may predate the record.
    fn read_entries(&mut self) -> Result<(), Refusal> {
        for row_type in [RowType::OPEN_ALARM, RowType::CLEARED_ALARM] {
            keys::each(self.cell.reader(), (FAMILY, &keys::of_site(&row_type, self.site)), |key, value| {
                self.add_alarm(keys::twin_of_alarm(key), keys::parse(value)?);
                Ok(())
            })?;
        }
        keys::each(self.cell.reader(), (FAMILY, &keys::of_site(&RowType::RECORD, self.site)), |key, value| {
            let twin = keys::twin_of_alarm(key);
            let own = self.entries.entry(twin.clone()).or_default();
            match keys::parse::<RecordRow>(value)?.entry {
                RecordEntry::Alarm(alarm) => self.add_alarm(twin, *alarm),
                RecordEntry::Notes(notes) => drop(own.notes.insert(keys::parse_record(key), notes)),
                RecordEntry::Dropped(count, until) if until >= self.time.start => own.dropped = count,
                RecordEntry::Dropped(..) | RecordEntry::Departure(_) => {}
            }
            Ok(())
        })
    }

    /// The twins' notes that are stored under the reserved alarm number `wanted`.
    fn notes(&mut self, wanted: u64) -> Result<Vec<(TwinId, Note)>, Refusal> {
        let mut found = Vec::new();
        for (twin, own) in self.entries.iter().filter_map(|(twin, own)| Some((twin.as_ref()?, own))) {
            let within = own
                .notes
                .iter()
                .filter(|((at, number), _)| *number == wanted && (self.time.start..=self.time.end).contains(at));
            found.extend(within.flat_map(|(_, notes)| notes).map(|note| (twin.clone(), note.clone())));
        }
        found.sort_by_key(|(_, note)| note.at);
        self.count(found.len()).map(|()| found)
    }

    fn add_alarm(&mut self, twin: Option<TwinId>, alarm: Alarm) {
        if alarm.opened_at <= self.time.end && alarm.cleared.as_ref().is_none_or(|stamp| stamp.at >= self.time.start) {
            self.entries.entry(twin).or_default().alarms.insert((alarm.opened_at, alarm.number), alarm);
        }
    }
}
