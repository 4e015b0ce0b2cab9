//! The memory budget that all grains of a node share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::limits::{GRAIN_BYTES_MAX, GRAIN_BYTES_STEP};

/// The estimated memory use of a node's grains, and their budget. Each grain updates the estimate; the grain tables
/// evict grains to meet the budget.
#[derive(Debug)]
pub struct GrainMemory {
    bytes: AtomicU64,
    bytes_max: u64,
}

impl GrainMemory {
    /// Creates a budget with nothing charged to it.
    pub fn new(bytes_max: u64) -> Arc<Self> {
        Arc::new(Self { bytes: AtomicU64::new(0), bytes_max })
    }

    /// The estimated bytes of all grains.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The budget in bytes.
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// The combined budget of grains, packed twins and dirty rows: seven eighths of a node's memory, assuming that
    /// `bytes_max` is half of that memory.
    pub fn shared_bytes_max(&self) -> u64 {
        (self.bytes_max / 4).saturating_mul(7)
    }
}

impl Default for GrainMemory {
    fn default() -> Self {
        Self { bytes: AtomicU64::new(0), bytes_max: GRAIN_BYTES_MAX }
    }
}

/// The memory charged to the budget by one grain, or by a cache that shares the grains' budget. Released on drop.
pub struct MemoryCharge {
    memory: Arc<GrainMemory>,
    bytes: u64,
}

impl MemoryCharge {
    /// An empty charge.
    pub fn new(memory: &Arc<GrainMemory>) -> Self {
        Self { memory: Arc::clone(memory), bytes: 0 }
    }

    /// An empty charge against the same budget.
    pub(super) fn sibling(&self) -> Self {
        Self::new(&self.memory)
    }

    /// Sets the charge to `bytes`, rounded up to a multiple of `GRAIN_BYTES_STEP`.
    pub fn set(&mut self, bytes: usize) {
        let bytes = bytes.next_multiple_of(GRAIN_BYTES_STEP) as u64;
        if bytes != self.bytes {
            // `fetch_add` wraps, so adding the wrapped difference also handles a decrease.
            self.memory.bytes.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
            self.bytes = bytes;
        }
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_tracks_charges_as_they_grow_shrink_and_drop() {
        let memory = GrainMemory::new(1000);
        let mut first = MemoryCharge::new(&memory);
        let mut second = first.sibling();
        first.set(640);
        second.set(100);
        first.set(320);
        assert_eq!(memory.bytes(), 320 + 128);
        drop(second);
        assert_eq!(memory.bytes(), 320);
    }
}
