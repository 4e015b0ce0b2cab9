//! Reads a stopped replica of a cell that has lost its majority: the replica's stored state, plus all later log
//! entries, committed or not.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::record;
use twin_core::rows::{HomeRow, RowKind, decode as decode_twin};
use twin_storage::families::{Family, RowOwner, RowType, SiteLocator, cluster, home, site_twin};
use twin_storage::{GroupReader, LogTailError, RowChange, Storage};

use crate::node::stored::recovery::RecoveryError;
use crate::registry::directory::{SiteRow, site_in_value};
use crate::rows::decode;

/// The rows of a cell whose replica is not running. Reads do blocking I/O.
pub(crate) struct OfflineCellCopy {
    reader: GroupReader,
    /// Changes from the log, which override the reader's rows. `None` marks a deleted row.
    newer: BTreeMap<Family, BTreeMap<Bytes, Option<Bytes>>>,
    /// The approximate index of the replica's last entry; 0 if the node has no data of the cell.
    pub(crate) reach: u64,
}

record! {
    /// Decodes only the leading field of a stored part. A part is one batch of rows copied by a site move.
    struct MovedPartRows {
        pub rows: Vec<RowChange>,
    }
}

impl OfflineCellCopy {
    /// Opens a replica, and loads into memory the log entries that are newer than its stored state.
    pub(crate) async fn open(storage: &Storage, cell: CellId) -> Result<Self, RecoveryError> {
        let mut tail = storage.log_tail(cell).await?;
        let reader = storage.reader().group(cell).map_err(LogTailError::from)?;
        let reach = reader.applied().map_or(0, |applied| applied.index);
        let mut copy = Self { reader, newer: BTreeMap::new(), reach };
        while let Some(rows) = tail.next().await? {
            copy.reach += 1;
            copy.change(rows);
        }
        Ok(copy)
    }

    /// Applies row changes in memory only.
    pub(crate) fn change(&mut self, rows: Vec<RowChange>) {
        for row in rows {
            self.newer.entry(row.family).or_default().insert(row.key, row.value);
        }
    }

    fn bytes(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, RecoveryError> {
        match self.newer.get(&family).and_then(|rows| rows.get(key)) {
            Some(value) => Ok(value.clone()),
            None => Ok(self.reader.get(family, key).map_err(LogTailError::from)?),
        }
    }

    /// Reads and decodes a row other than a twin row. `what` names the row in errors.
    pub(crate) fn get<T: DeserializeOwned>(
        &self,
        family: Family,
        key: &[u8],
        what: &'static str,
    ) -> Result<Option<T>, RecoveryError> {
        Ok(self.bytes(family, key)?.map(|row| decode(what, &row)).transpose()?)
    }

    /// A twin's site and incarnation.
    pub(crate) fn home(&self, twin: &TwinId) -> Result<Option<HomeRow>, RecoveryError> {
        Ok(self.bytes(Family::Home, &home::key(twin))?.map(|row| decode_twin(RowKind::Home, &row)).transpose()?)
    }

    /// The row of a site that was being moved to this cell, taken from the first copied part.
    pub(crate) fn incoming_site_row(&self, site: &SiteId) -> Result<Option<SiteRow>, RecoveryError> {
        let part: Option<MovedPartRows> =
            self.get(Family::Cluster, &cluster::site_part(site, u64::MAX - 1), "part of a site")?;
        let row = part.into_iter().flat_map(|part| part.rows).find(|row| row.family == Family::Site);
        Ok(row.and_then(|row| row.value).map(|row| decode("site", &row)).transpose()?)
    }

    /// Calls `visit` once for each row of `family`, in no particular order. Skips the rows that backups exclude.
    pub(crate) fn each<E: From<RecoveryError>>(
        &self,
        family: Family,
        mut visit: impl FnMut(Bytes, Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        let newer = self.newer.get(&family);
        for row in self.reader.rows(family, &[]) {
            let (key, value) = row.map_err(|error| RecoveryError::from(LogTailError::from(error)))?;
            if family.is_backed_up(&key) && newer.is_none_or(|newer| !newer.contains_key(&key)) {
                visit(key, value)?;
            }
        }

        for (key, value) in newer.into_iter().flatten().filter(|(key, _)| family.is_backed_up(key)) {
            if let Some(value) = value {
                visit(key.clone(), value.clone())?;
            }
        }
        Ok(())
    }
}

/// A row's owner, which determines whether a backup or a recovery keeps the row.
pub(crate) enum OwnerId {
    /// A twin.
    Twin(TwinId),
    /// A twin in the index of a site.
    TwinOfSite(SiteId, TwinId),
    /// A device, whose credentials outlive its twin.
    Device(TwinId),
    /// A site.
    Site(SiteId),
    /// A site. The row's key also contains the number of a registry row of the type `parent`.
    NumberedSite { parent: &'static RowType, number: u64, site: SiteId },
    /// The cluster. Only the first cell's copy of the row is kept.
    Registry,
    /// The placement of cells, sites and ids. A recovery rebuilds these rows.
    Placement,
    /// The cell as a whole.
    Cell,
}

impl OwnerId {
    /// Decodes a row's owner, as declared by its row type.
    pub(crate) fn of(family: Family, key: &[u8], value: &[u8]) -> Result<Self, RecoveryError> {
        let row_type = RowType::of(family, key)?;
        Ok(match row_type.owner {
            RowOwner::Twin => Self::Twin(row_type.twin_of(key)?),
            RowOwner::Device => Self::Device(row_type.twin_of(key)?),
            RowOwner::SiteIndex => site_twin::decode(key).map(|(site, twin)| Self::TwinOfSite(site, twin))?,
            RowOwner::Site(SiteLocator::Key) => Self::Site(row_type.site_of(key)?),
            RowOwner::Site(SiteLocator::Value) => Self::Site(site_in_value(row_type, value)?),
            RowOwner::Site(SiteLocator::NumberedKey(parent)) => {
                Self::NumberedSite { parent, number: row_type.number_of(key)?, site: row_type.site_of(key)? }
            }
            RowOwner::Cell => Self::Cell,
            RowOwner::Registry => Self::Registry,
            RowOwner::Placement => Self::Placement,
        })
    }
}
