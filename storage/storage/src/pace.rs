//! How a checkpoint shares the machine with the reads and writes that callers wait for.
//!
//! A checkpoint is many changes in one go: written as fast as can be it takes a core, and then the disk, for up to seconds, and all
//! acks of that time wait 20 ms. So it works in small steps and rests after each for as long as that took. It hurries only where a caller
//! waits for the checkpoint, or where rows or log grow faster than it writes them.
//!
//! Log writes are paced too, because a hypervisor that meters CPU stalls all threads when some of them wake and write often.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::limits::{HASTY_WRITE_BYTES, PACE_REST_MAX, STEADY_WRITE_BYTES};

/// Paces the one thread that writes the state file; shared with the callers that make it hurry.
#[derive(Debug, Default)]
pub(crate) struct CheckpointPacer {
    /// Whether the thread takes rests. It hurries otherwise, and while a node starts, as nobody is served yet.
    is_calm: AtomicBool,
}

impl CheckpointPacer {
    /// Stops the rests until [`CheckpointPacer::calm`].
    pub(crate) fn hurry(&self) {
        self.is_calm.store(false, Ordering::Relaxed);
    }

    /// A checkpoint begins that nobody waits for.
    pub(crate) fn calm(&self) {
        self.is_calm.store(true, Ordering::Relaxed);
    }

    /// Does the thread take rests?
    pub(crate) fn is_calm(&self) -> bool {
        self.is_calm.load(Ordering::Relaxed)
    }

    /// Bytes that the disk is given at once.
    pub(crate) fn write_bytes(&self) -> u64 {
        if self.is_calm() { STEADY_WRITE_BYTES } else { HASTY_WRITE_BYTES }
    }

    /// Blocks, after a step that took so long.
    pub(crate) fn rest(&self, worked: Duration) {
        if self.is_calm() {
            std::thread::sleep(worked.min(PACE_REST_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stopwatch::Stopwatch;

    #[test]
    fn whoever_is_calm_rests_as_long_as_it_worked_and_takes_small_steps() {
        let pace = CheckpointPacer::default();
        assert_eq!(pace.write_bytes(), HASTY_WRITE_BYTES);
        pace.calm();
        assert_eq!(pace.write_bytes(), STEADY_WRITE_BYTES);
        let watch = Stopwatch::start();
        pace.rest(Duration::from_millis(2));
        // No longer than it may, or this would never end.
        pace.rest(Duration::MAX);
        assert!(watch.elapsed() >= Duration::from_millis(2) + PACE_REST_MAX);
        pace.hurry();
        assert_eq!(pace.write_bytes(), HASTY_WRITE_BYTES);
    }
}
