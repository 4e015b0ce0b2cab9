//! The rows of all cells as those of one: so a backup of several cells restores into the first cell of a new cluster, whose operator may make further ones.
//!
//! Ids of twins and of sites are unique in the whole cluster, and so are the keys of their rows. What only says where something is, is left out.
//! **Invariant:** versions do not go back: of the floors that cells have for a slot the highest counts.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{CellId, Floor};
use twin_storage::BackupRow;
use twin_storage::families::home_slot::HomeSlot;
use twin_storage::families::{Family, RowOwner, RowType, SiteLocator, home_slot, site};

use crate::cell::HomeSlotRow;
use crate::directory::tokens::TokenRow;
use crate::directory::{CellRow, SiteRow, site_in_value};
use crate::recovery::RecoveryError;
use crate::rows::{decode, encode};
use crate::{FIRST_CELL, RegistryHandle};

/// Merges the rows of all cells into one cell, those of further cells first.
pub struct CellMerger {
    registry: RegistryHandle,
    floors: BTreeMap<HomeSlot, Floor>,
    /// Keys of the sites whose rows have passed.
    sites: BTreeSet<Bytes>,
}

impl CellMerger {
    /// Creates a merger that finds the cell of each site and twin in `registry`.
    pub fn new(registry: RegistryHandle) -> Self {
        Self { registry, floors: BTreeMap::new(), sites: BTreeSet::new() }
    }

    /// The row of a cell as it is in the one; `None`: it has none.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn row(&mut self, from: CellId, row: BackupRow) -> Result<Option<BackupRow>, RecoveryError> {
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
            // A site that was made behind its cell's part is missing, and a later one of its id must not inherit its tokens.
            (Family::Token, Some(value)) => {
                let is_missing = |id: &SiteId| {
                    self.registry.cell_of_site(id) != Ok(Some(FIRST_CELL)) && !self.sites.contains(&site::key(id))
                };
                let row: TokenRow = decode("token", &value)?;
                (!row.site.as_ref().is_some_and(is_missing)).then_some(Some(value))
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
                self.sites.extend(counts.then(|| key.clone()));
                counts.then(|| Some(encode(&SiteRow { cell: FIRST_CELL, ..row })))
            }
            (Family::HomeSlot | Family::Cell | Family::Site, None) => Some(None),
            (_, value) => self.counts(from, family, &key, value.as_deref())?.then_some(value),
        };
        Ok(value.map(|value| BackupRow { family, key, value }))
    }

    /// Has the cell the id now? A twin may have been deleted in the first cell, and made in another one.
    fn has(&self, cell: CellId, twin: &TwinId) -> bool {
        cell != FIRST_CELL || self.registry.cell_of_twin(twin).is_ok_and(|of| of == FIRST_CELL)
    }

    /// Does a cell's row count in the merged cell, by the row's declared owner? A deleted row has no value.
    fn counts(&self, from: CellId, family: Family, key: &[u8], value: Option<&[u8]>) -> Result<bool, RecoveryError> {
        let row_type = RowType::of(family, key)?;
        let cell_of = |site: &SiteId| self.registry.cell_of_site(site).ok().flatten();
        Ok(match (row_type.owner, value) {
            _ if !row_type.is_backed_up => false,
            (RowOwner::Twin | RowOwner::Device, _) => self.has(from, &row_type.twin_of(key)?),
            (RowOwner::SiteIndex | RowOwner::Site(SiteLocator::Key), _)
            | (RowOwner::Site(SiteLocator::Value), None) => true,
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

    /// Floors of all slots, once all other rows have passed.
    pub fn floors(&mut self) -> Vec<BackupRow> {
        let row = |(slot, floor)| BackupRow {
            family: Family::HomeSlot,
            key: home_slot::key(slot),
            value: Some(encode(&HomeSlotRow { floor, ..HomeSlotRow::default() })),
        };
        std::mem::take(&mut self.floors).into_iter().map(row).collect()
    }
}
