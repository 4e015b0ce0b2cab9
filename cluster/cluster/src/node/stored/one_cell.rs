//! The rows of all cells as those of one: so a backup of several cells restores into the first cell of a new cluster, whose operator may make further ones.
//!
//! Ids of twins and of sites are unique in the whole cluster, and so are the keys of their rows. What only says where something is, is left out.
//! The rows of different cells arrive interleaved, and the last row of a key counts. So a cell's deletion of a twin can follow the rows of the
//! id's next twin in another cell. The merger notes such keys, to be read again from all cells at the end.
//!
//! **Invariant:** versions do not go back: of the floors that cells have for a slot the highest counts.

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
    /// The rows of two sites with one id cannot be told apart.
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
    /// Keys of the sites whose rows have passed.
    sites: BTreeSet<Bytes>,
    /// The tokens, which wait until all sites are known.
    tokens: BTreeMap<Bytes, Option<Bytes>>,
    /// Keys that one cell has deleted, and that another may have.
    contested: BTreeSet<(Family, Bytes)>,
    /// The cells' points are fixed, so the registry may be ahead of the rows that arrive.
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

    /// Notes that all further rows are read at their cells' points.
    pub const fn points_fixed(&mut self) {
        self.has_points = true;
    }

    /// Takes the keys to read again from all cells, after all other rows have passed.
    pub fn take_contested(&mut self) -> Vec<BackupRow> {
        let keys = std::mem::take(&mut self.contested).into_iter();
        keys.map(|(family, key)| BackupRow { family, key, value: None }).collect()
    }

    /// The row of a cell as it is in the one; `None`: it has none.
    pub fn row(&mut self, from: CellId, row: BackupRow) -> Result<Option<BackupRow>, MergeError> {
        if row.value.is_none() {
            if let Some(site) = self.site_elsewhere(from, &row)? {
                return Err(MergeError::SiteRecreated(site));
            }
            if self.is_contested(from, &row)? {
                // A copy, as the key shares the memory of its chunk.
                self.contested.insert((row.family, Bytes::copy_from_slice(&row.key)));
            }
            if self.contested.len() > BACKUP_CONTESTED_ROWS_MAX {
                return Err(MergeError::TooManyDeletions);
            }
        }
        Ok(self.merged(from, row)?)
    }

    /// The site of a deleted row, if another cell has a site of that id now.
    fn site_elsewhere(&self, from: CellId, row: &BackupRow) -> Result<Option<SiteId>, RecoveryError> {
        let row_type = RowType::of(row.family, &row.key)?;
        let site = match row_type.owner {
            // A cancelled move deletes the blocks that it has copied.
            _ if *row_type == RowType::SERIES_BLOCK => return Ok(None),
            RowOwner::SiteIndex | RowOwner::Site(SiteLocator::Key) => row_type.site_of(&row.key)?,
            _ if row.family == Family::Site => site::decode(&row.key)?,
            _ => return Ok(None),
        };
        Ok(self.registry.cell_of_site(&site).ok().flatten().is_some_and(|cell| cell != from).then_some(site))
    }

    /// May a deleted row's key have a value in another cell, which has passed already?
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
                // That of another cell only says where the site is.
                // And a site that its cell has released may have been made again elsewhere.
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

    /// Is a row left over in the first cell, from before its id passed to another? Those that are read at the point were just written.
    fn is_left_over(&self, cell: CellId, twin: &TwinId) -> bool {
        cell == FIRST_CELL && !self.has_points && self.registry.cell_of_twin(twin).is_ok_and(|of| of != FIRST_CELL)
    }

    /// Does a cell's row count in the merged cell, by the row's declared owner? A deleted row has no value.
    fn counts(&self, from: CellId, family: Family, key: &[u8], value: Option<&[u8]>) -> Result<bool, RecoveryError> {
        let row_type = RowType::of(family, key)?;
        let cell_of = |site: &SiteId| self.registry.cell_of_site(site).ok().flatten();
        Ok(match (row_type.owner, value) {
            _ if !row_type.is_backed_up => false,
            // Another cell's blocks are the copy of a move.
            _ if *row_type == RowType::SERIES_BLOCK => cell_of(&row_type.site_of(key)?).is_none_or(|cell| cell == from),
            (RowOwner::Twin | RowOwner::Device, Some(_)) => !self.is_left_over(from, &row_type.twin_of(key)?),
            (RowOwner::SiteIndex | RowOwner::Site(SiteLocator::Key), _)
            | (RowOwner::Twin | RowOwner::Device | RowOwner::Site(SiteLocator::Value), None) => true,
            (RowOwner::Site(SiteLocator::NumberedKey(_)), _) => {
                cell_of(&row_type.site_of(key)?).is_none_or(|cell| cell == from)
            }
            // The registry keeps a stub of such a row for a site of a further cell.
            (RowOwner::Site(SiteLocator::Value), Some(value)) => {
                from != FIRST_CELL || cell_of(&site_in_value(row_type, value)?).is_none_or(|cell| cell == from)
            }
            (RowOwner::Registry, _) => from == FIRST_CELL,
            (RowOwner::Cell | RowOwner::Placement, _) => false,
        })
    }

    /// The tokens and the floors of all slots, once all other rows have passed.
    pub fn last_rows(&mut self) -> Result<Vec<BackupRow>, RecoveryError> {
        let mut rows = Vec::new();
        for (key, value) in std::mem::take(&mut self.tokens) {
            let Some(value) = value else { continue };
            // A site that was made behind its cell's point is missing, and a later one of its id must not inherit its tokens.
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
