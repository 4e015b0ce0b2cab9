//! How a storage is opened.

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
    /// Interval at which the checkpointer asks whether a checkpoint is due, and so the shortest usual time between two.
    pub checkpoint_interval: Duration,
    /// Bytes of a slot of the journal, where one is made. A multiple of 512; an entry must fit.
    pub log_slot_bytes: u64,
    /// Memory for pages of `state.redb`: two thirds are its cache, and the rest holds pages that a checkpoint is writing.
    pub state_cache_bytes: usize,
    /// Budget of applied rows that are not in a checkpoint.
    pub dirty_bytes_max: u64,
    /// Budget of log that is not purged. A small disk lowers it at the start.
    pub log_bytes_max: u64,
    /// While the disk has less than this left, nothing is admitted, see [`crate::Backpressure::Disk`].
    pub disk_reserve_bytes: u64,
    /// The key of values that are sealed on the disk, and whether they are to be. Only a directory that begins so is, and without the key
    /// it is not opened.
    pub seal: Option<SealOptions>,
}

impl StorageOptions {
    /// Files in a directory, which is made if it does not exist.
    pub fn in_directory(directory: impl AsRef<Path>) -> Self {
        Self::on_disk(Arc::new(DirectoryDisk::new(directory)))
    }

    /// Room on the disk that a first start needs: its files, and the reserve, below which nothing is admitted.
    pub fn first_start_bytes(&self) -> u64 {
        // The slot that is written, and the spare one.
        self.disk_reserve_bytes + 2 * self.log_slot_bytes + FIRST_FILES_BYTES
    }

    /// Returns [`Self::first_start_bytes`] for a start that finds the directory as it is; `None`: no first start, as the log has all
    /// that it needs to begin. What one that was cut short, or a restore, left counts as far as it goes.
    pub fn first_start_bytes_left(&self) -> Option<u64> {
        let bytes = |file| std::fs::metadata(self.disk.path(file)).map(|found| found.len()).ok();
        let files: Vec<Option<u64>> = DataFileKind::ALL.into_iter().map(bytes).collect();
        let log_bytes = bytes(DataFileKind::Journal).unwrap_or(0);
        let is_first = files.iter().any(Option::is_none) || log_bytes < self.log_slot_bytes;
        is_first.then(|| self.first_start_bytes().saturating_sub(log_bytes))
    }

    /// Files of some other disk: the seam for simulations.
    pub fn on_disk(disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            checkpoint_interval: CHECKPOINT_INTERVAL,
            log_slot_bytes: LOG_SLOT_BYTES,
            state_cache_bytes: CACHE_BYTES,
            dirty_bytes_max: DIRTY_BYTES_MAX,
            log_bytes_max: LOG_BYTES_MAX,
            disk_reserve_bytes: DISK_RESERVE_BYTES,
            seal: None,
        }
    }
}
