//! The one place of this crate that asks for the time.

use std::time::{Duration, Instant};

/// Measures how long something took, for [`crate::StorageStats`] and for when disk work goes on (`pace.rs`, `log/rounds.rs`): nothing that
/// is written or answered rests on it, which is why the clock is not handed in.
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
