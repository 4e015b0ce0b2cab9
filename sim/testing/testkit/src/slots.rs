//! Limits the number of tests that run a cluster concurrently.
//!
//! Most tests spend their time waiting, so many run at once. But an idle cluster still uses CPU, and with too many
//! clusters the nodes miss heartbeats and hold constant elections.

use std::cell::OnceCell;
use std::num::NonZero;
use std::sync::{Condvar, Mutex, PoisonError};

use crate::limits::CLUSTERS_PER_CORE;

static TAKEN: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

thread_local! {
    static SLOT: OnceCell<Slot> = const { OnceCell::new() };
}

/// The number of slots that a test holds.
struct Slot(usize);

impl Slot {
    /// Takes `wanted` slots, or all if there are fewer.
    fn acquire(wanted: usize) -> Self {
        let slots = CLUSTERS_PER_CORE * std::thread::available_parallelism().map_or(1, NonZero::get);
        let count = wanted.min(slots);
        let taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        *RELEASED.wait_while(taken, |taken| *taken + count > slots).unwrap_or_else(PoisonError::into_inner) += count;
        Self(count)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        *TAKEN.lock().unwrap_or_else(PoisonError::into_inner) -= self.0;
        RELEASED.notify_all();
    }
}

/// Blocks until this test may run a cluster, or something equally expensive, such as a browser.
///
/// Call this function on the test's own thread. The thread holds the slot until it exits, and further calls on that
/// thread return immediately.
pub fn acquire_cluster_slot() {
    SLOT.with(|slot| {
        slot.get_or_init(|| Slot::acquire(1));
    });
}

/// Like [`acquire_cluster_slot`], but waits until no other test runs a cluster. For a program that ends after a fixed
/// time, and so needs its share of the CPU.
pub fn acquire_all_cluster_slots() {
    SLOT.with(|slot| {
        slot.get_or_init(|| Slot::acquire(usize::MAX));
    });
}
