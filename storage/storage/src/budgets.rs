//! Admission control: checks dirty rows and the log against their budgets, and checks free disk space.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::failure::DataFileKind;
use crate::limits::{ALARM_HEADROOM_PART, BUDGET_RETRY_AFTER, DISK_RETRY_AFTER, LOG_BYTES_FLOOR, LOG_DISK_PART};
use crate::space::DiskSpace;

/// The reason why writes are not admitted at the moment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Backpressure {
    /// Too many applied rows are waiting for a checkpoint.
    #[error(
        "{used_bytes} bytes of writes are waiting for a checkpoint to disk, and the limit is {max_bytes}: try again \
         after the next checkpoint"
    )]
    Dirty {
        /// Bytes waiting for a checkpoint.
        used_bytes: u64,
        /// The budget for dirty rows, in bytes.
        max_bytes: u64,
    },
    /// The log has reached its budget, and must be purged first.
    #[error("the Raft log has {used_bytes} bytes, and the limit is {max_bytes}: try again after it is next purged")]
    Log {
        /// Current size of the log, in bytes.
        used_bytes: u64,
        /// The log's budget, in bytes.
        max_bytes: u64,
    },
    /// The disk is full, or nearly so.
    #[error(
        "the disk of {directory} has {free_bytes} bytes left, and {reserve_bytes} are reserved for writes already \
         accepted: make room on the disk, and writes resume within seconds"
    )]
    Disk {
        /// The data directory.
        directory: PathBuf,
        /// Free disk space, in bytes.
        free_bytes: u64,
        /// The reserve, see [`crate::StorageOptions::disk_reserve_bytes`].
        reserve_bytes: u64,
    },
}

impl Backpressure {
    /// The delay after which a retry may succeed.
    pub fn retry_after(&self) -> Duration {
        match self {
            Self::Dirty { .. } | Self::Log { .. } => BUDGET_RETRY_AFTER,
            Self::Disk { .. } => DISK_RETRY_AFTER,
        }
    }
}

/// The node's memory and log usage, with their budgets. Callers must check admission before proposing an entry, and
/// must include the bytes already in flight, because an entry that has been proposed is never refused for lack of
/// space.
#[derive(Debug)]
pub struct StorageBudgets {
    dirty_bytes: AtomicU64,
    packed_bytes: AtomicU64,
    log_bytes: AtomicU64,
    /// Total bytes appended to the log since startup. `checkpointed_bytes` is the value of this counter up to which the
    /// last checkpoint covers the log.
    appended_bytes: AtomicU64,
    checkpointed_bytes: AtomicU64,
    dirty_bytes_max: u64,
    log_bytes_max: u64,
    /// Extra log budget, in bytes, with which groups retain entries for replicas that are catching up from a snapshot.
    log_catch_up_bytes_max: AtomicU64,
    /// Number of groups that share the log's budget.
    logs: AtomicU64,
    space: Arc<DiskSpace>,
}

impl StorageBudgets {
    pub(crate) fn new(dirty_bytes_max: u64, log_bytes_max: u64, space: Arc<DiskSpace>) -> Self {
        Self {
            dirty_bytes: AtomicU64::new(0),
            packed_bytes: AtomicU64::new(0),
            log_bytes: AtomicU64::new(0),
            appended_bytes: AtomicU64::new(0),
            checkpointed_bytes: AtomicU64::new(0),
            dirty_bytes_max,
            log_bytes_max,
            log_catch_up_bytes_max: AtomicU64::new(0),
            logs: AtomicU64::new(0),
            space,
        }
    }

    /// Memory used by applied rows that are not yet in a checkpoint, including overhead.
    pub fn dirty_bytes(&self) -> u64 {
        self.dirty_bytes.load(Ordering::Relaxed)
    }

    /// Memory used by packed twins (the cache of twins' rows), excluding rows that count in [`Self::dirty_bytes`].
    /// Admission control ignores this memory, because writes evict packed twins.
    pub fn packed_bytes(&self) -> u64 {
        self.packed_bytes.load(Ordering::Relaxed)
    }

    /// Total size of the encoded log entries that have not been purged.
    pub fn log_bytes(&self) -> u64 {
        self.log_bytes.load(Ordering::Relaxed)
    }

    /// Budget of [`Self::dirty_bytes`].
    pub fn dirty_bytes_max(&self) -> u64 {
        self.dirty_bytes_max
    }

    /// Budget of [`Self::log_bytes`], including the extra allowance for replicas that are catching up from a snapshot.
    pub fn log_bytes_max(&self) -> u64 {
        self.log_bytes_max.saturating_add(self.log_catch_up_bytes_max.load(Ordering::Relaxed))
    }

    /// Queries the free disk space; `None` if it is unknown.
    pub fn disk_free_bytes(&self) -> Option<u64> {
        self.space.refresh();
        self.space.free_bytes()
    }

    /// Whether writes are refused for lack of disk space.
    pub fn disk_is_full(&self) -> bool {
        self.space.is_short()
    }

    /// Queries the free disk space, and returns the backpressure if it is too low.
    pub fn disk_pressure(&self) -> Option<Backpressure> {
        self.space.refresh();
        self.space.pressure()
    }

    /// Whether a log write is blocked by a full disk. Proposals in flight then wait until there is space, and should
    /// not time out.
    pub fn log_waits_for_room(&self) -> bool {
        self.space.file_waits(DataFileKind::Journal)
    }

    /// The usage of the dirty-row budget or of the log budget, whichever is higher, in thousandths; 1000 if the disk is
    /// full.
    pub fn fill_permille(&self) -> u64 {
        if self.space.is_short() {
            return 1000;
        }
        let fill = |used: u64, max: u64| used.saturating_mul(1000) / max.max(1);
        fill(self.dirty_bytes(), self.dirty_bytes_max).max(fill(self.log_bytes(), self.log_bytes_max()))
    }

    /// Checks whether a write of `more_bytes` fits the budgets and the disk. Reserves nothing.
    pub fn admit(&self, more_bytes: u64) -> Result<(), Backpressure> {
        self.admit_within(more_bytes, self.space.pressure(), self.dirty_bytes_max, self.log_bytes_max())
    }

    /// Like [`Self::admit`], but also allows the extra headroom that is reserved for alarms.
    pub fn admit_alarms(&self, more_bytes: u64) -> Result<(), Backpressure> {
        let with_reserve = |max_bytes: u64| max_bytes.saturating_add(max_bytes / ALARM_HEADROOM_PART);
        let dirty_bytes_max = with_reserve(self.dirty_bytes_max);
        let log_bytes_max = with_reserve(self.log_bytes_max());
        self.admit_within(more_bytes, self.space.alarm_pressure(), dirty_bytes_max, log_bytes_max)
    }

    fn admit_within(
        &self,
        more_bytes: u64,
        disk: Option<Backpressure>,
        dirty_bytes_max: u64,
        log_bytes_max: u64,
    ) -> Result<(), Backpressure> {
        if let Some(pressure) = disk {
            return Err(pressure);
        }
        let dirty = self.dirty_bytes();
        let log = self.log_bytes();
        if dirty.saturating_add(more_bytes) > dirty_bytes_max {
            return Err(Backpressure::Dirty { used_bytes: dirty, max_bytes: dirty_bytes_max });
        }
        if log.saturating_add(more_bytes) > log_bytes_max {
            return Err(Backpressure::Log { used_bytes: log, max_bytes: log_bytes_max });
        }
        Ok(())
    }

    pub(crate) fn add_dirty(&self, bytes: u64) {
        self.dirty_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn change_packed(&self, before: u64, now: u64) {
        // The wrapping arithmetic also works if `now` is less than `before`.
        self.packed_bytes.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
    }

    pub(crate) fn sub_dirty(&self, bytes: u64) {
        saturating_sub(&self.dirty_bytes, bytes);
    }

    /// Registers a group's log of size `bytes` as sharing the budget.
    pub(crate) fn begin_log(&self, bytes: u64) {
        self.logs.fetch_add(1, Ordering::Relaxed);
        self.add_log(bytes);
    }

    /// Unregisters a group's log, and releases its remaining `bytes`.
    pub(crate) fn end_log(&self, bytes: u64) {
        self.logs.fetch_sub(1, Ordering::Relaxed);
        self.sub_log(bytes);
    }

    /// Each group's equal share of the log's budget, in bytes.
    pub(crate) fn log_share_bytes(&self) -> u64 {
        self.log_bytes_max / self.logs.load(Ordering::Relaxed).max(1)
    }

    /// Changes a group's extra log allowance for snapshot catch-up from `before` to `now` bytes.
    pub(crate) fn change_catch_up_allowance(&self, before: u64, now: u64) {
        self.log_catch_up_bytes_max.fetch_add(now, Ordering::Relaxed);
        self.log_catch_up_bytes_max.fetch_sub(before, Ordering::Relaxed);
    }

    pub(crate) fn add_log(&self, bytes: u64) {
        self.log_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.appended_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Bytes appended to the log since startup.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    /// Records that a checkpoint covers the log up to this value of [`Self::appended_bytes`].
    pub(crate) fn checkpointed(&self, appended_bytes: u64) {
        self.checkpointed_bytes.store(appended_bytes, Ordering::Relaxed);
    }

    /// Bytes of log that no checkpoint covers, and that must be replayed on startup after a crash.
    fn uncovered_log_bytes(&self) -> u64 {
        self.appended_bytes().saturating_sub(self.checkpointed_bytes.load(Ordering::Relaxed))
    }

    /// Returns true if the dirty rows exceed `dirty_permille` of their budget, or the log since the last checkpoint
    /// exceeds `log_permille` of its budget. Both shares are in thousandths.
    pub(crate) fn backlog_exceeds(&self, dirty_permille: u64, log_permille: u64) -> bool {
        let exceeds = |bytes: u64, max: u64, permille: u64| bytes > max.saturating_mul(permille) / 1000;
        exceeds(self.dirty_bytes(), self.dirty_bytes_max, dirty_permille)
            || exceeds(self.uncovered_log_bytes(), self.log_bytes_max, log_permille)
    }

    pub(crate) fn sub_log(&self, bytes: u64) {
        saturating_sub(&self.log_bytes, bytes);
    }
}

/// Returns the log's budget: `wanted_bytes`, lowered to suit a disk with `room_bytes` available, if that is known.
pub(crate) fn log_budget_on_disk(wanted_bytes: u64, room_bytes: Option<u64>) -> u64 {
    room_bytes.map_or(wanted_bytes, |room| wanted_bytes.min((room / LOG_DISK_PART).max(LOG_BYTES_FLOOR)))
}

fn saturating_sub(count: &AtomicU64, bytes: u64) {
    let before = count.fetch_sub(bytes, Ordering::Relaxed);
    debug_assert!(before >= bytes, "a budget gave back {bytes} of {before} bytes");
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::disk::{DirectoryDisk, Disk};
    use crate::stats::StorageStats;

    pub(crate) fn budgets(reserve_bytes: u64) -> StorageBudgets {
        let disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::new(std::env::temp_dir()));
        StorageBudgets::new(100, 1000, Arc::new(DiskSpace::new(disk, Arc::new(StorageStats::default()), reserve_bytes)))
    }

    #[test]
    fn backpressure_names_the_full_budget_and_its_usage() {
        let budgets = budgets(0);
        assert_eq!(budgets.admit(100), Ok(()));
        budgets.add_dirty(60);
        assert_eq!(budgets.admit(41), Err(Backpressure::Dirty { used_bytes: 60, max_bytes: 100 }));
        budgets.sub_dirty(60);
        budgets.add_log(1000);
        assert_eq!(budgets.admit(1), Err(Backpressure::Log { used_bytes: 1000, max_bytes: 1000 }));
    }

    #[test]
    fn only_log_since_the_last_checkpoint_triggers_a_checkpoint() {
        let budgets = budgets(0);
        budgets.add_log(251);
        assert!(budgets.backlog_exceeds(1000, 250));
        budgets.checkpointed(budgets.appended_bytes());
        assert!(!budgets.backlog_exceeds(1000, 250));
        budgets.add_log(250);
        assert!(!budgets.backlog_exceeds(1000, 250));
    }

    #[test]
    fn a_small_disk_lowers_the_logs_budget_down_to_its_floor() {
        const GIB: u64 = 1 << 30;
        let budgets = [None, Some(100 * GIB), Some(4 * GIB), Some(0)].map(|room| log_budget_on_disk(2 * GIB, room));
        assert_eq!(budgets, [2 * GIB, 2 * GIB, GIB, LOG_BYTES_FLOOR]);
        assert_eq!(log_budget_on_disk(1000, Some(0)), 1000, "the floor raises no budget");
    }

    #[test]
    fn alarms_have_headroom_above_a_full_budget() {
        let budgets = budgets(0);
        budgets.add_dirty(100);
        assert!(budgets.admit(1).is_err());
        assert_eq!(budgets.admit_alarms(100 / ALARM_HEADROOM_PART), Ok(()));
        assert!(budgets.admit_alarms(100 / ALARM_HEADROOM_PART + 1).is_err(), "it has an end, too");
        budgets.sub_dirty(100);
        budgets.add_log(1000);
        assert!(budgets.admit(1).is_err());
        assert_eq!(budgets.admit_alarms(100 / ALARM_HEADROOM_PART), Ok(()));
        budgets.add_log(1000 / ALARM_HEADROOM_PART);
        assert!(budgets.admit_alarms(1).is_err());
    }

    #[cfg(unix)]
    #[test]
    fn free_space_below_the_reserve_refuses_writes_on_a_real_disk() {
        let free = budgets(0).disk_free_bytes().expect("the directory is there");
        let refused = budgets(free.saturating_mul(2)).admit(1).expect_err("no disk has twice of what is left");
        assert!(matches!(refused, Backpressure::Disk { .. }), "{refused}");
        assert!(refused.retry_after() > Duration::from_secs(1));
    }
}
