//! Tracks free disk space, and handles a full disk.
//!
//! There are two lines of defence. First, only alarms are admitted while free space is below a reserve, which leaves
//! room for the writes admitted earlier. If that is not enough (other programs fill disks too), a write blocks in the
//! storage backend, below redb, until there is space. The error must not be propagated: redb treats an I/O error as
//! fatal for the file, and openraft treats a log error as fatal for the group. Reads continue while a write is blocked.
//! Both measures end automatically once there is space again.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use twin_core::limits::ALARM_RESERVE_PART;
use twin_waiting_file::{FreeSpace, WriteWaitSwitch};

use crate::budgets::Backpressure;
use crate::disk::Disk;
use crate::failure::DataFileKind;
use crate::limits::{DISK_CHECK_BYTES, DISK_RETRY_INTERVAL};
use crate::stats::StorageStats;

/// Sentinel for unknown free space.
const UNKNOWN: u64 = u64::MAX;

/// The free space on the disk of a node's files, and which files are waiting for space.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    disk: Arc<dyn Disk>,
    stats: Arc<StorageStats>,
    reserve_bytes: u64,
    free_bytes: AtomicU64,
    /// For each file, whether a write is blocked by a full disk.
    waits: [AtomicBool; DataFileKind::ALL.len()],
    patience: WriteWaitSwitch,
}

const fn at(file: DataFileKind) -> usize {
    match file {
        DataFileKind::Log => 0,
        DataFileKind::State => 1,
        DataFileKind::Journal => 2,
    }
}

impl DiskSpace {
    pub(crate) fn new(disk: Arc<dyn Disk>, stats: Arc<StorageStats>, reserve_bytes: u64) -> Self {
        let space = Self {
            disk,
            stats,
            reserve_bytes,
            free_bytes: AtomicU64::new(UNKNOWN),
            waits: Default::default(),
            patience: WriteWaitSwitch::default(),
        };
        space.refresh();
        space
    }

    /// Queries the disk's free space, and caches the result.
    pub(crate) fn refresh(&self) {
        // If the query fails, the writes themselves will detect a full disk.
        let free = self.disk.free_bytes().ok().flatten().unwrap_or(UNKNOWN);
        self.free_bytes.store(free, Ordering::Relaxed);
    }

    /// Free disk space in bytes at the last check; `None` if unknown.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        Some(self.free_bytes.load(Ordering::Relaxed)).filter(|free| *free != UNKNOWN)
    }

    fn waits(&self) -> bool {
        self.waits.iter().any(|waits| waits.load(Ordering::Relaxed))
    }

    /// Whether a write to this file is blocked by a full disk.
    pub(crate) fn file_waits(&self, file: DataFileKind) -> bool {
        self.waits[at(file)].load(Ordering::Relaxed)
    }

    /// Whether free space is below the reserve, or a write is blocked by a full disk.
    pub(crate) fn is_short(&self) -> bool {
        self.waits() || self.free_bytes.load(Ordering::Relaxed) < self.reserve_bytes
    }

    /// Returns `Backpressure::Disk` if less than `reserve_bytes` is free, or a write is blocked by a full disk.
    fn pressure_below(&self, reserve_bytes: u64) -> Option<Backpressure> {
        let waits = self.waits();
        let free_bytes = self.free_bytes.load(Ordering::Relaxed);
        (waits || free_bytes < reserve_bytes).then(|| Backpressure::Disk {
            directory: self.disk.path(DataFileKind::State).parent().unwrap_or(Path::new(".")).to_path_buf(),
            // Report no free space while a write is blocked by a full disk, whatever the file system reports.
            free_bytes: if waits { 0 } else { free_bytes },
            reserve_bytes,
        })
    }

    /// Returns `Backpressure::Disk` if the disk is too full for new writes.
    pub(crate) fn pressure(&self) -> Option<Backpressure> {
        self.pressure_below(self.reserve_bytes)
    }

    /// Like [`Self::pressure`], but for alarms, which may use part of the reserve. While a write is blocked, alarms are
    /// refused too, because they would queue behind that write in the log.
    pub(crate) fn alarm_pressure(&self) -> Option<Backpressure> {
        self.pressure_below(self.reserve_bytes - self.reserve_bytes / ALARM_RESERVE_PART)
    }

    /// Makes writes wait for space on a full disk, until [`Self::give_up`].
    pub(crate) fn be_patient(&self) {
        self.patience.be_patient();
    }

    /// Makes blocked and future writes fail on a full disk instead of waiting. Called when the files are about to be
    /// closed.
    pub(crate) fn give_up(&self) {
        self.patience.give_up();
    }

    /// Called when a write to `file` found the disk full. Sleeps briefly, and returns whether to retry.
    fn wait(&self, file: DataFileKind) -> bool {
        let patient = self.patience.wait(DISK_RETRY_INTERVAL, || {
            if !self.waits[at(file)].swap(true, Ordering::Relaxed) {
                self.stats.disk_waits.add(1);
                let path = self.disk.path(file);
                tracing::error!(
                    path = %path.display(),
                    free_bytes = self.disk.free_bytes().ok().flatten(),
                    reserve_bytes = self.reserve_bytes,
                    "the disk is full: writes are refused until space is freed; reads continue"
                );
            }
        });
        self.refresh();
        patient
    }

    /// Records that a write to `file` succeeded.
    fn went_through(&self, file: DataFileKind) {
        // Check with a cheap load before the atomic swap, since this runs on every write.
        if self.waits[at(file)].load(Ordering::Relaxed) && self.waits[at(file)].swap(false, Ordering::Relaxed) {
            self.refresh();
            tracing::warn!(%file, "disk space is available again");
        }
    }
}

/// One file's view of the free disk space.
#[derive(Debug)]
pub(crate) struct FileSpace {
    file: DataFileKind,
    space: Arc<DiskSpace>,
    written_bytes: AtomicU64,
    /// When set, disables all further reads and writes of the file.
    is_over: Arc<AtomicBool>,
}

impl FileSpace {
    pub(crate) fn new(file: DataFileKind, space: Arc<DiskSpace>) -> Self {
        Self { file, space, written_bytes: AtomicU64::new(0), is_over: Arc::default() }
    }

    /// Returns the flag that disables all further reads and writes of the file.
    pub(crate) fn over(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_over)
    }
}

impl FreeSpace for FileSpace {
    fn writes(&self, _: u64, bytes: u64) {
        let before = self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before / DISK_CHECK_BYTES != (before + bytes) / DISK_CHECK_BYTES {
            self.space.refresh();
        }
    }

    fn wait(&self) -> bool {
        self.space.wait(self.file)
    }

    fn went_through(&self) {
        self.space.went_through(self.file);
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }
}
