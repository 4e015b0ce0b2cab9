//! Open files that devices and gateways leave to others: the REST, by which an operator sees that there are too many of them, the other nodes, and the
//! disk.
//!
//! The system gives each file the lowest free number. So the number of a new connection says how many files are open at least.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::limits::OPEN_FILES_KEPT;

/// Files that the process may have open; without a word no bound is known.
static LIMIT: AtomicU64 = AtomicU64::new(u64::MAX);

/// Says how many files the process may have open.
pub fn set_limit(files: u64) {
    LIMIT.store(files, Ordering::Relaxed);
}

/// May a device or a gateway keep its new connection?
#[cfg(unix)]
pub fn may_keep(connection: &impl std::os::fd::AsRawFd) -> bool {
    leaves_enough(connection.as_raw_fd().unsigned_abs().into(), LIMIT.load(Ordering::Relaxed))
}

/// May a device or a gateway keep its new connection? Nothing is known of this system's files.
#[cfg(not(unix))]
pub fn may_keep<T>(_: &T) -> bool {
    true
}

fn leaves_enough(number: u64, limit: u64) -> bool {
    // Where there are few in all, half of them.
    number < limit - OPEN_FILES_KEPT.min(limit / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_files_are_kept_for_others() {
        assert!(leaves_enough(1024 - OPEN_FILES_KEPT - 1, 1024) && !leaves_enough(1024 - OPEN_FILES_KEPT, 1024));
        assert!(leaves_enough(31, 64) && !leaves_enough(32, 64));
        assert!(leaves_enough(1 << 30, u64::MAX));
    }
}
