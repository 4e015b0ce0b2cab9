//! Gathers a report from a site's twins, blocks and record.

use std::collections::BTreeMap;
use std::ops::Range;

use jiff::civil::Date;
use twin_automation::limits::OFFLINE_ALARM_MS;
use twin_automation::{
    Agenda, Alarm, BlockLayout, Definitions, Note, RecordEntry, SeriesBlock, SeriesPoints, TwinFields,
};
use twin_cluster::feature::FeatureContext;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_core::view::StoredTwin;
use twin_storage::families::{Family, RowType, site_twin};

use super::readings::{Gap, Period, Readings, cause};
use crate::feature::Automation;
use crate::keys::{self, FAMILY, broken};
use crate::limits::{REPORT_DAYS_MAX, REPORT_ROWS_MAX};
use crate::record::{REMOVAL_NUMBER, RecordRow};
use crate::series::swaps;
use crate::zone::SiteZone;

/// The report to make.
#[derive(Clone, Debug)]
pub struct ReportRequest {
    /// The site.
    pub site: SiteId,
    /// A series with `keep` or `decimals`.
    pub series: DefinitionName,
    /// The first local day, as `2026-12-24`; by default the period has 90 days.
    pub from: Option<String>,
    /// The last local day; by default today.
    pub to: Option<String>,
    /// A time without readings is a gap only if it is longer.
    pub gap_ms: u64,
}

/// A site's report.
#[derive(Debug)]
#[non_exhaustive]
pub struct Report {
    /// The site's time zone.
    pub zone: SiteZone,
    /// The local days, as `2026-12-24`.
    pub days: Vec<String>,
    /// The time covered. It ends now at the latest.
    pub time: Range<WallTime>,
    /// The devices, ordered by id.
    pub devices: Vec<DeviceReport>,
    /// The alarms of the site itself, oldest first.
    pub alarms: Vec<Alarm>,
    /// The retags and deletions that took twins out of alarm rules, oldest first.
    pub removals: Vec<(TwinId, Note)>,
    /// The number of the site's own entries that the full record has dropped.
    pub dropped: u64,
}

/// A device in a report, together with those that it has replaced.
#[derive(Debug)]
#[non_exhaustive]
pub struct DeviceReport {
    /// The twin.
    pub id: TwinId,
    /// The twin's title.
    pub title: Option<String>,
    /// When the twin was deleted or moved to another site.
    pub left_at: Option<WallTime>,
    /// The replaced devices, latest first, each with the time of its replacement.
    pub swaps: Vec<(TwinId, WallTime)>,
    /// The minimum and maximum of each day.
    pub days: Vec<Option<(f64, f64)>>,
    /// The gaps, oldest first.
    pub gaps: Vec<Gap>,
    /// The alarms that were open in the period, oldest first. Their notes include actions without a text.
    pub alarms: Vec<Alarm>,
    /// The number of entries that the full record has dropped.
    pub dropped: u64,
}

/// The rows of one twin id, or of the site itself.
#[derive(Default)]
struct Gathered {
    is_present: bool,
    is_expected: bool,
    title: Option<String>,
    replaces: Option<TwinId>,
    left_at: Option<WallTime>,
    readings: Readings,
    alarms: BTreeMap<(WallTime, u64), Alarm>,
    notes: BTreeMap<(WallTime, u64), Vec<Note>>,
    dropped: u64,
}

impl Gathered {
    fn take_alarms(&mut self) -> Vec<Alarm> {
        let alarms = std::mem::take(&mut self.alarms).into_iter();
        alarms.map(|(id, alarm)| Alarm { notes: self.notes.remove(&id).unwrap_or_default(), ..alarm }).collect()
    }

    fn has_readings(&self) -> bool {
        self.readings.days.iter().any(Option::is_some)
    }
}

impl Automation {
    /// The names of the series that a report can cover.
    pub fn report_series(&self) -> Result<Vec<DefinitionName>, Refusal> {
        Ok(self.leader()?.runtime.definitions().kept_series().map(|(name, ..)| name.clone()).collect())
    }

    /// Makes a report, on the leader of the site's cell. `None`: there is no such series with `keep` or `decimals`.
    pub async fn report(&self, request: ReportRequest) -> Result<Option<Report>, Refusal> {
        let leader = self.leader()?;
        let site = request.site.clone();
        self.cell.confirm_committed().await?;
        self.cell.check_site(&site)?;
        let epoch = self.cell.site_epoch(&site)?;
        let report =
            leader.blocking(move |leader| gather(&leader.cell, &leader.runtime.definitions(), &request)).await?;
        // The site's rows may have left meanwhile.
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

/// Blocks.
fn gather(
    cell: &FeatureContext,
    definitions: &Definitions,
    request: &ReportRequest,
) -> Result<Option<Report>, Refusal> {
    let Some((_, series, layout)) = definitions.kept_series().find(|(name, ..)| **name == request.series) else {
        return Ok(None);
    };
    let now = cell.clock().wall();
    let zone = SiteZone::of(&cell.site_profiles().of(&request.site)?);
    let days = days(request, zone.date(now))?;
    let dates = days.iter().copied().chain(days.last().and_then(|last| last.tomorrow().ok()));
    let boundaries: Option<Vec<WallTime>> = dates.map(|date| zone.start_of(date)).collect();
    let boundaries = boundaries.ok_or_else(|| invalid("the period is out of range"))?;
    let time = boundaries[0]..boundaries[days.len()].min(now);
    let step_ms = layout.step_s * 1000;
    let period = Period { boundaries, step_ms, gap_ms: request.gap_ms.cast_signed().max(step_ms) };
    let mut site =
        SiteRows { cell, site: &request.site, period: &period, time: &time, owners: BTreeMap::new(), rows: 0 };
    site.read_twins(definitions, series, &layout)?;
    site.read_blocks(series, &layout)?;
    site.read_alarms()?;
    let mut of_site = site.owners.remove(&None).unwrap_or_default();
    let alarms = of_site.take_alarms();
    let removals = site.removals()?;
    let devices = site.into_devices(&alarms, now.minus_ms(layout.keep_ms))?;
    let days = days.iter().map(ToString::to_string).collect();
    Ok(Some(Report { zone, days, time, devices, alarms, removals, dropped: of_site.dropped }))
}

struct SiteRows<'a> {
    cell: &'a FeatureContext,
    site: &'a SiteId,
    period: &'a Period,
    time: &'a Range<WallTime>,
    owners: BTreeMap<Option<TwinId>, Gathered>,
    /// The days, runs of readings and alarms so far.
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

    fn add_points(&mut self, twin: TwinId, points: Vec<twin_automation::Point>) -> Result<(), Refusal> {
        let readings = &mut self.owners.entry(Some(twin)).or_default().readings;
        let before = readings.days.len() + readings.runs();
        readings.add(self.period, points);
        let more = readings.days.len() + readings.runs() - before;
        self.count(more)
    }

    /// Reads the twins that are in the site now, with the points that are not in blocks. These come first: a step that is completed
    /// meanwhile is then in its block.
    fn read_twins(&mut self, definitions: &Definitions, series: u64, layout: &BlockLayout) -> Result<(), Refusal> {
        let reader = self.cell.reader();
        keys::each(reader, (Family::SiteTwin, &site_twin::prefix(self.site)), |key, _| {
            let (_, twin) = site_twin::decode(key).map_err(broken)?;
            let read = |family| reader.get(family, twin.as_str().as_bytes()).map_err(broken);
            let head = read(Family::TwinHead)?;
            let hot = read(Family::TwinHot)?;
            let fields = TwinFields::Stored(
                twin.as_str(),
                StoredTwin { head: head.as_deref(), hot: hot.as_deref(), desired: None },
            );
            let agenda: Option<Agenda> = keys::read(reader, &RowType::AGENDA.twin_key(&twin))?;
            let current = agenda.and_then(|agenda| agenda.step_of(series));
            let is_expected = current.is_some() || definitions.expects_readings(series, fields);
            let title = fields.title().map(str::to_owned);
            let own =
                Gathered { is_present: true, is_expected, title, replaces: fields.replaces(), ..Gathered::default() };
            self.owners.insert(Some(twin.clone()), own);
            if is_expected {
                let row: SeriesPoints = keys::read(reader, &RowType::SERIES.twin_key(&twin))?.unwrap_or_default();
                let points = row.of(series).iter().copied().chain(current).map(|point| layout.rounded(point));
                self.add_points(twin, points.collect())?;
            }
            Ok(())
        })
    }

    fn read_blocks(&mut self, series: u64, layout: &BlockLayout) -> Result<(), Refusal> {
        for number in layout.block_at(self.time.start.get() / 1000)..=layout.block_at(self.time.end.get() / 1000) {
            let prefix = keys::block(self.site, series, u32::try_from(number).unwrap_or(0), None);
            keys::each(self.cell.reader(), (FAMILY, &prefix), |key, value| {
                self.add_points(keys::parse_block(key)?.2, keys::parse::<SeriesBlock>(value)?.points(layout, number))
            })?;
        }
        Ok(())
    }

    /// Reads open alarms first, so that one that clears meanwhile is not missed. The latest cleared ones may be older than the record.
    fn read_alarms(&mut self) -> Result<(), Refusal> {
        for row_type in [RowType::OPEN_ALARM, RowType::CLEARED_ALARM] {
            keys::each(self.cell.reader(), (FAMILY, &keys::of_site(&row_type, self.site)), |key, value| {
                self.add_alarm(keys::twin_of_alarm(key), keys::parse(value)?);
                Ok(())
            })?;
        }
        keys::each(self.cell.reader(), (FAMILY, &keys::of_site(&RowType::RECORD, self.site)), |key, value| {
            let twin = keys::twin_of_alarm(key);
            let own = self.owners.entry(twin.clone()).or_default();
            match keys::parse::<RecordRow>(value)?.entry {
                RecordEntry::Alarm(alarm) => self.add_alarm(twin, *alarm),
                RecordEntry::Notes(notes) => drop(own.notes.insert(keys::parse_record(key), notes)),
                RecordEntry::Dropped(count, until) if until >= self.time.start => own.dropped = count,
                RecordEntry::Departure(departure) if !own.is_present => {
                    own.left_at = Some(departure.at);
                    own.title = departure.title;
                    own.replaces = departure.replaces;
                }
                RecordEntry::Dropped(..) | RecordEntry::Departure(_) => {}
            }
            Ok(())
        })
    }

    fn removals(&mut self) -> Result<Vec<(TwinId, Note)>, Refusal> {
        let mut removals = Vec::new();
        for (twin, own) in self.owners.iter().filter_map(|(twin, own)| Some((twin.as_ref()?, own))) {
            let within = own.notes.iter().filter(|((at, number), _)| {
                *number == REMOVAL_NUMBER && (self.time.start..=self.time.end).contains(at)
            });
            removals.extend(within.flat_map(|(_, notes)| notes).map(|note| (twin.clone(), note.clone())));
        }
        removals.sort_by_key(|(_, note)| note.at);
        self.count(removals.len()).map(|()| removals)
    }

    fn add_alarm(&mut self, twin: Option<TwinId>, alarm: Alarm) {
        if alarm.opened_at <= self.time.end && alarm.cleared.as_ref().is_none_or(|stamp| stamp.at >= self.time.start) {
            self.owners.entry(twin).or_default().alarms.insert((alarm.opened_at, alarm.number), alarm);
        }
    }

    /// Merges each replaced device into its successor, and finds the gaps. The latest successor goes first, and takes the whole chain.
    fn into_devices(mut self, of_site: &[Alarm], kept_from: WallTime) -> Result<Vec<DeviceReport>, Refusal> {
        let mut ids: Vec<_> =
            self.owners.iter().filter_map(|(id, own)| Some((own.is_present, own.left_at, id.clone()?))).collect();
        ids.sort();
        let mut devices = Vec::new();
        for (.., id) in ids.into_iter().rev() {
            let Some(mut own) = self.owners.remove(&Some(id.clone())) else { continue };
            let swaps = swaps(self.cell.reader(), self.site, &id, own.replaces.take())?;
            let mut alarms = own.take_alarms();
            for mut former in swaps.iter().filter_map(|(former, _)| self.owners.remove(&Some(former.clone()))) {
                alarms.extend(former.take_alarms());
                own.readings.merge(former.readings);
                own.dropped += former.dropped;
            }
            if !own.is_expected && !own.has_readings() {
                continue;
            }
            alarms.sort_by_key(|alarm| alarm.opened_at);
            self.count(alarms.len())?;
            let within = self.time.start..own.left_at.map_or(self.time.end, |at| at.min(self.time.end));
            let grace_ms = OFFLINE_ALARM_MS.cast_signed();
            let gaps =
                own.readings.gaps(self.period, (within, kept_from), |gap| cause(gap, &alarms, of_site, grace_ms));
            let Gathered { title, left_at, readings, dropped, .. } = own;
            devices.push(DeviceReport { id, title, left_at, swaps, days: readings.days, gaps, alarms, dropped });
        }
        devices.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(devices)
    }
}
