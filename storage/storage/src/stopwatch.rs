//! The only place in this crate that reads the system's clock.

use std::time::{Duration, Instant};

/// Measures durations for [`crate::StorageStats`] and for pacing disk work (`pace.rs`, `log/rounds.rs`). No stored data
/// depends on it, so the clock is not injected.
#[derive(Debug)]
pub(crate) struct Stopwatch(Instant);

impl Stopwatch {
    #[allow(clippy::disallowed_methods)] // See above.
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }
}
