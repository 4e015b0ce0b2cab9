//! Since when a disk is full, and for how long it has had room.
//!
//! The lead leaves a disk that has been full for a moment, for one that has room: rather for one that has had it for long, as disks that are nearly
//! full take turns.

use std::time::Duration;

use crate::limits::{FULL_DISK_AFTER, ROOM_AGAIN_AFTER};

/// Since when a disk is as it is, by the monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskState {
    /// `None`: it is not full.
    full_since: Option<Duration>,
    /// When it was last full; `None`: not since the node started.
    last_full: Option<Duration>,
}

impl DiskState {
    pub(super) fn look(&mut self, is_full: bool, now: Duration) {
        if is_full {
            self.full_since.get_or_insert(now);
            self.last_full = Some(now);
        } else {
            self.full_since = None;
        }
    }

    /// Took it no writes at the last look?
    pub(super) fn is_full_now(&self) -> bool {
        self.full_since.is_some()
    }

    /// Takes it no writes, and not for a moment only?
    pub(super) fn is_full(&self, now: Duration) -> bool {
        self.full_since.is_some_and(|since| now.saturating_sub(since) >= FULL_DISK_AFTER)
    }

    /// Does it take writes, and has it for a while?
    pub(super) fn has_room(&self, now: Duration) -> bool {
        self.last_full.is_none_or(|last| now.saturating_sub(last) >= ROOM_AGAIN_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lead_leaves_a_disk_that_stays_full_and_comes_back_to_one_that_keeps_its_room() {
        let second = Duration::from_secs;
        let mut disk = DiskState::default();
        disk.look(false, second(0));
        assert!(disk.has_room(second(0)) && !disk.is_full(second(0)));
        disk.look(true, second(10));
        assert!(!disk.has_room(second(10)) && !disk.is_full(second(10)), "it may be for a moment");
        disk.look(true, second(11));
        assert!(disk.is_full(second(11)) && disk.is_full_now());
        // Others make room and take it again, all the time.
        for now in 17..200 {
            disk.look(now % 4 == 0, second(now));
            assert!(!disk.is_full(second(now)) && !disk.has_room(second(now)), "{now}");
            assert_eq!(disk.is_full_now(), now % 4 == 0);
        }
        disk.look(false, second(255));
        assert!(!disk.has_room(second(255)));
        disk.look(false, second(256));
        assert!(disk.has_room(second(256)));
    }
}
