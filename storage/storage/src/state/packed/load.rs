//! Reads whole twins, from their packed copies or from the file. Reads from the file may also pack neighbouring twins
//! (read-ahead).

use std::sync::Arc;

use bytes::Bytes;
use twin_core::ids::TwinId;

use super::table::PackedTwins;
use super::twin::{HOME, ROW_TYPES, Rows, StoredTwin};
use crate::budgets::StorageBudgets;
use crate::limits::{READ_AHEAD_BYTES_MAX, READ_AHEAD_MISSES_MIN, READ_AHEAD_RUN_BYTES_MAX};
use crate::state::base::CheckpointView;
use crate::state::joined::value_at;
use crate::state::reader::{GroupReader, ReadError};
use crate::state::tables::row_key;

impl GroupReader {
    /// Reads twins from one snapshot, without packing them. Does blocking I/O.
    pub fn read_twins(&self, twins: &[TwinId]) -> Result<Vec<StoredTwin>, ReadError> {
        let mut stored = vec![StoredTwin::default(); twins.len()];
        for (at, rows) in self.rows_of(twins, (0..twins.len()).collect())? {
            stored[at] = StoredTwin::new(rows, false);
        }
        Ok(stored)
    }

    /// Reads twins for their activation, and caches them as packed twins. If many twins miss the cache, also packs
    /// their neighbours, up to about `spare_bytes` of rows. The caller must call [`Self::evict_packed`] to stay within
    /// its budget, and [`Self::forget_packed`] for a twin that it cannot decode. Does blocking I/O.
    pub fn load_twins(&self, twins: &[TwinId], spare_bytes: u64) -> Result<Vec<StoredTwin>, ReadError> {
        let mut stored = vec![StoredTwin::default(); twins.len()];
        let mut missed: Vec<usize> = (0..twins.len()).collect();
        let mut take_packed = |missed: &mut Vec<usize>| {
            if let Some(packed) = &self.group.view.read().packed {
                missed.retain(|at| packed.load(id_of(&twins[*at])).map(|twin| stored[*at] = twin).is_none());
            }
        };

        take_packed(&mut missed);
        if missed.len() >= READ_AHEAD_MISSES_MIN && spare_bytes > 0 {
            let bytes = READ_AHEAD_RUN_BYTES_MAX.min(READ_AHEAD_BYTES_MAX.min(spare_bytes) / missed.len() as u64);
            for at in &missed {
                // Ignore read-ahead errors: a neighbour's unreadable row must not fail this twin, and an error in this
                // twin's own rows is reported by the read below.
                drop(self.read_ahead(id_of(&twins[*at]), bytes));
            }
            take_packed(&mut missed);
        }
        if missed.is_empty() {
            return Ok(stored);
        }

        let (base, _) = self.base();
        let mut read = self.rows_of(twins, missed)?;
        read.retain(|(_, rows)| rows[HOME].is_some());
        self.shared.stats.twins_read.add(read.len() as u64);
        self.pack(&base, read.iter().map(|(at, rows)| (id_of(&twins[*at]), rows)));

        for (at, rows) in read {
            stored[at] = StoredTwin::new(rows, false);
        }
        Ok(stored)
    }

    /// Loads a twin like [`Self::load_twins`] if it is packed. Never reads the file.
    pub fn load_packed_twin(&self, twin: &TwinId) -> Option<StoredTwin> {
        self.group.view.read().packed.as_ref()?.load(id_of(twin))
    }

    /// The number of the group's packed twins.
    pub fn packed_count(&self) -> usize {
        self.group.view.read().packed.as_ref().map_or(0, PackedTwins::count)
    }

    /// Evicts up to `count` random packed twins, stopping once `bytes` are freed. Holds the group's lock, so no entries
    /// are applied meanwhile.
    pub fn evict_packed(&self, count: usize, bytes: u64) {
        if let Some(packed) = &mut self.group.view.write().packed {
            packed.evict(count, bytes);
        }
    }

    /// Drops a twin's packed copy.
    pub fn forget_packed(&self, twin: &TwinId) {
        if let Some(packed) = &mut self.group.view.write().packed {
            packed.remove(id_of(twin));
        }
    }

    /// Takes all packed twins out of the group. Dropping the result frees them.
    pub fn take_packed(&self) -> impl Send + use<> {
        self.group.view.write().packed.take()
    }

    /// The node's budgets, which track the memory of dirty rows and packed twins.
    pub fn budgets(&self) -> &StorageBudgets {
        &self.shared.budgets
    }

    /// Reads the twins at the given indexes of `twins`, in key order.
    fn rows_of(&self, twins: &[TwinId], mut indexes: Vec<usize>) -> Result<Vec<(usize, Rows<Bytes>)>, ReadError> {
        indexes.sort_unstable_by_key(|at| &twins[*at]);
        let mut keys = Vec::with_capacity(ROW_TYPES.len() * indexes.len());
        for row_type in &ROW_TYPES {
            keys.extend(indexes.iter().map(|at| (row_type.family, row_type.twin_key(&twins[*at]))));
        }
        let mut rows = self.get_many(&keys)?;
        let mut take = |place: usize| std::array::from_fn(|row_type| rows[row_type * indexes.len() + place].take());
        Ok(indexes.iter().enumerate().map(|(place, at)| (*at, take(place))).collect())
    }

    /// Packs the twin `first` and the twins that follow it in the file, which share its pages. Stops at `bytes_max` or
    /// at a twin that is already packed.
    fn read_ahead(&self, first: &[u8], bytes_max: u64) -> Result<(), ReadError> {
        let (base, group) = self.base();
        let mut prefixes = ROW_TYPES.each_ref().map(|row_type| row_key(group, row_type.prefix));
        let of_group = row_key(group, &[]);

        let mut ranges = Vec::new();
        let mut run = Vec::new();
        let mut bytes = 0;
        for home in base.range(ROW_TYPES[HOME].family, &row_key(group, first))? {
            let (key, _) = home?;
            let Some(id) = key.value().strip_prefix(&of_group[..]) else { break };
            let is_packed = self.group.view.read().packed.as_ref().is_some_and(|packed| packed.has(id));
            if is_packed || bytes >= bytes_max || run.is_empty() && id != first {
                break;
            }

            let mut rows = Rows::<Bytes>::default();
            for (at, (row_type, key)) in ROW_TYPES.iter().zip(&mut prefixes).enumerate() {
                key.truncate(of_group.len() + row_type.prefix.len());
                key.extend_from_slice(id);
                if run.is_empty() {
                    ranges.push(base.range(row_type.family, key)?.peekable());
                }
                if let Some(value) = value_at(&mut ranges[at], key)? {
                    bytes += value.value().len() as u64;
                    rows[at] = Some(base.value(row_type.family, key, value.value())?.into_owned().into());
                }
            }
            run.push((id.to_vec(), rows));
        }

        self.pack(&base, run.iter().map(|(id, rows)| (&id[..], rows)));
        Ok(())
    }

    /// Packs twins that were read from `base`, unless a newer checkpoint has replaced it.
    fn pack<'a>(&self, base: &Arc<CheckpointView>, twins: impl ExactSizeIterator<Item = (&'a [u8], &'a Rows<Bytes>)>) {
        if twins.len() == 0 {
            return;
        }
        let view = &mut *self.group.view.write();
        // **Invariant:** if no checkpoint was published since `base` was read, every later change is still in the dirty
        // rows.
        if Arc::ptr_eq(base, &self.shared.base.read()) {
            let packed = view.packed.get_or_insert_with(|| PackedTwins::new(&self.shared.budgets));
            for (id, rows) in twins {
                packed.insert(id, rows, &view.active, view.frozen.as_deref());
            }
        }
    }
}

fn id_of(twin: &TwinId) -> &[u8] {
    twin.as_str().as_bytes()
}

#[cfg(test)]
mod tests {
    use twin_core::numbers::CellId;

    use super::*;
    use crate::{Storage, StorageOptions};

    #[tokio::test]
    async fn rows_read_from_a_superseded_checkpoint_are_not_packed() {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::open(StorageOptions::in_directory(directory.path())).unwrap();
        let cell = CellId::new(1);
        let _stores = storage.group(cell);
        let reader = storage.reader().group(cell).unwrap();
        let rows: Rows<Bytes> = std::array::from_fn(|_| Some("1".into()));
        let (before, _) = reader.base();
        reader.group.view.write().changed = true;
        storage.checkpoint().await.unwrap();
        let (after, _) = reader.base();
        for (base, count) in [(before, 0), (after, 1)] {
            reader.pack(&base, std::iter::once((&b"a"[..], &rows)));
            assert_eq!(reader.packed_count(), count);
        }
    }
}
