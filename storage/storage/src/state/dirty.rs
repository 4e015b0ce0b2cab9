//! Dirty rows: rows that have been applied but not yet written to the state file.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher as _;
use std::hint::black_box;
use std::ops::Bound;

use bytes::Bytes;
use foldhash::quality::RandomState;
use itertools::Itertools as _;

use crate::entry::RowChange;
use crate::families::{FAMILY_COUNT, Family};
use crate::limits::{DIRTY_HOT_SHARDS, DIRTY_ROW_OVERHEAD_BYTES};
use crate::pace::CheckpointPacer;
use crate::stopwatch::Stopwatch;

/// A row in the layer: its key, and its value unless it was deleted.
pub(super) type DirtyRow<'a> = (&'a Bytes, &'a Option<Bytes>);

/// A layer of a group's dirty rows, by family and key. `None` is a deleted row.
///
/// Hot rows (`Family::TwinHot`) are written by every report and never scanned by a request, so they are kept in hash
/// maps and sorted only for the checkpoint. The other families are kept sorted. The hash is keyed, because ids are
/// untrusted input.
#[derive(Debug, Default)]
pub(super) struct DirtyRows {
    hot: [HashMap<Bytes, Option<Bytes>, RandomState>; DIRTY_HOT_SHARDS],
    shard_hasher: RandomState,
    others: [BTreeMap<Bytes, Option<Bytes>>; FAMILY_COUNT],
    bytes: u64,
}

/// The ownership of the buffers behind an entry's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BufferOwnership {
    /// Each row has its own buffers, so retaining a row needs no copy.
    OfRows,
    /// All rows share the buffer of an entry that was read from the log. Retained rows are copied, so that no row pins
    /// its whole entry.
    OfEntry,
}

impl BufferOwnership {
    fn keep(self, bytes: &Bytes) -> Bytes {
        match self {
            Self::OfRows => bytes.clone(),
            Self::OfEntry => Bytes::copy_from_slice(bytes),
        }
    }
}

fn cost(key: &Bytes, value: Option<&Bytes>) -> u64 {
    (key.len() + value.map_or(0, Bytes::len)) as u64 + DIRTY_ROW_OVERHEAD_BYTES
}

/// Iterates over rows, prefetching them in small batches so that their cache misses overlap.
fn prefetching(rows: Vec<DirtyRow<'_>>) -> impl Iterator<Item = DirtyRow<'_>> {
    const ROWS: usize = 16;
    const CACHE_LINE_BYTES: usize = 64;
    let touch = |bytes: &Bytes| bytes.iter().step_by(CACHE_LINE_BYTES).take(8).fold(0, |all, byte| all ^ byte);
    (0..rows.len()).map(move |at| {
        if at % ROWS == 0 {
            let ahead = &rows[at..rows.len().min(at + ROWS)];
            black_box(ahead.iter().fold(0, |all, (key, _)| all ^ touch(key)));
            black_box(ahead.iter().fold(0, |all, (_, value)| all ^ value.as_ref().map_or(0, touch)));
        }
        rows[at]
    })
}

impl DirtyRows {
    /// Memory that the rows take, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Number of rows.
    pub(super) fn count(&self) -> u64 {
        self.hot.iter().map(HashMap::len).chain(self.others.iter().map(BTreeMap::len)).sum::<usize>() as u64
    }

    fn hot_shard(&self, key: &[u8]) -> usize {
        self.shard_hasher.hash_one(key) as usize % DIRTY_HOT_SHARDS
    }

    /// Stores a changed row, and returns the change in the layer's memory cost.
    pub(super) fn put(&mut self, row: &RowChange, buffers: BufferOwnership) -> i64 {
        let added = cost(&row.key, row.value.as_ref());
        let value = row.value.as_ref().map(|value| buffers.keep(value));
        // Reuse an existing hot row's key, to avoid copying the key again.
        let before = match row.family {
            Family::TwinHot => {
                let shard = &mut self.hot[self.hot_shard(&row.key)];
                match shard.get_mut(&row.key) {
                    Some(there) => Some(std::mem::replace(there, value)),
                    None => shard.insert(buffers.keep(&row.key), value),
                }
            }
            family => self.others[family.at()].insert(buffers.keep(&row.key), value),
        };
        let freed = before.map_or(0, |before| cost(&row.key, before.as_ref()));
        self.bytes = self.bytes + added - freed;
        added.cast_signed() - freed.cast_signed()
    }

    /// Looks up a row: `None` if this layer has no change for it, `Some(None)` if it is deleted.
    pub(super) fn get(&self, family: Family, key: &[u8]) -> Option<&Option<Bytes>> {
        match family {
            Family::TwinHot => self.hot[self.hot_shard(key)].get(key),
            family => self.others[family.at()].get(key),
        }
    }

    /// Whether the family has no dirty rows.
    fn is_empty(&self, family: Family) -> bool {
        match family {
            Family::TwinHot => self.hot.iter().all(HashMap::is_empty),
            family => self.others[family.at()].is_empty(),
        }
    }

    /// Returns true if none of these families has dirty rows.
    pub(super) fn all_empty(&self, families: &[Family]) -> bool {
        families.iter().all(|family| self.is_empty(*family))
    }

    /// Iterates over the rows' families and keys, in no particular order.
    pub(super) fn keys(&self) -> impl Iterator<Item = (Family, &Bytes)> {
        let others =
            Family::ALL.into_iter().flat_map(|family| self.others[family.at()].keys().map(move |key| (family, key)));
        self.hot.iter().flat_map(HashMap::keys).map(|key| (Family::TwinHot, key)).chain(others)
    }

    /// Iterates over the family's rows in key order. Hot rows are sorted shard by shard with a pause after each shard,
    /// since sorting a million rows takes a second.
    pub(super) fn in_order<'a>(
        &'a self,
        family: Family,
        pace: &CheckpointPacer,
    ) -> Box<dyn Iterator<Item = DirtyRow<'a>> + 'a> {
        match family {
            Family::TwinHot => {
                let mut shards = Vec::new();
                for shard in self.hot.iter().filter(|shard| !shard.is_empty()) {
                    let watch = Stopwatch::start();
                    let mut rows: Vec<DirtyRow<'a>> = shard.iter().collect();
                    rows.sort_unstable_by_key(|(key, _)| *key);
                    shards.push(prefetching(rows));
                    pace.rest(watch.elapsed());
                }
                Box::new(shards.into_iter().kmerge_by(|a: &DirtyRow<'a>, b: &DirtyRow<'a>| a.0 < b.0))
            }
            family => Box::new(self.others[family.at()].iter()),
        }
    }

    /// Iterates in key order over the rows from `start` whose keys begin with `prefix`. For the hot family this sorts
    /// all rows, so no request may scan that family.
    pub(super) fn range<'a>(
        &'a self,
        family: Family,
        start: Bound<&'a [u8]>,
        prefix: &'a [u8],
    ) -> Box<dyn Iterator<Item = DirtyRow<'a>> + 'a> {
        let without_rests = CheckpointPacer::default();
        let from: Box<dyn Iterator<Item = DirtyRow<'a>>> = match family {
            Family::TwinHot => {
                Box::new(self.in_order(family, &without_rests).skip_while(move |(key, _)| match start {
                    Bound::Included(start) => &key[..] < start,
                    Bound::Excluded(start) => &key[..] <= start,
                    Bound::Unbounded => false,
                }))
            }
            family => Box::new(self.others[family.at()].range::<[u8], _>((start, Bound::Unbounded))),
        };
        Box::new(from.take_while(move |(key, _)| key.starts_with(prefix)))
    }
}
