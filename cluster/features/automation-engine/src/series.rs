//! Stores and reads the points of twins' series.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use twin_automation::{BlockLayout, Departure, Environment as _, Place, Tenure, Timeline, places};
use twin_automation::{Point, SeriesBlock, SeriesPoints, SeriesRange, SeriesView, twin_request};
use twin_cluster::rows::encode;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::numbers::Incarnation;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_storage::GroupReader;
use twin_storage::families::RowType;

use crate::batch::Batch;
use crate::departures::timeline;
use crate::feature::Automation;
use crate::jobs::Leader;
use crate::keys;
use crate::limits::SWAPS_MAX;

impl Batch<'_> {
    /// For each change, appends a completed step to its series (`Some`), or removes the series (`None`). A removed
    /// series' blocks stay until they expire.
    pub(crate) fn change_points(
        &mut self,
        site: &SiteId,
        twin: &TwinId,
        incarnation: Incarnation,
        changes: Vec<(u64, Option<Point>)>,
    ) {
        let definitions = self.runtime.definitions();
        let row_key = RowType::SERIES.twin_key(twin);
        let mut row: Option<SeriesPoints> = None;

        for (series, point) in changes {
            let layout = definitions.block_layouts().find(|(number, _)| *number == series).map(|(_, layout)| layout);
            if let Some((layout, point)) = layout.zip(point) {
                self.add_to_block((site, twin), Some(incarnation), (series, &layout), point);
                continue;
            }

            let row = row.get_or_insert_with(|| self.get(&row_key).unwrap_or_default());
            if let Some(point) = point {
                row.add(series, point, self.runtime.context.clock.wall().get() / 1000);
                continue;
            }
            // Points that were stored before the series had `keep` move into its blocks.
            for (layout, point) in layout.iter().cycle().zip(row.of(series)) {
                self.add_to_block((site, twin), Some(incarnation), (series, layout), *point);
            }
            row.remove(series);
        }

        if let Some(row) = row {
            self.set(row_key, (!row.is_empty()).then(|| encode(&row)));
        }
    }

    /// Adds a point to its series block. If the point belongs to the twin's current incarnation, the caller passes that
    /// `incarnation`, which the block records.
    pub(crate) fn add_to_block(
        &mut self,
        (site, twin): (&SiteId, &TwinId),
        incarnation: Option<Incarnation>,
        (series, layout): (u64, &BlockLayout),
        point: Point,
    ) {
        let Ok(number) = u32::try_from(layout.block_at(point.start_s)) else { return };
        let key = keys::block(site, series, number, Some(twin));
        let mut block = self.get(&key).unwrap_or_else(|| SeriesBlock::empty(Incarnation::default()));
        block.incarnation = incarnation.unwrap_or(block.incarnation);
        self.set(key, Some(encode(&block.with(layout, point, self.runtime.site_time(site)))));
    }
}

impl Automation {
    /// Reads a range of all series of a twin, or only of the series `name`. If `limit` is set, twins outside that site
    /// are treated as missing.
    pub async fn series(
        &self,
        twin: &TwinId,
        limit: Option<&SiteId>,
        name: Option<&DefinitionName>,
        range: SeriesRange,
    ) -> Result<Vec<SeriesView>, Refusal> {
        let mut all = self.ask_twin(twin, limit, twin_request::Series).await?;
        all.retain(|series| name.is_none_or(|name| series.name == *name));

        // Read the stored points only after reading the unfinished steps. A step that completed in between appears in
        // both reads, and the duplicates are merged.
        let id = twin.clone();
        let read = move |Leader { cell, .. }: &Leader| {
            let row: SeriesPoints = keys::read(cell.reader(), &RowType::SERIES.twin_key(&id))?.unwrap_or_default();
            for series in &mut all {
                let timelines = timelines(cell.reader(), &id, series)?;
                let is_own = |place: &Place<'_>| *place.last().twin == id && place.last().time.end == Timeline::OPEN;
                let Some(place) = places(&timelines, false).into_iter().find(is_own) else { continue };
                series.swaps = place.swaps();
                let view = series.clone();
                let now = cell.clock().wall();
                let read_block = |number| points_of(cell.reader(), (&place, &timelines), &view, number, now);
                series.read(range, row.of(view.number), now, read_block)?;
            }
            Ok(all)
        };

        let all = self.leader()?.blocking(read).await?;
        // Check the twin again: its site may have left this cell meanwhile, or another site may have taken over its id.
        self.reminders(twin, limit).await?;
        Ok(all)
    }
}

/// The timelines of an existing twin, and of the devices that it has replaced. Does blocking I/O.
fn timelines(reader: &GroupReader, twin: &TwinId, series: &SeriesView) -> Result<BTreeMap<TwinId, Timeline>, Refusal> {
    let mut timelines = BTreeMap::new();
    let mut wanted = vec![twin.clone()];
    while let Some(id) = wanted.pop().filter(|_| timelines.len() <= SWAPS_MAX) {
        let Entry::Vacant(entry) = timelines.entry(id) else { continue };
        let mut own = timeline(reader, &series.site, entry.key())?;
        // Every timeline ends with an open tenure, since a replaced device may be in use again and have newer points.
        let replaces = series.replaces.clone().filter(|_| entry.key() == twin);
        own.0.push(Departure::open(replaces));
        wanted.extend(own.0.iter().filter_map(|end| end.replaces.clone()));
        entry.insert(own);
    }
    Ok(timelines)
}

/// Reads a place's points from the series blocks with block number `number`. Does blocking I/O.
fn points_of(
    reader: &GroupReader,
    (place, timelines): (&Place<'_>, &BTreeMap<TwinId, Timeline>),
    series: &SeriesView,
    number: u32,
    now: WallTime,
) -> Result<Vec<Point>, Refusal> {
    let Some(layout) = series.blocks else { return Ok(Vec::new()) };

    let mut points = Vec::new();
    for tenures in place.0.chunk_by(|one, next| one.twin == next.twin && one.index + 1 == next.index) {
        let Tenure { twin, index, .. } = tenures[0];
        let block: Option<SeriesBlock> =
            keys::read(reader, &keys::block(&series.site, series.number, number, Some(twin)))?;
        let timeline = &timelines[twin];
        let mut own = block.map_or_default(|block| block.points(&layout, number.into()));
        if tenures.len() < timeline.0.len() {
            own.retain(|point| {
                (index..index + tenures.len()).contains(&timeline.index_of_step(point.start_s, layout.step_s))
            });
        }

        points.append(&mut own);
        let last_steps =
            tenures.iter().filter_map(|tenure| tenure.end.last_step(series.number, now.minus_ms(layout.keep_ms)));
        points.extend(last_steps.filter(|point| layout.block_at(point.start_s) == i64::from(number)));
    }
    Ok(points)
}
