//! Tracks which keys a group's entries change, for caches and copies that must stay in sync with its rows.
//!
//! **Invariant:** a key is recorded under the same lock under which its row is applied. So a row that was read after
//! the watch began is either unchanged, or its key is in the next drain, or the watch reports itself as lost (it
//! overflowed, or a snapshot replaced the rows).

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::quality::RandomState;
use parking_lot::Mutex;

use super::reader::GroupReader;
use crate::entry::RowChange;
use crate::families::Family;

/// Collects the keys of changed rows until it is dropped.
pub struct KeyWatch(Arc<WatchState>);

struct WatchState {
    families: Vec<Family>,
    prefix: Bytes,
    keys_max: usize,
    keys: Mutex<HashSet<Bytes, RandomState>>,
}

/// A group's key watches. Once a watch is removed from this list, its `drain` returns `None`.
#[derive(Default)]
pub(super) struct KeyWatches(Vec<Arc<WatchState>>);

impl GroupReader {
    /// Watches the rows of these families whose keys begin with `prefix`. The watch is lost when more than `keys_max`
    /// keys are waiting to be drained, or when a snapshot replaces the group's rows.
    pub fn watch(&self, families: Vec<Family>, prefix: Bytes, keys_max: usize) -> KeyWatch {
        let state = Arc::new(WatchState { families, prefix, keys_max, keys: Mutex::default() });
        self.group.view.write().watches.0.push(Arc::clone(&state));
        KeyWatch(state)
    }
}

impl KeyWatch {
    /// Takes the keys that changed since the last call, sorted. Returns `None` if the watch is lost, in which case any
    /// row may have changed.
    pub fn drain(&self) -> Option<Vec<Bytes>> {
        let keys = std::mem::take(&mut *self.0.keys.lock());
        let is_lost = Arc::strong_count(&self.0) == 1;
        let mut keys = Vec::from_iter(keys);
        keys.sort_unstable();
        (!is_lost).then_some(keys)
    }
}

impl KeyWatches {
    /// Records the changed keys of an entry that is being applied.
    pub(super) fn note(&mut self, rows: &[RowChange]) {
        self.0.retain(|watch| {
            let mut keys = watch.keys.lock();
            for row in rows.iter().filter(|row| watch.families.contains(&row.family)) {
                if row.key.starts_with(&watch.prefix) && !keys.contains(&row.key) {
                    // Copy the key, which might otherwise pin its whole entry's buffer.
                    keys.insert(Bytes::copy_from_slice(&row.key));
                }
            }
            keys.len() <= watch.keys_max && Arc::strong_count(watch) > 1
        });
    }
}
