//! Joins the rows of several families by key, for scans of a whole group. Results come in pages in key order, each from
//! one snapshot.
//!
//! The file is read first, without a lock. Dirty rows are then looked up by key under the group's lock, so the work
//! under the lock depends on the page size, not on the number of dirty rows. (A plain scan of the hot family would sort
//! all its dirty rows under that lock.)
//!
//! **Invariant:** a page shows the state at the moment when the lock was held. If another checkpoint was published
//! since the file was read, the file's rows may be stale, and the page is read again.

use std::iter::Peekable;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;

use super::base::{CheckpointRange, CheckpointView, PageGuard};
use super::dirty::{DirtyRow, DirtyRows};
use super::group::GroupView;
use super::reader::{GroupReader, ReadError};
use super::tables::row_key;
use crate::families::Family;
use crate::limits::{JOINED_FAMILIES_MAX, JOINED_STEPS_PER_ROW, SCAN_BYTES_MAX, SCAN_ROWS_MAX};

/// A key or value, either borrowed from a page of the file or held in memory.
pub struct RowBytes(RowBytesSource);

enum RowBytesSource {
    File { guard: PageGuard, from: usize },
    Memory(Bytes),
}

impl Deref for RowBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            RowBytesSource::File { guard, from } => &guard.value()[*from..],
            RowBytesSource::Memory(bytes) => bytes,
        }
    }
}

impl From<Bytes> for RowBytes {
    fn from(bytes: Bytes) -> Self {
        Self(RowBytesSource::Memory(bytes))
    }
}

impl std::fmt::Debug for RowBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.deref().fmt(f)
    }
}

/// The rows of the joined families that share one key.
#[derive(Debug)]
pub struct SameKeyRows {
    /// The key.
    pub key: RowBytes,
    values: [Option<RowBytes>; JOINED_FAMILIES_MAX],
}

impl SameKeyRows {
    /// The value in the requested family at index `at`; `None` if that family has no row with this key.
    pub fn value(&self, at: usize) -> Option<&[u8]> {
        self.values.get(at)?.as_deref()
    }
}

/// A page of joined rows.
#[derive(Debug, Default)]
pub struct JoinedPage {
    /// The rows, in key order.
    pub rows: Vec<SameKeyRows>,
    /// The key after which the next page starts; `None` if there are no more rows.
    pub next: Option<Bytes>,
}

/// A page of rows as read from the file, before dirty rows are overlaid.
struct FilePage {
    rows: Vec<SameKeyRows>,
    /// The last row's key if more rows may follow; `None` at the end.
    last: Option<Bytes>,
}

impl GroupReader {
    /// Reads a page of rows, joined by key, whose keys begin with `prefix` and come after `after`. The first family
    /// determines the keys, and must not be [`Family::TwinHot`], whose dirty rows are unsorted. A
    /// page may have fewer than `limit` rows, or none, even if more follow. Does blocking I/O.
    pub fn join(
        &self,
        families: &[Family],
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<JoinedPage, ReadError> {
        debug_assert!(families.len() <= JOINED_FAMILIES_MAX && families.first() != Some(&Family::TwinHot));
        let mut limit = limit.clamp(1, SCAN_ROWS_MAX);
        loop {
            let (base, number) = self.base();
            let page = Self::read_file((&base, number), families, prefix, after, limit)?;
            let overlaid = {
                let view = self.group.view.read();
                let is_same = Arc::ptr_eq(&base, &self.shared.base.read());
                is_same.then(|| overlay(&view, families, (prefix, after), page, limit))
            };

            if let Some((mut page, only_in_file)) = overlaid {
                for (row, family) in only_in_file {
                    let SameKeyRows { key, values } = &mut page.rows[row];
                    let value = base.get(families[family], number, key, &mut Vec::new())?;
                    values[family] = value.map(RowBytes::from);
                }
                return Ok(page);
            }

            // Retry with a smaller page, since a slow disk might otherwise never read a whole page between two
            // checkpoints.
            limit = limit.div_ceil(2);
        }
    }

    /// Reads the joined rows of these keys, in their order and from one snapshot. A key without rows yields an item
    /// without values. Does blocking I/O.
    pub fn join_keys(&self, families: &[Family], keys: &[Bytes]) -> Result<Vec<SameKeyRows>, ReadError> {
        let wanted: Vec<(Family, &Bytes)> =
            families.iter().flat_map(|family| keys.iter().map(|key| (*family, key))).collect();
        let mut found = self.get_many(&wanted)?;
        let row = |(at, key): (usize, &Bytes)| {
            let mut values = [const { None }; JOINED_FAMILIES_MAX];
            for (family, value) in values.iter_mut().enumerate().take(families.len()) {
                *value = found[family * keys.len() + at].take().map(RowBytes::from);
            }
            SameKeyRows { key: key.clone().into(), values }
        };
        Ok(keys.iter().enumerate().map(row).collect())
    }

    fn read_file(
        (base, group): (&Arc<CheckpointView>, u32),
        families: &[Family],
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<FilePage, ReadError> {
        let start = row_key(group, after.filter(|after| *after >= prefix).unwrap_or(prefix));
        let whole_prefix = row_key(group, prefix);
        let ranges = families.iter().map(|family| Ok(base.range(*family, &start)?.peekable()));
        let mut ranges = ranges.collect::<Result<Vec<_>, ReadError>>()?;
        let Some((first, others)) = ranges.split_first_mut() else {
            return Ok(FilePage { rows: Vec::new(), last: None });
        };

        let mut rows = Vec::with_capacity(limit);
        let mut bytes = 0;
        for row in first {
            let (key, value) = row?;
            if !key.value().starts_with(&whole_prefix) {
                return Ok(FilePage { rows, last: None });
            }
            if after.is_some_and(|after| key.value()[GROUP_BYTES..] == *after) {
                continue;
            }

            let mut values = [const { None }; JOINED_FAMILIES_MAX];
            bytes += key.value().len() + value.value().len();
            values[0] = Some(opened(base, families[0], key.value(), value)?);
            for ((range, family), place) in others.iter_mut().zip(&families[1..]).zip(&mut values[1..]) {
                if let Some(value) = value_at(range, key.value())? {
                    bytes += value.value().len();
                    *place = Some(opened(base, *family, key.value(), value)?);
                }
            }

            let key = RowBytes(RowBytesSource::File { guard: key, from: GROUP_BYTES });
            rows.push(SameKeyRows { key, values });
            if rows.len() == limit || bytes >= SCAN_BYTES_MAX {
                let last = rows.last().map(|row| Bytes::copy_from_slice(&row.key));
                return Ok(FilePage { rows, last });
            }
        }

        Ok(FilePage { rows, last: None })
    }
}

/// Size of the group prefix of each key on disk.
const GROUP_BYTES: usize = 4;

fn opened(base: &CheckpointView, family: Family, key: &[u8], value: PageGuard) -> Result<RowBytes, ReadError> {
    if !base.is_sealed() {
        return Ok(RowBytes(RowBytesSource::File { guard: value, from: 0 }));
    }
    let opened = base.value(family, key, value.value())?.into_owned();
    Ok(Bytes::from(opened).into())
}

/// Advances `range` to the on-disk key `wanted`, and returns that key's value if the row exists. Keys must be requested
/// in ascending order.
pub(super) fn value_at(range: &mut Peekable<CheckpointRange>, wanted: &[u8]) -> Result<Option<PageGuard>, ReadError> {
    while let Some(row) = range.next_if(|row| !matches!(row, Ok((key, _)) if key.value() > wanted)) {
        let (key, value) = row?;
        if key.value() == wanted {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

/// The values that must still be read from the file, as (row index, family index).
type UnreadValueIndexes = Vec<(usize, usize)>;

/// Overlays the dirty rows on a page read from the file. The caller holds the group's lock.
///
/// If a key's row in the first family exists only as a dirty row, the file may still hold that key's values in the
/// other families. Returns the indexes of those values, for the caller to read.
fn overlay(
    view: &GroupView,
    families: &[Family],
    (prefix, after): (&[u8], Option<&[u8]>),
    page: FilePage,
    limit: usize,
) -> (JoinedPage, UnreadValueIndexes) {
    let layers: Vec<&DirtyRows> = std::iter::once(&view.active)
        .chain(view.frozen.as_deref())
        .filter(|layer| !layer.all_empty(families))
        .collect();
    if layers.is_empty() {
        return (JoinedPage { rows: page.rows, next: page.last }, Vec::new());
    }

    let start = match after {
        Some(after) if after >= prefix => std::ops::Bound::Excluded(after),
        _ => std::ops::Bound::Included(prefix),
    };

    // The newest layer comes first.
    let mut dirty: Vec<Peekable<Box<dyn Iterator<Item = DirtyRow<'_>> + '_>>> =
        layers.iter().map(|layer| layer.range(families[0], start, prefix).peekable()).collect();
    let mut file = page.rows.into_iter().peekable();
    let mut rows: Vec<SameKeyRows> = Vec::with_capacity(limit);
    let mut passed: Option<Bytes> = None;
    let mut only_in_file = Vec::new();

    for _ in 0..limit * JOINED_STEPS_PER_ROW {
        let next_dirty = dirty.iter_mut().filter_map(|layer| Some(layer.peek()?.0)).min().cloned();
        let next_dirty = next_dirty.filter(|key| page.last.as_ref().is_none_or(|last| key <= last));
        let from_file = match (&next_dirty, file.peek()) {
            (None, None) => return (JoinedPage { rows, next: page.last }, only_in_file),
            (Some(key), Some(row)) => row.key[..] <= key[..],
            (None, Some(_)) => true,
            (Some(_), None) => false,
        };
        if rows.len() == limit {
            break;
        }

        let row = if from_file { file.next() } else { None };
        let key = match (&row, next_dirty) {
            (Some(row), Some(key)) if row.key[..] == key[..] => key,
            (Some(row), _) => Bytes::copy_from_slice(&row.key),
            (None, Some(key)) => key,
            (None, None) => break,
        };
        for layer in &mut dirty {
            layer.next_if(|(dirty, _)| **dirty == key);
        }

        let is_new = row.is_none();
        let mut unread = Vec::new();
        let mut row = row
            .unwrap_or_else(|| SameKeyRows { key: key.clone().into(), values: [const { None }; JOINED_FAMILIES_MAX] });
        for (at, (family, value)) in families.iter().zip(&mut row.values).enumerate() {
            match layers.iter().find_map(|layer| layer.get(*family, &key)) {
                Some(image) => *value = image.clone().map(RowBytes::from),
                None if is_new => unread.push(at),
                None => {}
            }
        }

        passed = Some(key);
        if row.values[0].is_some() {
            only_in_file.extend(unread.into_iter().map(|family| (rows.len(), family)));
            rows.push(row);
        }
    }

    (JoinedPage { rows, next: passed }, only_in_file)
}
