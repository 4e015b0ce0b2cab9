//! Reads rows from the active, frozen and file layers as one snapshot, at an entry boundary.

use std::fmt;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use twin_core::numbers::CellId;

use super::base::CheckpointView;
use super::dirty::DirtyRows;
use super::group::{GroupState, StateShared};
use super::merge::{LayerMerge, LayerRow};
use super::tables::row_key;
use crate::consensus::LogId;
use crate::entry::ChainLink;
use crate::failure::RESTORE_A_BACKUP;
use crate::families::Family;
use crate::limits::{SCAN_BYTES_MAX, SCAN_ROWS_MAX};

/// A failed read. A read error does not mean that the row is absent.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// This node has no such group open.
    #[error("Raft group {0} is not open on this node: send the request to a node that hosts it")]
    NoGroup(CellId),
    /// The file could not be read, or the storage is shut down.
    #[error("state.redb cannot be read: {0}; check the disk, or {RESTORE_A_BACKUP}")]
    File(#[from] redb::StorageError),
}

impl From<ReadError> for io::Error {
    fn from(error: ReadError) -> Self {
        Self::other(error)
    }
}

/// A page of rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanPage {
    /// Keys and values, in key order.
    pub rows: Vec<(Bytes, Bytes)>,
    /// Whether the page was cut off by the row or byte limit. If so, continue the scan after the page's last key.
    pub more: bool,
}

/// Reads rows of any group of the node. Cheap to clone.
#[derive(Clone)]
pub struct StateReader {
    shared: Arc<StateShared>,
}

impl fmt::Debug for StateReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateReader").finish_non_exhaustive()
    }
}

impl StateReader {
    pub(crate) fn new(shared: Arc<StateShared>) -> Self {
        Self { shared }
    }

    /// Returns a reader of one group, which avoids looking the group up for each read.
    pub fn group(&self, cell: CellId) -> Result<GroupReader, ReadError> {
        let group = self.shared.group(cell).ok_or(ReadError::NoGroup(cell))?;
        Ok(GroupReader { group, shared: Arc::clone(&self.shared) })
    }

    /// See [`GroupReader::get`].
    pub fn get(&self, cell: CellId, family: Family, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.group(cell)?.get(family, key)
    }

    /// See [`GroupReader::get_many`].
    pub fn get_many<K: AsRef<[u8]>>(
        &self,
        cell: CellId,
        keys: &[(Family, K)],
    ) -> Result<Vec<Option<Bytes>>, ReadError> {
        self.group(cell)?.get_many(keys)
    }

    /// See [`GroupReader::scan`].
    pub fn scan(
        &self,
        cell: CellId,
        family: Family,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<ScanPage, ReadError> {
        self.group(cell)?.scan(family, prefix, after, limit)
    }

    /// See [`GroupReader::applied`].
    pub fn applied(&self, cell: CellId) -> Result<Option<LogId>, ReadError> {
        Ok(self.group(cell)?.applied())
    }
}

/// Reads rows of one group. Cheap to clone. A read may block: dirty rows are in memory, but the rest come from redb's
/// cache or the disk.
#[derive(Clone)]
pub struct GroupReader {
    pub(super) group: Arc<GroupState>,
    pub(super) shared: Arc<StateShared>,
}

impl fmt::Debug for GroupReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupReader").field("cell", &self.group.cell).finish_non_exhaustive()
    }
}

impl GroupReader {
    /// The group that this reader reads.
    pub fn cell(&self) -> CellId {
        self.group.cell
    }

    /// The row's value, if there is one.
    pub fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let (base, prefix) = {
            let view = self.group.view.read();
            let dirty = view.active.get(family, key).or_else(|| view.frozen.as_ref()?.get(family, key));
            match dirty {
                Some(value) => return Ok(value.clone()),
                None => (Arc::clone(&self.shared.base.read()), view.prefix),
            }
        };
        Ok(base.get(family, prefix, key, &mut Vec::new())?)
    }

    /// Reads many rows from one snapshot, and returns their values in the order of `keys`. Sorted keys are faster,
    /// since neighbours share most of their B-tree path.
    pub fn get_many<K: AsRef<[u8]>>(&self, keys: &[(Family, K)]) -> Result<Vec<Option<Bytes>>, ReadError> {
        // Look up all keys in the dirty layers under the lock, and then read the rest from the file.
        let (dirty, base, prefix) = {
            let view = self.group.view.read();
            let look_up = |(family, key): &(Family, K)| {
                let key = key.as_ref();
                view.active.get(*family, key).or_else(|| view.frozen.as_ref()?.get(*family, key)).cloned()
            };
            let dirty: Vec<_> = keys.iter().map(look_up).collect();
            (dirty, Arc::clone(&self.shared.base.read()), view.prefix)
        };
        let mut whole_key = Vec::new();
        dirty
            .into_iter()
            .zip(keys)
            .map(|(dirty, (family, key))| match dirty {
                Some(value) => Ok(value),
                None => Ok(base.get(*family, prefix, key.as_ref(), &mut whole_key)?),
            })
            .collect()
    }

    /// Reads, in key order, the rows whose keys begin with `prefix` and come after `after`. Returns at most `limit`
    /// rows, and never more than [`SCAN_ROWS_MAX`] rows or about [`SCAN_BYTES_MAX`] bytes.
    pub fn scan(
        &self,
        family: Family,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<ScanPage, ReadError> {
        self.scan_within(family, prefix, after, (limit, SCAN_BYTES_MAX))
    }

    /// Iterates over all rows whose keys start with `prefix`, in key order. Reads a page at a time, so the rows need
    /// not be from one moment. An error ends the iteration.
    pub fn rows(&self, family: Family, prefix: &[u8]) -> impl Iterator<Item = Result<(Bytes, Bytes), ReadError>> {
        let scan = move |after| self.scan(family, prefix, Option::<Bytes>::as_deref(&after), SCAN_ROWS_MAX);
        let (mut page, mut next) = (Vec::new().into_iter(), Some(None));
        std::iter::from_fn(move || {
            if page.len() == 0 {
                let ScanPage { rows, more } = match scan(next.take()?) {
                    Ok(page) => page,
                    Err(error) => return Some(Err(error)),
                };
                next = rows.last().filter(|_| more).map(|(key, _)| Some(key.clone()));
                page = rows.into_iter();
            }
            page.next().map(Ok)
        })
    }

    /// Like `scan`, but also stops after the row that brings the total size to `bytes_max`.
    pub fn scan_within(
        &self,
        family: Family,
        prefix: &[u8],
        after: Option<&[u8]>,
        (limit, bytes_max): (usize, usize),
    ) -> Result<ScanPage, ReadError> {
        let limit = limit.min(SCAN_ROWS_MAX);
        if limit == 0 {
            return Ok(ScanPage { rows: Vec::new(), more: true });
        }

        let start = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let SnapshotLayers { active, frozen, base, number } = self.layers(family, prefix, start, limit + 1);
        let frozen_rows: Box<dyn Iterator<Item = Result<LayerRow, ReadError>>> = match &frozen {
            Some(frozen) => {
                Box::new(frozen.range(family, start, prefix).map(|(key, value)| Ok((key.clone(), value.clone()))))
            }
            None => Box::new(std::iter::empty()),
        };
        let base_rows = base_rows(&base, family, number, prefix, start)?;
        let active_rows = Box::new(active.into_iter().map(Ok));

        let mut scan = ScanPage::default();
        let mut bytes = 0;
        for row in LayerMerge::new(vec![active_rows, frozen_rows, base_rows])? {
            if scan.rows.len() == limit || bytes >= bytes_max.min(SCAN_BYTES_MAX) {
                scan.more = true;
                break;
            }
            let (key, value) = row?;
            bytes += key.len() + value.len();
            scan.rows.push((key, value));
        }

        Ok(scan)
    }

    /// Takes a snapshot of the layers. The active layer is copied only up to its first `live_max` live rows, since a
    /// scan that returns at most `live_max` rows cannot reach later keys.
    fn layers(&self, family: Family, prefix: &[u8], start: Bound<&[u8]>, live_max: usize) -> SnapshotLayers {
        let view = self.group.view.read();
        let mut active = Vec::new();
        let mut live = 0;
        for (key, value) in view.active.range(family, start, prefix) {
            active.push((key.clone(), value.clone()));
            live += usize::from(value.is_some());
            if live == live_max {
                break;
            }
        }
        let frozen = view.frozen.clone();
        let base = Arc::clone(&self.shared.base.read());
        SnapshotLayers { active, frozen, base, number: view.prefix }
    }

    /// The file as of the last checkpoint, and the group's key prefix in it.
    pub(super) fn base(&self) -> (Arc<CheckpointView>, u32) {
        let view = self.group.view.read();
        (Arc::clone(&self.shared.base.read()), view.prefix)
    }

    /// The log id of the last entry applied to the group's state.
    pub fn applied(&self) -> Option<LogId> {
        self.group.view.read().covered.applied
    }

    /// The last link of the chain that was applied.
    pub fn chain(&self) -> ChainLink {
        self.group.view.read().covered.chain
    }
}

/// The layers that make up a consistent snapshot of a group.
struct SnapshotLayers {
    active: Vec<LayerRow>,
    frozen: Option<Arc<DirtyRows>>,
    base: Arc<CheckpointView>,
    /// The group's key prefix in `base`.
    number: u32,
}

fn base_rows<'a>(
    base: &'a Arc<CheckpointView>,
    family: Family,
    group: u32,
    prefix: &'a [u8],
    start: Bound<&[u8]>,
) -> Result<Box<dyn Iterator<Item = Result<LayerRow, ReadError>> + 'a>, ReadError> {
    let (from, skip) = match start {
        Bound::Excluded(after) => (row_key(group, after), Some(after.to_vec())),
        Bound::Included(from) => (row_key(group, from), None),
        Bound::Unbounded => (row_key(group, &[]), None),
    };
    let whole_prefix = row_key(group, prefix);

    let rows = base
        .range(family, &from)?
        .map(move |row| {
            let (key, value) = row?;
            let value = base.value(family, key.value(), value.value())?.into_owned();
            Ok((Bytes::copy_from_slice(key.value()), Some(value.into())))
        })
        .take_while(move |row: &Result<LayerRow, ReadError>| match row {
            Ok((key, _)) => key.starts_with(&whole_prefix),
            Err(_) => true,
        })
        .map(|row| row.map(|(key, value)| (key.slice(4..), value)))
        .filter(move |row| !matches!((row, &skip), (Ok((key, _)), Some(skip)) if key == skip));
    Ok(Box::new(rows))
}
