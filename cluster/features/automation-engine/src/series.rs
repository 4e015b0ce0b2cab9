//! Stores and reads the points of twins' series.

use twin_automation::Environment as _;
use twin_automation::{Point, SeriesBlock, SeriesPoints, SeriesRange, SeriesView, TwinRequest, TwinResponse};
use twin_cluster::rows::encode;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::numbers::Incarnation;
use twin_core::refusal::Refusal;
use twin_storage::families::RowType;

use crate::batch::Batch;
use crate::feature::Automation;
use crate::jobs::Leader;
use crate::keys;

/// The series number under which an empty block marks a deleted twin, until its blocks are deleted. No definition has it.
pub(crate) const DELETED_TWINS: u64 = 0;

/// The twin that has taken a turn.
#[derive(Clone, Copy)]
pub(crate) struct TwinLife {
    pub(crate) incarnation: Incarnation,
    /// The turn has deleted the twin.
    pub(crate) has_ended: bool,
}

impl Batch<'_> {
    /// Appends completed steps (`Some`) and removes series (`None`). Blocks stay until they expire, unless their twin is deleted.
    pub(crate) fn change_points(
        &mut self,
        site: &SiteId,
        twin: &TwinId,
        life: TwinLife,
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
                let block = self.get::<SeriesBlock>(&key).filter(|block| block.incarnation == life.incarnation);
                let block = block.unwrap_or_else(|| SeriesBlock::empty(life.incarnation));
                self.set(key, Some(encode(&block.with(&layout, point, self.runtime.site_time(site)))));
                continue;
            }
            if layout.is_some() && life.has_ended {
                self.set(
                    keys::block(site, DELETED_TWINS, 0, Some(twin)),
                    Some(encode(&SeriesBlock::empty(life.incarnation))),
                );
            }
            let row = row.get_or_insert_with(|| self.get(&row_key).unwrap_or_default());
            match point {
                Some(point) => row.add(series, point),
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
                let read_block = |block| keys::read(cell.reader(), &keys::block(&site, number, block, Some(&id)));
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
