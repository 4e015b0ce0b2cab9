//! Keeps grains, packed twins and dirty rows within their shared memory budget.
//!
//! Dirty rows are never evicted. Grains are evicted first, until few remain relative to the packed twins, since a
//! packed twin is half the size of a grain and avoids most of the cost of loading. Only then are packed twins evicted.
//! Victims are chosen at random: LRU would make every command touch extra cache lines, and would always miss when a
//! fleet slightly larger than the budget reports cyclically.

use std::hash::BuildHasher as _;

use parking_lot::Mutex;
use twin_core::ids::TwinId;

use super::{GrainMemory, GrainOwner, GrainShard, GrainTable, is_idle};
use crate::limits::{
    EVICTION_CANDIDATES, EVICTIONS_PER_LOAD_MAX, GRAIN_MARGIN_PART, GRAIN_SHARDS, PACKED_EVICTIONS_MAX,
    PACKED_TWINS_PER_GRAIN,
};

/// The number of bytes by which the node exceeds each of two memory budgets: the grains' own budget, and the budget
/// that grains share with packed twins and dirty rows.
#[derive(Default, PartialEq)]
struct Excess {
    grains: u64,
    shared: u64,
}

impl<O: GrainOwner> GrainTable<O> {
    /// Evicts grains and packed twins to make room for twins that are being loaded. Returns the number of bytes that
    /// the shared budget has free for read-ahead, assuming that grains use at least half of their own budget.
    pub(in crate::cell::grains) fn make_room(&self, owner: &O, twins: &[TwinId]) -> u64 {
        let grains_min = owner.reader().packed_count() / PACKED_TWINS_PER_GRAIN;
        let mut packed = 0;
        for twin in twins {
            for _ in 0..EVICTIONS_PER_LOAD_MAX {
                let excess = self.excess(owner, 0);
                let is_crowded = is_crowded(&self.memory, self.memory.bytes(), row_bytes(owner));
                let has_too_many = excess.grains > 0 || is_crowded && self.active() > grains_min;
                if !(has_too_many && self.evict(self.shard(twin), owner)) {
                    packed += if excess.shared > 0 { EVICTIONS_PER_LOAD_MAX } else { 0 };
                    break;
                }
            }
        }
        if packed > 0 {
            owner.reader().evict_packed(packed, self.excess(owner, 0).shared);
        }
        let grains = self.memory.bytes().max(self.memory.bytes_max() / 2);
        self.memory.shared_bytes_max().saturating_sub(grains + row_bytes(owner))
    }

    /// Whether [`Self::trim`] has anything to evict.
    pub(crate) fn needs_trim(&self, owner: &O) -> bool {
        self.excess(owner, self.margin_bytes()) != Excess::default()
    }

    /// Evicts grains and packed twins to free this cell's share of the node's excess memory, plus a margin. This
    /// compensates for twins that have grown and for other cells' dirty rows, and moves memory from idle cells to busy
    /// cells. Blocks the calling thread.
    pub(crate) fn trim(&self, owner: &O) {
        let reader = owner.reader();
        let share = |count: usize, bytes: u64, of: u64| (count as u64 * bytes.min(of)).div_ceil(of.max(1)) as usize;
        let excess = self.excess(owner, self.margin_bytes());
        let [required, wanted] =
            [excess.grains, excess.shared].map(|bytes| share(self.active(), bytes, self.memory.bytes()));
        let spare = self.active().saturating_sub(reader.packed_count() / PACKED_TWINS_PER_GRAIN);
        let count = required.max(wanted.min(spare)).next_multiple_of(GRAIN_SHARDS);
        let evicted = self.shards.iter().cycle().take(count).filter(|shard| self.evict(shard, owner)).count();
        if evicted >= wanted.max(1) {
            return;
        }
        let bytes = self.excess(owner, self.margin_bytes()).shared;
        let count = share(reader.packed_count(), bytes, reader.budgets().packed_bytes());
        for done in (0..count).step_by(PACKED_EVICTIONS_MAX) {
            reader.evict_packed(PACKED_EVICTIONS_MAX.min(count - done), bytes);
        }
    }

    fn margin_bytes(&self) -> u64 {
        self.memory.bytes_max() / GRAIN_MARGIN_PART
    }

    fn excess(&self, owner: &O, margin_bytes: u64) -> Excess {
        let grains = self.memory.bytes() + margin_bytes;
        Excess {
            grains: grains.saturating_sub(self.memory.bytes_max()),
            shared: (grains + row_bytes(owner)).saturating_sub(self.memory.shared_bytes_max()),
        }
    }

    /// Evicts a random idle grain of the shard, and returns whether it found one. The shard's last grain is never
    /// evicted, so that a transaction can load its twins under any budget.
    fn evict(&self, shard: &Mutex<GrainShard>, owner: &O) -> bool {
        let mut shard = shard.lock();
        let GrainShard { grains, draws } = &mut *shard;
        if grains.len() < 2 {
            return false;
        }
        *draws += 1;
        let first = grains.hasher().hash_one(*draws) as usize % grains.len();
        let mut candidates = (first..).take(EVICTION_CANDIDATES.min(grains.len())).map(|at| at % grains.len());
        let Some(at) = candidates.find(|at| is_idle(&grains[*at], owner)) else { return false };
        let gone = grains.swap_remove_index(at);
        if grains.len() < grains.capacity() / 4 {
            grains.shrink_to(2 * grains.len());
        }
        drop(shard);
        drop(gone);
        self.count_passivated();
        true
    }
}

/// The memory used by the node's packed twins and dirty rows, in bytes.
fn row_bytes(owner: &impl GrainOwner) -> u64 {
    let budgets = owner.reader().budgets();
    budgets.packed_bytes() + budgets.dirty_bytes()
}

/// Whether grains should be evicted to make room for packed twins and dirty rows, which together use `row_bytes`. Once
/// `row_bytes` exceeds the grains' own budget, grains get only half of what remains of the shared budget. Grains must
/// be evicted early, since the allocator reuses a page for another allocation size only once the page is empty.
fn is_crowded(budget: &GrainMemory, grain_bytes: u64, row_bytes: u64) -> bool {
    let weight = if row_bytes > budget.bytes_max() { 2 } else { 1 };
    row_bytes + weight * grain_bytes > budget.shared_bytes_max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grains_get_half_of_the_remaining_memory_once_rows_exceed_the_grain_budget() {
        let budget = GrainMemory::new(400);
        let room = |row_bytes| (0..=700).take_while(|grains| !is_crowded(&budget, *grains, row_bytes)).last();
        assert_eq!([400, 500, 701].map(room), [Some(300), Some(100), None]);
    }
}
