//! The options for opening a storage.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::disk::{DirectoryDisk, Disk};
use crate::failure::DataFileKind;
use crate::limits::{
    CACHE_BYTES, CHECKPOINT_INTERVAL, DIRTY_BYTES_MAX, DISK_RESERVE_BYTES, FIRST_FILES_BYTES, LOG_BYTES_MAX,
    LOG_SLOT_BYTES,
};
use crate::seal::SealOptions;

/// Options of [`crate::Storage::open`]. Start from [`StorageOptions::in_directory`] or [`StorageOptions::on_disk`].
#[derive(Clone, Debug)]
pub struct StorageOptions {
    /// The disk that holds the files.
    pub disk: Arc<dyn Disk>,
    /// Interval at which the checkpointer checks whether a checkpoint is due. Normally also the minimum time between
    /// checkpoints.
    pub checkpoint_interval: Duration,
    /// Slot size for a newly created journal. Must be a multiple of 512, and large enough for an entry.
    pub log_slot_bytes: u64,
    /// Memory for pages of `state.redb`: two thirds go to redb's page cache, and the rest holds pages that a checkpoint
    /// is writing.
    pub state_cache_bytes: usize,
    /// Memory budget for applied rows that are not yet in a checkpoint.
    pub dirty_bytes_max: u64,
    /// Size budget for the unpurged log. Lowered at startup if the disk is small.
    pub log_bytes_max: u64,
    /// Free disk space below which only alarms are admitted, see [`crate::Backpressure::Disk`].
    pub disk_reserve_bytes: u64,
    /// The key for encryption at rest, and whether to encrypt new files; `None` if no key was given. Encryption can be
    /// enabled only when a directory is created, and such a directory cannot be opened without the key.
    pub seal: Option<SealOptions>,
}

impl StorageOptions {
    /// Default options for files in a directory, which is created if it does not exist.
    pub fn in_directory(directory: impl AsRef<Path>) -> Self {
        Self::on_disk(Arc::new(DirectoryDisk::new(directory)))
    }

    /// Disk space that a first start needs: its files, plus the reserve below which only alarms are admitted.
    pub fn first_start_bytes(&self) -> u64 {
        // Two journal slots: the current slot and the spare.
        self.disk_reserve_bytes + 2 * self.log_slot_bytes + FIRST_FILES_BYTES
    }

    /// The disk space that a first start still needs: [`Self::first_start_bytes`] minus the size of any journal left by
    /// an interrupted start. `None` if this is not a first start, because all files exist and the journal has a slot.
    pub fn first_start_bytes_left(&self) -> Option<u64> {
        let bytes = |file| std::fs::metadata(self.disk.path(file)).map(|found| found.len()).ok();
        let files: Vec<Option<u64>> = DataFileKind::ALL.into_iter().map(bytes).collect();
        let log_bytes = bytes(DataFileKind::Journal).unwrap_or(0);
        let is_first = files.iter().any(Option::is_none) || log_bytes < self.log_slot_bytes;
        is_first.then(|| self.first_start_bytes().saturating_sub(log_bytes))
    }

    /// Default options for files on any disk, such as a simulated one.
    pub fn on_disk(disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            checkpoint_interval: CHECKPOINT_INTERVAL,
            log_slot_bytes: LOG_SLOT_BYTES,
            state_cache_bytes: CACHE_BYTES,
            dirty_bytes_max: DIRTY_BYTES_MAX,
            log_bytes_max: LOG_BYTES_MAX.get(),
            disk_reserve_bytes: DISK_RESERVE_BYTES,
            seal: None,
        }
    }
}
