//! The counters of one cell on this node.

use std::sync::atomic::{AtomicU64, Ordering};

/// Atomic counters, shared by all tasks.
#[derive(Debug, Default)]
pub(crate) struct ClusterCounters {
    /// Grains started.
    pub(crate) activations: AtomicU64,
    /// Grains evicted.
    pub(crate) passivations: AtomicU64,
    /// Commands submitted to grains.
    pub(crate) commands: AtomicU64,
    /// Commands refused because an admission budget was exhausted.
    pub(crate) commands_busy: AtomicU64,
    /// Submissions with alarms that were refused because even the alarms' reserved budget was exhausted.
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
