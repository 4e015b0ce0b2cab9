//! A clock that a test can advance.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use twin_core::clock::{Clock, SystemClock};
use twin_core::numbers::WallTime;

/// The system's clock, whose monotonic time and wall time a test can advance independently, in whole milliseconds.
#[derive(Default)]
pub struct AheadClock {
    system: SystemClock,
    monotonic_ms: AtomicU64,
    wall_ms: AtomicU64,
}

impl AheadClock {
    /// Advances the monotonic time.
    pub fn advance(&self, by: Duration) {
        self.monotonic_ms.fetch_add(by.as_millis() as u64, Ordering::SeqCst);
    }

    /// Advances the wall time.
    pub fn advance_wall(&self, by: Duration) {
        self.wall_ms.fetch_add(by.as_millis() as u64, Ordering::SeqCst);
    }

    /// How far the monotonic time has been advanced.
    pub fn advanced(&self) -> Duration {
        Duration::from_millis(self.monotonic_ms.load(Ordering::SeqCst))
    }
}

impl Clock for AheadClock {
    fn wall(&self) -> WallTime {
        self.system.wall().plus(Duration::from_millis(self.wall_ms.load(Ordering::SeqCst)))
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic() + self.advanced()
    }
}
