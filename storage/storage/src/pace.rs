//! Paces checkpoints, so that they do not delay the reads and writes that callers wait for.
//!
//! A checkpoint writes many changes at once. At full speed it occupies a core and then the disk, possibly for seconds,
//! and delays every acknowledgement in that time by 20 ms. So it works in small steps, and sleeps after each for as
//! long as the step took. It *hurries* (skips the sleeps) only if a caller waits for the checkpoint, or if dirty rows
//! or the log grow faster than the checkpoint writes rows.
//!
//! Under load, the log thread's group commits are spaced out too (`log/rounds.rs`), because a hypervisor that limits
//! CPU usage stalls all threads when some threads wake and write frequently.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::limits::{HASTY_WRITE_BYTES, PACE_REST_MAX, STEADY_WRITE_BYTES};

/// Paces the only thread that writes the state file. Shared with the callers that can turn the pacing off.
#[derive(Debug, Default)]
pub(crate) struct CheckpointPacer {
    /// Whether the thread sleeps between steps. Initially `false`, since a starting node serves no requests yet.
    is_calm: AtomicBool,
}

impl CheckpointPacer {
    /// Disables the sleeps until [`CheckpointPacer::calm`].
    pub(crate) fn hurry(&self) {
        self.is_calm.store(false, Ordering::Relaxed);
    }

    /// Enables the sleeps, for a checkpoint that no caller waits for.
    pub(crate) fn calm(&self) {
        self.is_calm.store(true, Ordering::Relaxed);
    }

    /// Whether the thread sleeps between steps.
    pub(crate) fn is_calm(&self) -> bool {
        self.is_calm.load(Ordering::Relaxed)
    }

    /// Bytes to write between two syncs.
    pub(crate) fn write_bytes(&self) -> u64 {
        if self.is_calm() { STEADY_WRITE_BYTES } else { HASTY_WRITE_BYTES }
    }

    /// Sleeps for as long as the last step took, up to a limit, unless the checkpoint hurries.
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
    fn steady_pacer_sleeps_between_small_writes() {
        let pace = CheckpointPacer::default();
        assert_eq!(pace.write_bytes(), HASTY_WRITE_BYTES);
        pace.calm();
        assert_eq!(pace.write_bytes(), STEADY_WRITE_BYTES);
        let watch = Stopwatch::start();
        pace.rest(Duration::from_millis(2));
        // The sleep is capped, or this would never return.
        pace.rest(Duration::MAX);
        assert!(watch.elapsed() >= Duration::from_millis(2) + PACE_REST_MAX);
        pace.hurry();
        assert_eq!(pace.write_bytes(), HASTY_WRITE_BYTES);
    }
}
