//! The side of the controller that runs on a cell's leader: it reports the cell's state, and transfers leadership on
//! request.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::consensus::ReplicaId;
use twin_storage::families::{Family, site_twin};

use super::model::{CellLoad, CellReport, MovableSite};
use crate::cell::CellHandle;
use crate::limits::{MOVABLE_SITES_MAX, SITE_SIZE_LIFE, SITE_SIZE_ROWS_MAX};
use crate::node::NodeHandle;
use crate::node::membership::{SuccessorRequirement, voters_and_current};
use crate::refusals::unreadable;
use crate::registry::directory::moves::PlacedBy;
use crate::run_blocking;

/// The number of twins in each of a cell's sites, with the time of the count.
pub(crate) type SiteSizes = Mutex<BTreeMap<SiteId, (u64, Duration)>>;

impl NodeHandle {
    /// This node's replica of a cell. Fails unless this node leads the cell.
    pub(crate) fn led_cell(&self, cell: CellId) -> Result<CellHandle, Refusal> {
        self.cell(cell).filter(CellHandle::is_ready).ok_or_else(owner_changed)
    }

    #[boxed_future]
    pub(crate) async fn report_cell(&self, id: CellId, with_load: bool) -> Result<CellReport, Refusal> {
        let cell = self.led_cell(id)?;
        let wanted = self.registry.cell_row(id)?.ok_or_else(owner_changed)?.wanted_voters();
        let (voters, current) = voters_and_current(&cell.raft()?);
        let load = if with_load { run_blocking(move || load_of(&cell)).await? } else { None };
        Ok(CellReport { leader: self.membership.own.replica, voters, wanted, current, load })
    }

    #[boxed_future]
    pub(crate) async fn hand_over_cell(&self, id: CellId, to: ReplicaId) -> Result<(), Refusal> {
        self.membership.hand_over_to(&self.led_cell(id)?.raft()?, SuccessorRequirement::IsVoter(to)).await
    }
}

/// Computes the cell's load. Each call counts only a bounded number of twins. Returns `None` if any of the cell's sites
/// is moving or has not been counted yet, or if another call is in progress. Does blocking I/O.
fn load_of(cell: &CellHandle) -> Result<Option<CellLoad>, Refusal> {
    let Some(mut sizes) = cell.site_sizes.try_lock() else { return Ok(None) };
    let sites = cell.node.registry.sites_in(cell.id)?;
    sizes.retain(|site, _| sites.contains_key(site));

    let now = cell.node.controller.now();
    let mut load = CellLoad { gateways: cell.sessions.count() as u64, ..CellLoad::default() };
    let mut rows_read = 0;
    for (id, row) in sites {
        let moved = cell.directory.latest_move(&id)?;
        if moved.as_ref().is_some_and(crate::registry::directory::moves::MoveRow::is_under_way) {
            return Ok(None);
        }

        if rows_read < SITE_SIZE_ROWS_MAX && sizes.get(&id).is_none_or(|(_, at)| now > *at + SITE_SIZE_LIFE) {
            let twins = count_twins(cell, &id)?;
            rows_read += twins;
            sizes.insert(id.clone(), (twins, now));
        }
        let Some(&(twins, _)) = sizes.get(&id) else { return Ok(None) };

        load.twins += twins;
        let is_pinned = id == SiteId::default_site() || moved.is_some_and(|moved| moved.by == PlacedBy::Pinned);
        if !is_pinned && !row.deleting && load.movable.len() < MOVABLE_SITES_MAX {
            load.movable.push(MovableSite { near: cell.nearness.near_cells(&id), id, twins });
        }
    }

    Ok(Some(load))
}

fn count_twins(cell: &CellHandle, site: &SiteId) -> Result<u64, Refusal> {
    let prefix = site_twin::prefix(site);
    let rows = cell.directory.reader().rows(Family::SiteTwin, &prefix);
    rows.map(|row| row.map(|_| 1).map_err(|error| unreadable("twins", error))).sum()
}
