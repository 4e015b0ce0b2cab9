//! Counters of a node's cluster part.

use std::sync::atomic::{AtomicU64, Ordering};

/// Plain counters, shared by all tasks.
#[derive(Debug, Default)]
pub(crate) struct ClusterCounters {
    /// Grains started.
    pub(crate) activations: AtomicU64,
    /// Grains that were unloaded.
    pub(crate) passivations: AtomicU64,
    /// Commands given to grains.
    pub(crate) commands: AtomicU64,
    /// Commands refused for want of budget.
    pub(crate) commands_busy: AtomicU64,
    /// Calls with alarms that were refused for want of budget: even the share that is kept for them was used up.
    pub(crate) alarms_busy: AtomicU64,
    /// Method calls made.
    pub(crate) method_calls: AtomicU64,
}

impl ClusterCounters {
    /// Increments a counter.
    pub(crate) fn count(counter: &AtomicU64) {
        counter.fetch_add(1, Ordering::Relaxed);
    }
}
