//! Reserves file descriptors for the disk, for other nodes, and for the REST API, which operators need to diagnose an
//! overload. Connections of devices and gateways may not use them.
//!
//! The system gives each new file the lowest free descriptor. So a new connection's descriptor is a lower bound on the
//! number of open files.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::limits::OPEN_FILES_RESERVED;

/// The process's limit of open files; unlimited until [`set_limit`] is called.
static LIMIT: AtomicU64 = AtomicU64::new(u64::MAX);

/// Records the process's limit of open files.
pub fn set_limit(files: u64) {
    LIMIT.store(files, Ordering::Relaxed);
}

/// Whether a new connection of a device or gateway may be kept, because it leaves enough file descriptors free.
#[cfg(unix)]
pub fn may_keep(connection: &impl std::os::fd::AsRawFd) -> bool {
    leaves_enough(connection.as_raw_fd().unsigned_abs().into(), LIMIT.load(Ordering::Relaxed))
}

/// Whether a new connection of a device or gateway may be kept. Always true on this system, where descriptors are not
/// counted.
#[cfg(not(unix))]
pub fn may_keep<T>(_: &T) -> bool {
    true
}

fn leaves_enough(number: u64, limit: u64) -> bool {
    // If the limit of open files is small, reserve only half of the descriptors.
    number < limit - OPEN_FILES_RESERVED.min(limit / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_file_descriptors_are_reserved() {
        assert!(
            leaves_enough(1024 - OPEN_FILES_RESERVED - 1, 1024) && !leaves_enough(1024 - OPEN_FILES_RESERVED, 1024)
        );
        assert!(leaves_enough(31, 64) && !leaves_enough(32, 64));
        assert!(leaves_enough(1 << 30, u64::MAX));
    }
}
