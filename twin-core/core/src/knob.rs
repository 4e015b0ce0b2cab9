//! Limits that a simulation lowers, so that its short runs reach them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A limit that is constant in every released program. A simulation lowers it for its whole process.
#[derive(Debug)]
pub struct Knob(AtomicU64);

impl Knob {
    /// Creates a limit with its usual value.
    pub const fn new(value: u64) -> Self {
        Self(AtomicU64::new(value))
    }

    /// Returns the limit.
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    /// Changes the limit. For simulations only, before the first node starts.
    pub fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }
}
