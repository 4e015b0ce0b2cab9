//! A group's packed twins, and their memory accounting.

use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use foldhash::quality::RandomState;
use indexmap::IndexMap;

use super::twin::{ColdRows, HOT, ROW_TYPES, Rows, StoredTwin};
use crate::budgets::StorageBudgets;
use crate::entry::RowChange;
use crate::limits::{PACKED_OVERHEAD_BYTES, PACKED_SHARDS};
use crate::state::dirty::DirtyRows;

/// The layer number of a hot row that was never shared with dirty rows.
const CLEAN: u32 = 0;

struct HotRow {
    row: Bytes,
    /// The number of the layer of dirty rows with which the row was last shared.
    layer: u32,
    was_loaded: AtomicBool,
}

/// A layer of dirty rows, and the bytes of its hot rows that packed twins share. Those bytes are charged to the dirty
/// rows, not to the packed twins.
struct SharedLayer {
    number: u32,
    bytes: u64,
}

/// The packed twins of one group. Their memory is charged to the node's budgets until they are dropped.
pub(in crate::state) struct PackedTwins {
    shards: Vec<IndexMap<ColdRows, HotRow, RandomState>>,
    hasher: RandomState,
    count: usize,
    /// Number of eviction attempts so far. Its hash picks the next twin to evict.
    draws: u64,
    /// Bytes of the packed twins that are not shared with dirty rows. `charged_bytes` is the value of this field that
    /// was last reported to `budgets`.
    own_bytes: u64,
    charged_bytes: u64,
    active: SharedLayer,
    frozen: Option<SharedLayer>,
    budgets: Arc<StorageBudgets>,
}

impl PackedTwins {
    pub(super) fn new(budgets: &Arc<StorageBudgets>) -> Self {
        Self {
            shards: (0..PACKED_SHARDS).map(|_| IndexMap::default()).collect(),
            hasher: RandomState::default(),
            count: 0,
            draws: 0,
            own_bytes: 0,
            charged_bytes: 0,
            active: SharedLayer { number: CLEAN + 1, bytes: 0 },
            frozen: None,
            budgets: Arc::clone(budgets),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn has(&self, id: &[u8]) -> bool {
        self.shards[self.shard_of(id)].contains_key(id)
    }

    pub(super) fn load(&self, id: &[u8]) -> Option<StoredTwin> {
        let (cold, hot) = self.shards[self.shard_of(id)].get_key_value(id)?;
        Some(StoredTwin::new(cold.unpack(&hot.row), hot.was_loaded.swap(true, Ordering::Relaxed)))
    }

    /// Packs a twin from `rows`, which must be no older than the last checkpoint, overlaid with the `active` and
    /// `frozen` dirty rows.
    pub(super) fn insert(&mut self, id: &[u8], rows: &Rows<Bytes>, active: &DirtyRows, frozen: Option<&DirtyRows>) {
        let mut layer = CLEAN;
        let mut key = Vec::new();
        let rows: Rows<&Bytes> = std::array::from_fn(|at| {
            let row_type = &ROW_TYPES[at];
            row_type.prefix.clone_into(&mut key);
            key.extend_from_slice(id);
            let dirty = active.get(row_type.family, &key).map(|row| (row, Some(&self.active)));
            let dirty = dirty.or_else(|| Some((frozen?.get(row_type.family, &key)?, self.frozen.as_ref())));
            if let (HOT, Some((_, Some(shared)))) = (at, dirty) {
                layer = shared.number;
            }
            dirty.map_or(&rows[at], |(row, _)| row).as_ref()
        });
        if !self.has(id)
            && let Some(hot) = rows[HOT]
            && let Some(cold) = ColdRows::new(id, rows.map(|row| row.map(|row| &row[..])))
        {
            let row = if layer == CLEAN { copy_hot(hot) } else { hot.clone() };
            self.put(cold, HotRow { row, layer, was_loaded: AtomicBool::new(false) });
            self.charge();
        }
    }

    /// Updates the packed twin for a row that is being applied. For a new value of a packed twin's hot row, returns an
    /// exact-size copy that the dirty rows must store instead, because a grain's own buffer has spare capacity.
    pub(in crate::state) fn apply(&mut self, RowChange { family, key, value }: &RowChange) -> Option<RowChange> {
        let at = ROW_TYPES.iter().position(|row_type| row_type.family == *family)?;
        let id = key.strip_prefix(ROW_TYPES[at].prefix)?;
        let shard = self.shard_of(id);
        let (index, _, hot) = self.shards[shard].get_full_mut(id)?;
        let mut shared = None;
        if let (HOT, Some(row)) = (at, value) {
            let old = std::mem::replace(&mut hot.row, copy_hot(row));
            shared = Some(RowChange::put(*family, key.clone(), hot.row.clone()));
            let layer = std::mem::replace(&mut hot.layer, self.active.number);
            *self.bytes_of(layer) -= old.len() as u64;
            self.active.bytes += row.len() as u64;
        } else if let Some((cold, hot)) = self.take(shard, index)
            && at != HOT
            && let Some(cold) = cold.with(at, value.as_deref())
        {
            self.put(cold, hot);
        }
        self.charge();
        shared
    }

    /// Records that a checkpoint has frozen the active layer.
    pub(in crate::state) fn freeze(&mut self) {
        let next = SharedLayer { number: self.active.number + 1, bytes: 0 };
        self.frozen = Some(std::mem::replace(&mut self.active, next));
    }

    /// Records that the frozen layer was dropped, and charges its shared hot rows to the packed twins.
    pub(in crate::state) fn publish(&mut self) {
        self.own_bytes += self.frozen.take().map_or(0, |layer| layer.bytes);
        self.charge();
    }

    pub(super) fn remove(&mut self, id: &[u8]) {
        let shard = self.shard_of(id);
        if let Some(index) = self.shards[shard].get_index_of(id) {
            self.take(shard, index);
            self.charge();
        }
    }

    /// Evicts up to `count` random twins, stopping once `bytes` are freed.
    pub(super) fn evict(&mut self, count: usize, bytes: u64) {
        let count_left = self.count.saturating_sub(count);
        let bytes_left = self.own_bytes.saturating_sub(bytes);
        while self.count > count_left && self.own_bytes > bytes_left {
            self.draws += 1;
            let shard = self.draws as usize % PACKED_SHARDS;
            let index = self.hasher.hash_one(self.draws) as usize % self.shards[shard].len().max(1);
            self.take(shard, index);
        }
        self.charge();
    }

    fn shard_of(&self, id: &[u8]) -> usize {
        self.hasher.hash_one(id) as usize % PACKED_SHARDS
    }

    fn put(&mut self, cold: ColdRows, hot: HotRow) {
        self.count += 1;
        self.own_bytes += cold.size_bytes() as u64 + PACKED_OVERHEAD_BYTES;
        *self.bytes_of(hot.layer) += hot.row.len() as u64;
        let shard = self.shard_of(cold.id());
        self.shards[shard].insert(cold, hot);
    }

    fn take(&mut self, shard: usize, index: usize) -> Option<(ColdRows, HotRow)> {
        let twins = &mut self.shards[shard];
        let (cold, hot) = twins.swap_remove_index(index)?;
        if twins.len() < twins.capacity() / 4 {
            twins.shrink_to(2 * twins.len());
        }
        self.count -= 1;
        self.own_bytes -= cold.size_bytes() as u64 + PACKED_OVERHEAD_BYTES;
        *self.bytes_of(hot.layer) -= hot.row.len() as u64;
        Some((cold, hot))
    }

    /// The byte counter to which the hot rows of this layer are charged.
    fn bytes_of(&mut self, layer: u32) -> &mut u64 {
        let mut shared = std::iter::once(&mut self.active).chain(&mut self.frozen);
        shared.find(|shared| shared.number == layer).map_or(&mut self.own_bytes, |shared| &mut shared.bytes)
    }

    fn charge(&mut self) {
        self.budgets.change_packed(std::mem::replace(&mut self.charged_bytes, self.own_bytes), self.own_bytes);
    }
}

/// Copies a hot row. One byte of spare capacity makes `Bytes` allocate its reference count now, and not on the thread
/// that first clones the row.
fn copy_hot(row: &[u8]) -> Bytes {
    let mut copy = Vec::with_capacity(row.len() + 1);
    copy.extend_from_slice(row);
    copy.into()
}

impl Drop for PackedTwins {
    fn drop(&mut self) {
        self.budgets.change_packed(self.charged_bytes, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Family;

    #[test]
    fn hot_row_is_charged_to_packed_bytes_only_while_not_dirty() {
        let budgets = Arc::new(crate::budgets::tests::budgets(0));
        let mut packed = PackedTwins::new(&budgets);
        packed.insert(b"a", &std::array::from_fn(|_| Some("1".into())), &DirtyRows::default(), None);
        let cold_bytes = budgets.packed_bytes() - 1;
        for size in [100, 200] {
            packed.apply(&RowChange::put(Family::TwinHot, "a".into(), vec![0; size].into()));
            packed.publish();
            assert_eq!(budgets.packed_bytes(), cold_bytes);
            packed.freeze();
        }
        packed.publish();
        assert_eq!(budgets.packed_bytes(), cold_bytes + 200);
    }
}
