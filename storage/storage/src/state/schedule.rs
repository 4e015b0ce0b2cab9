//! Decides when a checkpoint is due.
//!
//! A checkpoint may rewrite a whole page for a single changed row. (Other table layouts would save too few page writes
//! to justify a migration.) A running checkpoint also slows the log's syncs. So checkpoints are deferred until a limit
//! forces one. Durability never depends on checkpoints: the log is synced before an ack, and is not purged past the
//! last checkpoint.
//!
//! A node that has become idle writes a checkpoint at once, since waiting would not coalesce any more changes into the
//! same page writes.

use crate::limits::{CHECKPOINT_AGE_MAX_INTERVALS, STATE_PAGE_BYTES};

/// The state of the checkpoint backlog at the end of an interval.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    /// Number of rows that a checkpoint would write.
    pub(super) dirty_rows: u64,
    /// Intervals since the last checkpoint.
    pub(super) age_intervals: u32,
    /// Whether the dirty rows or the log have passed the fraction of their budget that triggers a checkpoint.
    pub(super) fills_budget: bool,
    /// Whether nothing was applied during the interval, so that waiting would not coalesce any more changes into the
    /// same page writes.
    pub(super) is_idle: bool,
    /// Whether a backup is running. A backup's limits on changed rows assume a checkpoint in each interval.
    pub(super) is_backup_running: bool,
    /// Free disk space in bytes, if known.
    pub(super) disk_free_bytes: Option<u64>,
}

impl Backlog {
    /// Returns true if a checkpoint is due.
    pub(super) fn is_due(&self) -> bool {
        // Checkpoint while the rewritten pages still fit on the disk: copy-on-write needs space for all of them, and a
        // checkpoint that does not fit blocks the log's purge.
        let fills_disk = self.disk_free_bytes.is_some_and(|free| self.dirty_rows * STATE_PAGE_BYTES >= free / 2);
        let is_old = self.age_intervals >= CHECKPOINT_AGE_MAX_INTERVALS;
        fills_disk || is_old || self.fills_budget || self.is_idle || self.is_backup_running
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The backlog that a million twins, each reporting every ten minutes, build up in one minute.
    fn cold_fleet() -> Backlog {
        let disk_free_bytes = Some(50 << 30);
        Backlog { dirty_rows: 100_000, age_intervals: 60, disk_free_bytes, ..Backlog::default() }
    }

    #[test]
    fn checkpoint_is_deferred_for_sparse_updates_and_for_hot_twins() {
        assert!(!cold_fleet().is_due());
        assert!(!Backlog { disk_free_bytes: None, ..cold_fleet() }.is_due());
        assert!(!Backlog { dirty_rows: 1, age_intervals: 1, ..cold_fleet() }.is_due());
    }

    #[test]
    fn each_limit_forces_a_checkpoint() {
        for backlog in [
            Backlog { age_intervals: 600, ..cold_fleet() },
            Backlog { disk_free_bytes: Some(800_000_000), ..cold_fleet() },
            Backlog { fills_budget: true, ..cold_fleet() },
            Backlog { is_idle: true, ..cold_fleet() },
            Backlog { is_backup_running: true, ..cold_fleet() },
        ] {
            assert!(backlog.is_due(), "{backlog:?}");
        }
    }
}
