//! Stores and reads the points of twins' series.

use twin_automation::Environment as _;
use twin_automation::{Point, SeriesBlock, SeriesPoints, SeriesRange, SeriesView, TwinRequest, TwinResponse};
use twin_cluster::rows::encode;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::numbers::Incarnation;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_storage::GroupReader;
use twin_storage::families::RowType;
use twin_storage::families::{Family, site_twin};

use crate::batch::Batch;
use crate::feature::Automation;
use crate::jobs::Leader;
use crate::keys;
use crate::limits::SWAPS_MAX;
use crate::record::departure;

impl Batch<'_> {
    /// Appends completed steps (`Some`) and removes series (`None`). Blocks stay until they expire.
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
            if let Some((layout, point)) = layout.zip(point)
                && let Ok(number) = u32::try_from(layout.block_at(point.start_s))
            {
                let key = keys::block(site, series, number, Some(twin));
                let mut block = self.get(&key).unwrap_or_else(|| SeriesBlock::empty(incarnation));
                if block.incarnation != incarnation {
                    // The points of an earlier twin of this id stay for the site's report.
                    let former = [&key[..], format!("/{}", block.incarnation).as_bytes()].concat();
                    self.set(former.into(), Some(encode(&block)));
                    block = SeriesBlock::empty(incarnation);
                }
                self.set(key, Some(encode(&block.with(&layout, point, self.runtime.site_time(site)))));
                continue;
            }
            let row = row.get_or_insert_with(|| self.get(&row_key).unwrap_or_default());
            match point {
                Some(point) => row.add(series, point, self.runtime.context.clock.wall().get() / 1000),
                None => row.remove(series),
            }
        }
        if let Some(row) = row {
            self.set(row_key, (!row.is_empty()).then(|| encode(&row)));
        }
    }
}

impl Automation {
    /// Reads a range of a twin's series, or of the one with this name. With a `limit`, twins of other sites do not exist.
    pub async fn series(
        &self,
        twin: &TwinId,
        limit: Option<&SiteId>,
        name: Option<&DefinitionName>,
        range: SeriesRange,
    ) -> Result<Vec<SeriesView>, Refusal> {
        let TwinResponse::Series(mut all) = self.ask_twin(twin, limit, TwinRequest::Series).await? else {
            return Err(owner_changed());
        };
        all.retain(|series| name.is_none_or(|name| series.name == *name));
        // Read after the current steps: a step that was completed in between is in both, and merges with itself.
        let id = twin.clone();
        let read = move |Leader { cell, .. }: &Leader| {
            let row: SeriesPoints = keys::read(cell.reader(), &RowType::SERIES.twin_key(&id))?.unwrap_or_default();
            for series in &mut all {
                let site = series.site.clone();
                let number = series.number;
                let incarnation = series.incarnation;
                series.swaps = swaps(cell.reader(), &site, &id, series.replaces.clone())?;
                let swaps = series.swaps.clone();
                let read_block = |block| {
                    let of =
                        |twin| keys::read::<SeriesBlock>(cell.reader(), &keys::block(&site, number, block, Some(twin)));
                    let mut blocks = Vec::from_iter(of(&id)?.filter(|block| block.incarnation == incarnation));
                    for (former, _) in &swaps {
                        blocks.extend(of(former)?);
                    }
                    Ok(blocks)
                };
                series.read(range, row.of(number), cell.clock().wall(), read_block)?;
            }
            Ok(all)
        };
        let all = self.leader()?.blocking(read).await?;
        // The site may have left meanwhile, or the id may have passed to another site.
        self.reminders(twin, limit).await?;
        Ok(all)
    }
}

/// The deleted devices that a twin has replaced in its site, latest first, each with the time of its replacement. Blocks.
pub(crate) fn swaps(
    reader: &GroupReader,
    site: &SiteId,
    twin: &TwinId,
    mut replaces: Option<TwinId>,
) -> Result<Vec<(TwinId, WallTime)>, Refusal> {
    let mut swaps: Vec<(TwinId, WallTime)> = Vec::new();
    while let Some(former) = replaces.filter(|former| former != twin && swaps.iter().all(|(seen, _)| seen != former))
        && let Some(departure) = departure(reader, site, &former)?.filter(|_| swaps.len() < SWAPS_MAX)
        // A device that is in use again keeps its own readings.
        && reader.get(Family::SiteTwin, &site_twin::key(site, &former)).map_err(keys::broken)?.is_none()
    {
        swaps.push((former, departure.at));
        replaces = departure.replaces;
    }
    Ok(swaps)
}
