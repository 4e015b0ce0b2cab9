//! One group's share of the node's log budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::budgets::StorageBudgets;
use crate::limits::{LOG_PACE_HORIZON_S, LOG_PACE_MIN, LOG_PURGE_BYTES};

/// The size and budget of one group's log. Neither this log's size nor the entries that it retains for other replicas
/// affect another group's share. [`StorageBudgets`] counts the total of all groups.
#[derive(Debug)]
pub struct LogBudget {
    node: Arc<StorageBudgets>,
    bytes: AtomicU64,
    /// Extra bytes allowed while the log is retained for a replica that was sent a snapshot.
    catch_up_bytes_max: AtomicU64,
    /// Whether a replica that was sent a snapshot still needs the entries after that snapshot.
    is_catching_up: AtomicBool,
}

impl LogBudget {
    /// Registers a group's log of size `bytes`, which from now on shares the node's budget with the other groups.
    pub(crate) fn new(node: Arc<StorageBudgets>, bytes: u64) -> Self {
        node.begin_log(bytes);
        Self {
            node,
            bytes: AtomicU64::new(bytes),
            catch_up_bytes_max: AtomicU64::new(0),
            is_catching_up: AtomicBool::new(false),
        }
    }

    /// Total size of the encoded entries that have not been purged.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The normal limit of [`Self::bytes`]: an equal share of the node's budget.
    pub fn bytes_max(&self) -> u64 {
        self.node.log_share_bytes()
    }

    /// Bytes by which the log exceeds half of [`Self::bytes_max`]. Between two checkpoints, the log may normally grow
    /// to half of that limit.
    pub fn excess_bytes(&self) -> u64 {
        self.bytes().saturating_sub(self.bytes_max() / 2)
    }

    /// Whether the log is long enough to trigger a snapshot and a purge. Purging costs the same at any time, but a
    /// start after a crash must scan all unpurged entries.
    pub fn should_purge(&self) -> bool {
        self.bytes() > LOG_PURGE_BYTES.min(self.bytes_max() / 2)
    }

    /// Allows `bytes` of extra log for replicas that are catching up from a snapshot.
    pub fn begin_catch_up(&self, bytes: u64) {
        self.set_catch_up_allowance(bytes);
        self.is_catching_up.store(true, Ordering::Relaxed);
    }

    /// Ends the catch-up from snapshots. Each call caps the extra allowance at the log's current excess, so the
    /// allowance shrinks to zero as the log is purged, and never grows.
    pub fn end_catch_up(&self) {
        self.is_catching_up.store(false, Ordering::Relaxed);
        self.set_catch_up_allowance(self.excess_bytes().min(self.catch_up_bytes_max.load(Ordering::Relaxed)));
    }

    fn set_catch_up_allowance(&self, bytes: u64) {
        let before = self.catch_up_bytes_max.swap(bytes, Ordering::Relaxed);
        self.node.change_catch_up_allowance(before, bytes);
    }

    /// The write rate limit, in bytes of log per second, that lets replicas catch up from a snapshot before the extra
    /// allowance is used up. `None` means unlimited.
    pub fn pace(&self) -> Option<u64> {
        if !self.is_catching_up.load(Ordering::Relaxed) {
            return None;
        }
        let used = self.excess_bytes();
        let max = self.catch_up_bytes_max.load(Ordering::Relaxed);
        // Throttling starts when half of the allowance is used, and reaches its maximum when the allowance is
        // exhausted.
        let slowed = used.saturating_mul(2).checked_sub(max).filter(|slowed| *slowed > 0)?;
        let left = max.saturating_sub(used) / LOG_PACE_HORIZON_S;
        let pace = u128::from(left) * u128::from(max) / u128::from(slowed);
        Some(u64::try_from(pace).unwrap_or(u64::MAX).max(LOG_PACE_MIN))
    }

    pub(crate) fn add(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.node.add_log(bytes);
    }

    pub(crate) fn sub(&self, bytes: u64) {
        let before = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        debug_assert!(before >= bytes, "a group's log gave back {bytes} of {before} bytes");
        self.node.sub_log(bytes);
    }
}

impl Drop for LogBudget {
    /// Returns the group's share to the other groups.
    fn drop(&mut self) {
        self.set_catch_up_allowance(0);
        self.node.end_log(self.bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{DirectoryDisk, Disk};
    use crate::limits::LOG_BYTES_MAX;
    use crate::space::DiskSpace;
    use crate::stats::StorageStats;

    fn node(log_bytes_max: u64) -> Arc<StorageBudgets> {
        let disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::new(std::env::temp_dir()));
        let space = Arc::new(DiskSpace::new(disk, Arc::new(StorageStats::default()), 0));
        Arc::new(StorageBudgets::new(100, log_bytes_max, space))
    }

    #[test]
    fn log_budget_grows_for_snapshot_catch_up_and_shrinks_afterwards() {
        let node = node(1000);
        let log = LogBudget::new(node.clone(), 0);
        log.begin_catch_up(500);
        log.add(1400);
        assert_eq!((node.log_bytes_max(), node.admit(1)), (1500, Ok(())));
        log.end_catch_up();
        assert_eq!(node.log_bytes_max(), 1500, "it is full of what has not gone yet");
        log.add(500);
        log.end_catch_up();
        assert_eq!(node.log_bytes_max(), 1500, "it never grows by this");
        log.sub(1700);
        log.end_catch_up();
        assert_eq!(node.log_bytes_max(), 1000);
    }

    #[test]
    fn snapshot_allowances_of_groups_are_independent() {
        let node = node(1000);
        let [copied, other] = [0, 0].map(|bytes| LogBudget::new(node.clone(), bytes));
        copied.begin_catch_up(500);
        other.end_catch_up();
        assert_eq!(node.log_bytes_max(), 1500);
        copied.add(650);
        assert!(copied.pace().is_some() && other.pace().is_none(), "only writes of the group that is copied slow down");
        other.begin_catch_up(300);
        assert_eq!(node.log_bytes_max(), 1800);
        drop(copied);
        assert_eq!((node.log_bytes_max(), node.log_bytes(), other.bytes_max()), (1300, 0, 1000));
    }

    #[test]
    fn writes_are_throttled_as_the_snapshot_allowance_fills() {
        let log = LogBudget::new(node(1000), 0);
        let room = 1000 * LOG_PACE_MIN;
        log.add(room / 2);
        assert_eq!(log.pace(), None, "nobody waits for it");
        log.begin_catch_up(room);
        assert_eq!(log.pace(), None, "half of the room is left");
        let mut before = u64::MAX;
        for _ in 0..5 {
            log.add(room / 10);
            let pace = log.pace().unwrap();
            assert!(pace < before, "{pace} after {before}");
            before = pace;
        }
        assert_eq!(before, LOG_PACE_MIN, "never to a halt");
        log.end_catch_up();
        assert_eq!(log.pace(), None);
    }

    #[test]
    fn purge_is_due_long_before_the_log_budget_is_full() {
        let log = LogBudget::new(node(LOG_BYTES_MAX.get()), 0);
        log.add(LOG_PURGE_BYTES);
        assert!(!log.should_purge());
        log.add(1);
        assert!(log.should_purge(), "a start after a kill walks what is there");
    }
}
