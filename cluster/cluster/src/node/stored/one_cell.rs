//! Merges the rows of all cells into those of a single cell, for backups. A backup of several cells thus restores into
//! the first cell of a new cluster, whose operator may add further cells.
//!
//! Twin ids and site ids are unique across the cluster, and so are the keys of their rows. Rows that only record
//! placement are left out. The rows of different cells arrive interleaved, and the last row for a key wins. So if a
//! twin is deleted in one cell and recreated in another, the deletion can arrive after the new twin's rows. The merger
//! records the keys that this race may affect, and those keys are read again from all cells at the end.
//!
//! **Invariant:** versions never decrease: each home slot gets the highest version floor that any cell has for it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{CellId, Floor};
use twin_storage::BackupRow;
use twin_storage::families::home_slot::HomeSlot;
use twin_storage::families::{Family, RowOwner, RowType, SiteLocator, home_slot, site};

use crate::cell::store::HomeSlotRow;
use crate::limits::BACKUP_CONTESTED_ROWS_MAX;
use crate::node::stored::recovery::RecoveryError;
use crate::registry::directory::tokens::TokenRow;
use crate::registry::directory::{CellRow, SiteRow, site_in_value};
use crate::rows::{decode, encode};
use crate::{FIRST_CELL, RegistryHandle};

/// Why the cells' rows cannot be merged.
#[derive(Debug, thiserror::Error)]
pub enum MergeError {
    /// A row cannot be read.
    #[error(transparent)]
    Row(#[from] RecoveryError),
    /// The site was deleted and recreated in another cell during the backup, so the rows of the two sites cannot be
    /// told apart.
    #[error("site {0} was deleted and created in another cell (Raft group) during the backup: take the backup again")]
    SiteRecreated(SiteId),
    /// Too many keys would have to be read again.
    #[error(
        "more than {BACKUP_CONTESTED_ROWS_MAX} rows of twins were deleted during the backup: take the backup again"
    )]
    TooManyDeletions,
}

/// Merges the rows of all cells into one cell.
pub struct CellMerger {
    registry: RegistryHandle,
    floors: BTreeMap<HomeSlot, Floor>,
    /// Keys of the site rows that are in the merged output so far.
    sites: BTreeSet<Bytes>,
    /// Token rows, held back until all sites are known.
    tokens: BTreeMap<Bytes, Option<Bytes>>,
    /// Keys that one cell has deleted, and that may exist in another cell.
    contested: BTreeSet<(Family, Bytes)>,
    /// True once every cell's backup point (the moment that the backup captures) has been fixed. From then on, the
    /// registry may be newer than the rows that arrive.
    has_points: bool,
}

impl CellMerger {
    /// Creates a merger that finds the cell of each site and twin in `registry`.
    pub fn new(registry: RegistryHandle) -> Self {
        Self {
            registry,
            floors: BTreeMap::new(),
            sites: BTreeSet::new(),
            tokens: BTreeMap::new(),
            contested: BTreeSet::new(),
            has_points: false,
        }
    }

    /// Notes that all further rows are read at their cells' backup points.
    pub const fn points_fixed(&mut self) {
        self.has_points = true;
    }

    /// Takes the keys that must be read again from all cells, after all other rows have been merged.
    pub fn take_contested(&mut self) -> Vec<BackupRow> {
        let keys = std::mem::take(&mut self.contested).into_iter();
        keys.map(|(family, key)| BackupRow { family, key, value: None }).collect()
    }

    /// Converts a row of the cell `from` to its form in the merged cell. Returns `None` if the row is left out, or held
    /// back for `last_rows`.
    pub fn row(&mut self, from: CellId, row: BackupRow) -> Result<Option<BackupRow>, MergeError> {
        if row.value.is_none() {
            if let Some(site) = self.site_elsewhere(from, &row)? {
                return Err(MergeError::SiteRecreated(site));
            }
            if self.is_contested(from, &row)? {
                // Copy the key, which would otherwise keep its whole chunk in memory.
                self.contested.insert((row.family, Bytes::copy_from_slice(&row.key)));
            }
            if self.contested.len() > BACKUP_CONTESTED_ROWS_MAX {
                return Err(MergeError::TooManyDeletions);
            }
        }
        Ok(self.merged(from, row)?)
    }

    /// Returns the site that owned a deleted row, if a site with that id now exists in another cell.
    fn site_elsewhere(&self, from: CellId, row: &BackupRow) -> Result<Option<SiteId>, RecoveryError> {
        let row_type = RowType::of(row.family, &row.key)?;
        let site = match row_type.owner {
            // A deleted series block does not mean that the site was recreated: a cancelled move deletes the blocks
            // that it has copied.
            _ if *row_type == RowType::SERIES_BLOCK => return Ok(None),
            RowOwner::SiteIndex | RowOwner::Site(SiteLocator::Key) => row_type.site_of(&row.key)?,
            _ if row.family == Family::Site => site::decode(&row.key)?,
            _ => return Ok(None),
        };
        Ok(self.registry.cell_of_site(&site).ok().flatten().is_some_and(|cell| cell != from).then_some(site))
    }

    /// Whether another cell may already have supplied a value for a deleted row's key.
    fn is_contested(&self, from: CellId, row: &BackupRow) -> Result<bool, RecoveryError> {
        let row_type = RowType::of(row.family, &row.key)?;
        Ok(match row_type.owner {
            RowOwner::Twin | RowOwner::Device => {
                self.has_points || self.registry.cell_of_twin(&row_type.twin_of(&row.key)?) != Ok(from)
            }
            owner => owner == RowOwner::Site(SiteLocator::Value),
        })
    }

    fn merged(&mut self, from: CellId, row: BackupRow) -> Result<Option<BackupRow>, RecoveryError> {
        let BackupRow { family, key, value } = row;
        let is_first = from == FIRST_CELL;
        let value = match (family, value) {
            (Family::HomeSlot, Some(value)) => {
                let row: HomeSlotRow = decode("home slot", &value)?;
                let floor = self.floors.entry(home_slot::decode(&key)?).or_default();
                *floor = row.floor.max(*floor);
                return Ok(None);
            }
            (Family::Cell | Family::Token, _) if !is_first => return Ok(None),
            (Family::Token, value) => {
                self.tokens.insert(Bytes::copy_from_slice(&key), value.as_deref().map(Bytes::copy_from_slice));
                None
            }
            (Family::Cell, Some(value)) => {
                let row: CellRow = decode("cell", &value)?;
                (row.cell == FIRST_CELL).then_some(value).map(Some)
            }
            (Family::Site, Some(value)) => {
                let row: SiteRow = decode("site", &value)?;
                // Skip a site row that names another cell: it is only the registry's stub. Also skip a deleted site
                // that its cell has released, since the site may have been recreated elsewhere.
                let is_released =
                    || self.registry.cell_of_site(&site::decode(&key).ok()?).ok().map(|of| of != Some(from));
                let is_gone = !is_first && row.deleting && is_released() == Some(true);
                let counts = row.cell == from && !is_gone;
                self.sites.extend(counts.then(|| Bytes::copy_from_slice(&key)));
                counts.then(|| Some(encode(&SiteRow { cell: FIRST_CELL, ..row })))
            }
            (Family::Site, None) => {
                self.sites.remove(&key);
                Some(None)
            }
            (Family::HomeSlot | Family::Cell, None) => Some(None),
            (_, value) => self.counts(from, family, &key, value.as_deref())?.then_some(value),
        };

        Ok(value.map(|value| BackupRow { family, key, value }))
    }

    /// Whether a twin's row is a leftover in the first cell, from before the id passed to another cell. Rows read at
    /// the backup point were just written, and are never leftovers.
    fn is_left_over(&self, cell: CellId, twin: &TwinId) -> bool {
        cell == FIRST_CELL && !self.has_points && self.registry.cell_of_twin(twin).is_ok_and(|of| of != FIRST_CELL)
    }

    /// Whether a cell's row belongs in the merged cell, judged by the row's declared owner. `value` is `None` for a
    /// deleted row.
    fn counts(&self, from: CellId, family: Family, key: &[u8], value: Option<&[u8]>) -> Result<bool, RecoveryError> {
        let row_type = RowType::of(family, key)?;
        let cell_of = |site: &SiteId| self.registry.cell_of_site(site).ok().flatten();
        Ok(match (row_type.owner, value) {
            _ if !row_type.is_backed_up => false,
            // Series blocks outside the site's own cell are copies made for a site move.
            _ if *row_type == RowType::SERIES_BLOCK => cell_of(&row_type.site_of(key)?).is_none_or(|cell| cell == from),
            (RowOwner::Twin | RowOwner::Device, Some(_)) => !self.is_left_over(from, &row_type.twin_of(key)?),
            (RowOwner::SiteIndex | RowOwner::Site(SiteLocator::Key), _)
            | (RowOwner::Twin | RowOwner::Device | RowOwner::Site(SiteLocator::Value), None) => true,
            (RowOwner::Site(SiteLocator::NumberedKey(_)), _) => {
                cell_of(&row_type.site_of(key)?).is_none_or(|cell| cell == from)
            }
            // Skip the first cell's row if its site is in a further cell: that row is only the registry's stub.
            (RowOwner::Site(SiteLocator::Value), Some(value)) => {
                from != FIRST_CELL || cell_of(&site_in_value(row_type, value)?).is_none_or(|cell| cell == from)
            }
            (RowOwner::Registry, _) => from == FIRST_CELL,
            (RowOwner::Cell | RowOwner::Placement, _) => false,
        })
    }

    /// Returns the token rows, and the version floor of each home slot. Call after all other rows have been merged.
    pub fn last_rows(&mut self) -> Result<Vec<BackupRow>, RecoveryError> {
        let mut rows = Vec::new();
        for (key, value) in std::mem::take(&mut self.tokens) {
            let Some(value) = value else { continue };
            // A site created after its cell's backup point is not in the backup. Drop its tokens, so that a later site
            // with that id does not inherit them.
            let is_missing = |id: &SiteId| {
                self.registry.cell_of_site(id) != Ok(Some(FIRST_CELL)) && !self.sites.contains(&site::key(id))
            };
            if !decode::<TokenRow>("token", &value)?.site.as_ref().is_some_and(is_missing) {
                rows.push(BackupRow { family: Family::Token, key, value: Some(value) });
            }
        }
        rows.extend(std::mem::take(&mut self.floors).into_iter().map(|(slot, floor)| BackupRow {
            family: Family::HomeSlot,
            key: home_slot::key(slot),
            value: Some(encode(&HomeSlotRow { floor, ..HomeSlotRow::default() })),
        }));
        Ok(rows)
    }
}
