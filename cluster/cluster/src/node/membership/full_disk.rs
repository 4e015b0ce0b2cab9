//! Tracks how long a disk has been full, and how long it has had free space.
//!
//! A leader whose disk stays full hands over to a node with free space. It prefers a node whose disk has not been full
//! recently, because a disk that was recently full would soon fill up again.

use std::time::Duration;

use crate::limits::{FULL_DISK_AFTER, FULL_DISK_PENALTY};

/// Tracks when a disk was recently full. All times use the monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskState {
    /// When the disk became full; `None` if it is not full now.
    full_since: Option<Duration>,
    /// When the disk was last full; `None` if it has not been full since the node started.
    last_full: Option<Duration>,
}

impl DiskState {
    pub(super) fn update(&mut self, is_full: bool, now: Duration) {
        if is_full {
            self.full_since.get_or_insert(now);
            self.last_full = Some(now);
        } else {
            self.full_since = None;
        }
    }

    /// Whether the disk was full at the last check.
    pub(super) fn is_full_now(&self) -> bool {
        self.full_since.is_some()
    }

    /// Whether the disk has been full continuously for `FULL_DISK_AFTER`.
    pub(super) fn is_full(&self, now: Duration) -> bool {
        self.full_since.is_some_and(|since| now.saturating_sub(since) >= FULL_DISK_AFTER)
    }

    /// Whether the disk has not been full within the last `FULL_DISK_PENALTY`.
    pub(super) fn has_room(&self, now: Duration) -> bool {
        self.last_full.is_none_or(|last| now.saturating_sub(last) >= FULL_DISK_PENALTY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_counts_as_full_or_as_having_room_only_after_a_delay() {
        let second = Duration::from_secs;
        let mut disk = DiskState::default();
        disk.update(false, second(0));
        assert!(disk.has_room(second(0)) && !disk.is_full(second(0)));
        disk.update(true, second(10));
        assert!(!disk.has_room(second(10)) && !disk.is_full(second(10)), "it may be for a moment");
        disk.update(true, second(11));
        assert!(disk.is_full(second(11)) && disk.is_full_now());
        // Other programs keep freeing space and filling it again.
        for now in 17..200 {
            disk.update(now % 4 == 0, second(now));
            assert!(!disk.is_full(second(now)) && !disk.has_room(second(now)), "{now}");
            assert_eq!(disk.is_full_now(), now % 4 == 0);
        }
        disk.update(false, second(255));
        assert!(!disk.has_room(second(255)));
        disk.update(false, second(256));
        assert!(disk.has_room(second(256)));
    }
}
