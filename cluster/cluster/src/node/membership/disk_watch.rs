//! Transfers leadership away from a node whose disk is full, slow or hung, or whose commits have stalled.
//!
//! A leader that cannot write blocks all writes, although the other nodes could continue. A slow leader delays writes
//! if the other nodes do not form a majority without it, or if writes arrive faster than it stores them. Such a leader
//! hands over to a healthier node, or keeps leading if no node is healthier.
//!
//! **Invariant:** leadership does not flap between nodes that are all unhealthy: each node hands over a cell at most
//! once per [`STEP_DOWN_INTERVAL_MIN`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval};
use twin_consensus::boxed_future;
use twin_consensus::peers::wire::DiskCondition;
use twin_core::numbers::CellId;
use twin_storage::consensus::Raft;
use twin_storage::{StorageBudgets, StorageStats};

use super::commit_probe::CommitProbe;
use super::full_disk::DiskState;
use super::handover::{SuccessorRequirement, check_voters_settled};
use super::participant::Membership;
use super::slow_disk::LogWriteLatencies;
use crate::limits::{
    DISK_CHECK_INTERVAL, FURTHER_CELL_PROBE_PAUSE, ROUND_HANGS_AFTER, ROUNDS_SAMPLE_INTERVAL, SLOW_ROUND_MIN,
    STANDSTILL_AFTER, STANDSTILL_LOG_INTERVAL, STEP_DOWN_INTERVAL_MIN,
};
use crate::registry::directory::CellDirectory;

/// Why this node should not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum StepDownReason {
    #[error("the disk is full")]
    DiskFull,
    #[error("a disk write has been stalled for {} s", .0.as_secs())]
    Hangs(Duration),
    #[error("nothing has been committed for {} s", .0.as_secs())]
    CommitsStalled(Duration),
    #[error("the disk is slow: a log write typically takes {} ms", .0.as_millis())]
    Slow(Duration),
}

impl StepDownReason {
    fn wanted(self) -> SuccessorRequirement {
        match self {
            Self::DiskFull | Self::Hangs(_) | Self::CommitsStalled(_) => SuccessorRequirement::TakesWrites,
            Self::Slow(usual) => SuccessorRequirement::IsFaster(usual),
        }
    }
}

/// The latest condition of this node's disk, for local readers and for reports to other nodes.
#[derive(Debug)]
pub(crate) struct LocalDiskCondition(Mutex<DiskCondition>);

impl Default for LocalDiskCondition {
    fn default() -> Self {
        Self(Mutex::new(DiskCondition { has_room: true, log_round_us: None, has_room_now: Some(true), hangs: false }))
    }
}

impl LocalDiskCondition {
    pub(super) fn get(&self) -> DiskCondition {
        *self.0.lock()
    }
}

/// Checks free disk space on a blocking thread, because the call may never return if the disk hangs.
#[derive(Debug, Default)]
struct FreeSpaceProbe(Option<JoinHandle<()>>);

impl FreeSpaceProbe {
    /// Whether the disk was full at the last completed check.
    fn is_full(&mut self, budgets: &Arc<StorageBudgets>) -> bool {
        if self.0.as_ref().is_none_or(JoinHandle::is_finished) {
            let budgets = Arc::clone(budgets);
            self.0 = Some(tokio::task::spawn_blocking(move || {
                let _free = budgets.disk_free_bytes();
            }));
        }
        budgets.disk_is_full()
    }
}

/// A callback that returns this node's replicas of further cells.
pub(crate) type FurtherCellReplicas = Arc<dyn Fn() -> Vec<(CellId, Raft, Arc<CellDirectory>)> + Send + Sync>;

/// The monitoring state for this node's replica of a further cell.
#[derive(Debug)]
struct FurtherCellWatch {
    commits: CommitProbe,
    /// When this node last tried to transfer the cell's leadership.
    left_at: Option<Duration>,
}

/// Whether Raft considers this node the leader. The node is not necessarily serving requests.
fn leads(raft: &Raft) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics.current_leader == Some(metrics.id)
}

impl Membership {
    /// Keeps [`LocalDiskCondition`] up to date, and transfers each leadership to a healthier node when needed. Runs
    /// until the node stops. Uses Raft's threads, because `runtime`, which runs the committers, may be blocked.
    #[boxed_future]
    pub(crate) async fn watch_disk(
        self: Arc<Self>,
        raft: Raft,
        budgets: Arc<StorageBudgets>,
        stats: Arc<StorageStats>,
        runtime: Handle,
        further_cells: FurtherCellReplicas,
    ) {
        let mut watches: BTreeMap<CellId, FurtherCellWatch> = BTreeMap::new();
        let mut disk = DiskState::default();
        let mut rounds = LogWriteLatencies::default();
        let mut room = FreeSpaceProbe::default();
        let mut commits = CommitProbe::new(runtime.clone(), Duration::ZERO, self.clock.monotonic());
        let mut rounds_sampled_at = None::<Duration>;
        let mut left_at = None::<Duration>;

        let mut checks = interval(DISK_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                _ = checks.tick() => {}
            }

            let now = self.clock.monotonic();
            disk.update(room.is_full(&budgets), now);
            if rounds_sampled_at.is_none_or(|at| now.saturating_sub(at) >= ROUNDS_SAMPLE_INTERVAL) {
                let log = &stats.commit_latency;
                rounds.sample(log.count(), Duration::from_nanos(log.sum_ns()), now);
                rounds_sampled_at = Some(now);
            }

            // A log write that waits for disk space counts as a full disk, not as a hang.
            let hangs = stats.round_under_way.elapsed().filter(|_| !budgets.log_waits_for_room());
            let hangs = hangs.filter(|elapsed| *elapsed >= ROUND_HANGS_AFTER);
            *self.condition.0.lock() = DiskCondition {
                has_room: disk.has_room(now),
                log_round_us: rounds.slowest().map(|round| round.as_micros() as u64),
                has_room_now: Some(!disk.is_full_now()),
                hangs: hangs.is_some(),
            };

            let leads = leads(&raft);
            let stands_still_for = commits.check(leads, &self.directory, now).await;
            *self.standstill.lock() = Some(stands_still_for).filter(|time| *time >= STANDSTILL_AFTER);

            // Disk problems affect all cells, but a commit stall applies only to its own cell.
            let no_writes = disk.is_full(now).then_some(StepDownReason::DiskFull).or(hangs.map(StepDownReason::Hangs));
            let slow = rounds.usual().filter(|usual| *usual >= SLOW_ROUND_MIN).map(StepDownReason::Slow);
            let trouble_after = move |standstill: Duration| {
                let stands_still =
                    (standstill >= STANDSTILL_AFTER).then_some(StepDownReason::CommitsStalled(standstill));
                no_writes.or(stands_still).or(slow)
            };

            let mut to_leave = Vec::new();
            if leads
                && let Some(trouble) = trouble_after(stands_still_for)
                && self.should_transfer_leadership(&raft, trouble, now, &mut left_at)
            {
                to_leave.push((raft.clone(), trouble));
            }

            let replicas = further_cells();
            watches.retain(|watched, _| replicas.iter().any(|(cell, ..)| cell == watched));
            let mut stalled_cells = BTreeMap::new();
            for (cell, raft, directory) in replicas {
                let watch = watches.entry(cell).or_insert_with(|| FurtherCellWatch {
                    commits: CommitProbe::new(runtime.clone(), FURTHER_CELL_PROBE_PAUSE, now),
                    left_at: None,
                });
                let leads = self::leads(&raft);
                let stands_still_for = watch.commits.check(leads, &directory, now).await;
                if stands_still_for >= STANDSTILL_AFTER {
                    stalled_cells.insert(cell, stands_still_for);
                }
                if leads
                    && let Some(trouble) = trouble_after(stands_still_for)
                    && self.should_transfer_leadership(&raft, trouble, now, &mut watch.left_at)
                {
                    to_leave.push((raft, trouble));
                }
            }
            *self.stalled_cells.lock() = stalled_cells;

            if !to_leave.is_empty() {
                self.transfer_leaderships(&to_leave).await;
            }
        }
    }

    /// Rate-limits the warning that this node leads but cannot commit. Returns `true` if the warning is due.
    fn is_stall_warning_due(&self, now: Duration) -> bool {
        let mut logged_at = self.standstill_logged_at.lock();
        let is_due = logged_at.is_none_or(|at| now.saturating_sub(at) >= STANDSTILL_LOG_INTERVAL);
        if is_due {
            *logged_at = Some(now);
        }
        is_due
    }

    /// Whether to transfer a cell's leadership now: the last attempt is old enough, and a healthier node exists.
    /// `left_at` is the time of the last attempt, and is updated if the result is `true`.
    fn should_transfer_leadership(
        &self,
        raft: &Raft,
        trouble: StepDownReason,
        now: Duration,
        left_at: &mut Option<Duration>,
    ) -> bool {
        if left_at.is_some_and(|at| now.saturating_sub(at) < STEP_DOWN_INTERVAL_MIN) {
            return false;
        }
        if let Err(refusal) = check_voters_settled(raft).and_then(|()| self.successor(raft, trouble.wanted())) {
            // Do not warn about a slow disk, which is normal when all nodes' disks are equally slow, or about a full
            // disk, which is logged elsewhere.
            if matches!(trouble, StepDownReason::Hangs(_) | StepDownReason::CommitsStalled(_))
                && self.is_stall_warning_due(now)
            {
                tracing::warn!(%refusal, why = %trouble, "this node cannot commit writes, and failed to transfer leadership");
            }
            return false;
        }
        *left_at = Some(now);
        true
    }

    /// Transfers leadership of these cells to healthier nodes.
    async fn transfer_leaderships(&self, leads: &[(Raft, StepDownReason)]) {
        let wanted: Vec<_> = leads.iter().map(|(raft, trouble)| (raft, trouble.wanted())).collect();
        for (given, (_, trouble)) in self.hand_over_all(&wanted).await.into_iter().zip(leads) {
            match given {
                Ok(()) => tracing::warn!(why = %trouble, "transferred leadership to another node"),
                // The transfer may still have succeeded: this node may be unable to confirm it because its vote for the
                // next leader is also waiting for the disk.
                Err(refusal) => {
                    tracing::warn!(%refusal, why = %trouble, "could not confirm leadership transfer to another node");
                }
            }
        }
    }
}
