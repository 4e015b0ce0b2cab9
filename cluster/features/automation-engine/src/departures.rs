//! Stores departures, each of which ends a twin's tenure, in the site's record. Also assigns late readings to the
//! tenures that have ended.

use bytes::Bytes;
use twin_automation::{
    Departure, Environment as _, FormerReading, LaterDepartures, RecordEntry, SeriesBlock, Timeline,
};
use twin_cluster::rows::encode;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::op::Op;
use twin_core::provenance::Provenance;
use twin_core::refusal::Refusal;
use twin_core::report::PackedReport;
use twin_core::rules::check_ops;
use twin_core::section::SectionKind;
use twin_storage::GroupReader;
use twin_storage::families::RowType;

use crate::batch::Batch;
use crate::jobs::Leader;
use crate::keys::{self, FAMILY};
use crate::limits::{DEPARTURE_AHEAD_MAX, DEPARTURES_SEARCHED_MAX};
use crate::record::RecordRow;

/// The last byte of a departure's key.
pub(crate) const DEPARTURE_KIND: u8 = b'd';

/// The key of a twin's departure with this number, or of its latest departure if `number` is `None`. The key sorts
/// after the twin's other entries, so a full record drops departures last.
fn key(site: &SiteId, twin: &TwinId, number: Option<u64>) -> Bytes {
    let position = number.map_or((i64::MAX, 0), |number| (i64::MAX - 1, number));
    keys::record(site, Some(twin), (WallTime::new(position.0), position.1), DEPARTURE_KIND)
}

/// Reads a twin's departures from a site. Does blocking I/O.
pub(crate) fn timeline(reader: &GroupReader, site: &SiteId, twin: &TwinId) -> Result<Timeline, Refusal> {
    let prefix = [&keys::alarm_position(&RowType::RECORD, site, Some(twin), None)[..], &[0x7f]].concat();
    let mut timeline = Timeline::default();
    keys::each(reader, (FAMILY, &prefix), |_, value| {
        if let RecordEntry::Departure(departure) = keys::parse::<RecordRow>(value)?.entry {
            timeline.0.push(*departure);
        }
        Ok(())
    })?;
    Ok(timeline)
}

impl Batch<'_> {
    /// A twin's departures with their keys, latest first, up to `DEPARTURES_SEARCHED_MAX` of them.
    fn departures(&self, site: &SiteId, twin: &TwinId) -> impl Iterator<Item = (Bytes, Box<Departure>)> {
        let mut next = Some(key(site, twin, None));
        std::iter::from_fn(move || {
            let own = next.take()?;
            let RecordEntry::Departure(departure) = self.get::<RecordRow>(&own)?.entry else { return None };
            next = departure.number.checked_sub(1).map(|number| key(site, twin, Some(number)));
            Some((own, departure))
        })
        .take(DEPARTURES_SEARCHED_MAX)
    }

    /// Summarises a twin's departures between `at` and now.
    ///
    /// Skips departures that are dated in the future because a node's clock is or was wrong. Otherwise every new
    /// reading would count as a reading from an ended tenure.
    pub(crate) fn departures_after(&self, site: &SiteId, twin: &TwinId, at: WallTime) -> Option<LaterDepartures> {
        let latest = self.runtime.context.clock.wall().plus(DEPARTURE_AHEAD_MAX);
        let past = self.departures(site, twin).map(|(_, own)| own).skip_while(|own| latest < own.at);
        let later: Vec<_> = past.take_while(|own| at < own.at).collect();

        let left_place_at = later.iter().find(|own| own.leaves_place()).map(|own| own.at);
        (!later.is_empty())
            .then(|| LaterDepartures { left_place_at, has_deletion: later.iter().any(|own| own.is_deletion) })
    }

    /// Records a departure. Must be called after the turn's points are added to their blocks.
    pub(crate) fn record_departure(&mut self, site: &SiteId, twin: &TwinId, mut departure: Box<Departure>) {
        let latest = self.departures(site, twin).next();
        if let Some((_, mut before)) = latest {
            // Find an unused number for the previous departure, since a stored departure may lack one.
            while self.get::<RecordRow>(&key(site, twin, Some(before.number))).is_some() {
                before.number += 1;
            }
            departure.number = before.number + 1;
            departure.at = departure.at.max(before.at);
            self.record(site, key(site, twin, Some(before.number)), RecordEntry::Departure(before));
        }
        for (series, layout) in self.runtime.definitions().block_layouts() {
            let number = layout.block_at(departure.at.get() / 1000);
            let block_key = keys::block(site, series, u32::try_from(number).unwrap_or(0), Some(twin));
            let Some(block) = self.get::<SeriesBlock>(&block_key) else { continue };
            let mut points = block.points(&layout, number);
            if let Some(at) = points.iter().position(|point| departure.splits(point.start_s, layout.step_s)) {
                departure.add_to_last_step(series, points.remove(at));
                self.set(block_key, Some(encode(&block.with_only(&layout, &points, self.runtime.site_time(site)))));
            }
        }
        self.record(site, key(site, twin, None), RecordEntry::Departure(departure));
    }

    /// Assigns a reading to the tenure in which it was measured, if that tenure has ended.
    pub(crate) fn add_former_reading(
        &mut self,
        site: &SiteId,
        twin: &TwinId,
        reading: &FormerReading,
    ) -> Result<(), Refusal> {
        let later: Vec<_> = self.departures(site, twin).take_while(|(_, own)| reading.at < own.at).collect();
        let Some((key, stored)) = later.last() else { return Ok(()) };
        let mut departure = stored.clone();

        let definitions = self.runtime.definitions();
        let offset_s = self.runtime.utc_offset_s(site, reading.at);
        let effects = departure.take_reading(&definitions, (site, twin), reading, offset_s)?;

        for (series, point) in effects.points {
            let Some((_, layout)) = definitions.block_layouts().find(|(number, _)| *number == series) else { continue };
            if later.iter().any(|(_, own)| own.splits(point.start_s, layout.step_s)) {
                departure.add_to_last_step(series, layout.rounded(point));
            } else {
                self.add_to_block((site, twin), None, (series, &layout), point);
            }
        }

        for (alarm, is_new) in effects.alarms {
            if is_new {
                self.end_alarm(site, Some(twin), &alarm);
                self.note_changed_alarms(site);
            } else {
                self.record_alarm(site, Some(twin), &alarm);
            }
        }

        if departure != *stored {
            self.record(site, key.clone(), RecordEntry::Departure(departure));
        }
        Ok(())
    }
}

/// Ingests a box's buffered reports of a twin that has left its site. Returns the end of the twin's latest watched
/// tenure in that site, or `None` if there is no such tenure.
pub(crate) async fn take_from_box(
    leader: &Leader,
    (site, twin): (&SiteId, &TwinId),
    reports: Vec<(WallTime, bool, Vec<Op>)>,
) -> Result<Option<WallTime>, Refusal> {
    reports.iter().try_for_each(|(.., ops)| check_ops(ops, SectionKind::Reported))?;
    let take = |batch: &mut Batch<'_>| {
        if !leader.is_open(site) {
            return Err(owner_changed());
        }
        let Some((_, latest)) = batch.departures(site, twin).find(|(_, own)| own.was_watched()) else {
            return Ok(None);
        };
        for (at, is_approximate, ops) in reports {
            let provenance = Provenance { is_approximate, ..Provenance::default() };
            let report = PackedReport::from(&ops[..]).with_provenance(provenance);
            batch.add_former_reading(site, twin, &FormerReading { at, report, judged_by: Vec::new() })?;
        }
        // Force a commit, so that even a repeated request, which changes nothing, is answered only after a commit.
        batch.clocks.insert(site.clone());
        Ok(Some(latest.at))
    };
    leader.runtime.write(take).await?
}
