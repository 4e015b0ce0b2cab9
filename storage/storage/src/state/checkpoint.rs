//! The checkpointer: the only thread that writes `state.redb`.
//!
//! It also installs snapshots (`install`), so an installation never runs concurrently with a checkpoint.

use std::borrow::Cow;
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::thread::JoinHandle;
use std::time::Duration;

use redb::WriteTransaction;
use tokio::sync::oneshot;
use twin_core::numbers::CellId;

use super::base::CheckpointView;
use super::dirty::DirtyRows;
use super::group::{GroupState, GroupView, StateShared};
use super::prefixes;
use super::schedule::Backlog;
use super::snapshot::SnapshotData;
use super::tables::{CheckpointMetadata, put_journal_durable, row_key};
use crate::consensus::SnapshotMeta;
use crate::failure::{DataFileKind, StorageFailure};
use crate::families::Family;
use crate::guard::{OpenDatabase, guarded};
use crate::limits::JOURNAL_MARK_INTERVALS;
use crate::open::raise_format;
use crate::seal::ValueCipher;
use crate::stopwatch::Stopwatch;

/// A request to the checkpointer.
pub(crate) enum CheckpointCommand {
    /// Makes a checkpoint ahead of schedule, because the dirty rows or the log have passed the fraction of their budget
    /// that triggers a checkpoint.
    Early,
    /// Makes a checkpoint now, and replies when it is done.
    Now { reply: oneshot::Sender<Result<(), StorageFailure>> },
    /// Raises the file's format to [`crate::FORMAT_VERSION`].
    RaiseFormat { reply: oneshot::Sender<Result<(), StorageFailure>> },
    /// Replaces a group's state with a snapshot.
    Install {
        group: Arc<GroupState>,
        meta: Box<SnapshotMeta>,
        snapshot: Box<SnapshotData>,
        reply: oneshot::Sender<io::Result<()>>,
    },
    /// Deletes a group's state.
    Drop { group: Arc<GroupState>, reply: SyncSender<Result<(), StorageFailure>> },
    /// Finishes dropping a group, once its log is deleted too.
    DroppedFromLog { group: CellId, reply: SyncSender<Result<(), StorageFailure>> },
    /// Makes a last checkpoint, and stops the thread.
    Stop { reply: oneshot::Sender<Result<(), StorageFailure>> },
    /// Stops the thread at once, as a crash would.
    Abandon,
}

pub(crate) struct Checkpointer {
    pub(crate) database: OpenDatabase,
    pub(crate) seal: Option<Arc<ValueCipher>>,
    pub(crate) shared: Arc<StateShared>,
    pub(crate) interval: Duration,
    /// Maximum bytes of pages that one transaction may rewrite.
    pub(crate) part_bytes: u64,
}

/// The storage's counters at the end of the last interval.
#[derive(Default)]
struct IntervalProgress {
    checkpoints: u64,
    applied: u64,
    /// Intervals since the last checkpoint.
    age_intervals: u32,
}

/// A group's dirty rows, frozen for a checkpoint.
pub(super) struct FrozenRows {
    pub(super) group: Arc<GroupState>,
    /// The group's key prefix in the file.
    pub(super) prefix: u32,
    pub(super) rows: Arc<DirtyRows>,
    pub(super) covered: CheckpointMetadata,
}

/// Starts the thread.
pub(crate) fn spawn(checkpointer: Checkpointer, receiver: Receiver<CheckpointCommand>) -> io::Result<JoinHandle<()>> {
    let failure = checkpointer.shared.failure.clone();
    std::thread::Builder::new().name("twin-checkpoint".to_owned()).spawn(move || {
        if catch_unwind(AssertUnwindSafe(|| checkpointer.run(&receiver))).is_err() {
            failure.set(DataFileKind::State, "the checkpoint thread panicked".to_owned());
        }
    })
}

impl Checkpointer {
    fn run(self, receiver: &Receiver<CheckpointCommand>) {
        let mut took = Duration::ZERO;
        let mut progress = IntervalProgress::default();
        loop {
            // Check free space on every iteration, since there may be no writes that would trigger a check.
            self.shared.space.refresh();

            // Measure the interval from start to start, so that a checkpoint's pauses do not lengthen the replay after
            // a crash. An early or requested checkpoint restarts the interval, since it did that interval's work.
            let command = receiver.recv_timeout(self.interval.saturating_sub(took).max(self.interval / 2));
            let watch = Stopwatch::start();

            match command {
                Err(RecvTimeoutError::Timeout) | Ok(CheckpointCommand::Early | CheckpointCommand::Install { .. }) => {
                    self.shared.pace.calm();
                }
                _ => self.shared.pace.hurry(),
            }
            // Check the backlog here too. It is normally checked when an entry is applied, but no entry is applied
            // while a budget is exhausted.
            self.shared.hurry_if_late();

            match command {
                Err(RecvTimeoutError::Timeout) => drop(self.end_interval(&mut progress)),
                Ok(CheckpointCommand::Early) => drop(self.checkpoint()),
                // Ignore a failed send: it only means that the caller has stopped waiting.
                Ok(CheckpointCommand::Now { reply }) => drop(reply.send(self.checkpoint())),
                Ok(CheckpointCommand::Install { group, meta, snapshot, reply }) => {
                    drop(reply.send(self.install(&group, &meta, *snapshot)));
                }
                Ok(CheckpointCommand::RaiseFormat { reply }) => {
                    let raised = guarded(|| raise_format(&self.database));
                    let failed = |error| self.shared.failure.set_error(DataFileKind::State, &error);
                    drop(reply.send(raised.map_err(failed)));
                }
                Ok(CheckpointCommand::Drop { group, reply }) => drop(reply.send(self.drop_group(&group))),
                Ok(CheckpointCommand::DroppedFromLog { group, reply }) => {
                    let ended = guarded(|| prefixes::end_drop(&self.database, group.get()));
                    drop(reply.send(ended.map_err(|error| self.shared.failure.set_error(DataFileKind::State, &error))));
                }
                Ok(CheckpointCommand::Stop { reply }) => {
                    drop(reply.send(self.checkpoint()));
                    break;
                }
                Ok(CheckpointCommand::Abandon) | Err(RecvTimeoutError::Disconnected) => break,
            }

            self.delete_leftovers();
            took = watch.elapsed();
        }

        if let Err(error) = self.database.close() {
            self.shared.failure.set_error(DataFileKind::State, &error.into());
        }
    }

    /// Makes a checkpoint if one is due. Otherwise, periodically records the journal's last durable frame in the state
    /// file.
    fn end_interval(&self, progress: &mut IntervalProgress) -> Result<(), StorageFailure> {
        let shared = &self.shared;
        let checkpoints = shared.stats.checkpoints.get();
        let applied = shared.stats.applied.get();
        let age_intervals = if checkpoints == progress.checkpoints { progress.age_intervals + 1 } else { 1 };
        let is_backup_running = !shared.backup.lock().is_empty();
        let groups: Vec<_> = shared.groups.read().values().cloned().collect();

        let backlog = Backlog {
            dirty_rows: groups.iter().map(|group| group.view.read().active.count()).sum(),
            age_intervals,
            fills_budget: shared.needs_checkpoint(),
            is_idle: applied == progress.applied,
            is_backup_running,
            disk_free_bytes: shared.space.free_bytes(),
        };

        let is_due = backlog.is_due();
        *progress = IntervalProgress { checkpoints, applied, age_intervals: if is_due { 0 } else { age_intervals } };
        if is_due {
            return self.checkpoint();
        }

        if age_intervals % JOURNAL_MARK_INTERVALS == 0 {
            self.change(|write| put_journal_durable(write, shared.journal_durable.load(Ordering::Acquire)))?;
        }
        Ok(())
    }

    /// Freezes the dirty rows, writes them, and publishes the new view. A failure is permanent.
    pub(super) fn checkpoint(&self) -> Result<(), StorageFailure> {
        self.shared.failure.check()?;
        let watch = Stopwatch::start();
        let appended = self.shared.budgets.appended_bytes();
        let frozen = self.freeze();
        if !frozen.is_empty() {
            let base = guarded(|| self.write(&frozen).and_then(|()| self.open_base())).map_err(|error| {
                let failure = self.shared.failure.set_error(DataFileKind::State, &error);
                self.database.abandon();
                failure
            })?;
            self.publish(frozen, base);
            self.shared.stats.checkpoints.add(1);
            self.shared.stats.checkpoint_latency.record(watch.elapsed());
        }
        self.shared.budgets.checkpointed(appended);
        self.shared.asked_early.store(false, Ordering::Release);
        Ok(())
    }

    /// Freezes each group's dirty rows. Each group is frozen at its own entry boundary: there is no order between
    /// groups, and the transaction records each group's position.
    fn freeze(&self) -> Vec<FrozenRows> {
        let groups: Vec<_> = self.shared.groups.read().values().cloned().collect();
        let mut frozen = Vec::new();
        for group in groups {
            let mut view = group.view.write();
            if !view.changed {
                continue;
            }
            view.changed = false;
            let rows = Arc::new(std::mem::take(&mut view.active));
            view.frozen = Some(Arc::clone(&rows));
            if let Some(packed) = &mut view.packed {
                packed.freeze();
            }
            let prefix = view.prefix;
            let covered = view.covered.clone();
            drop(view);
            frozen.push(FrozenRows { group, prefix, rows, covered });
        }
        // Sort by key prefix, which is the order of rows within a table.
        frozen.sort_unstable_by_key(|frozen| frozen.prefix);
        frozen
    }

    pub(super) fn open_base(&self) -> Result<CheckpointView, redb::Error> {
        CheckpointView::open(&self.database, self.seal.clone(), self.shared.failure.clone())
    }

    /// Publishes a written checkpoint.
    ///
    /// Invariant: the new checkpoint view (`base`) is installed first, and then `frozen` is dropped under the group's
    /// lock. Between these two steps, a reader finds each row both in the frozen rows and in the view.
    fn publish(&self, frozen: Vec<FrozenRows>, base: CheckpointView) {
        {
            let mut backups = self.shared.backup.lock();
            for backup in backups.values_mut() {
                for frozen in &frozen {
                    backup.note(frozen.group.cell, &frozen.rows);
                }
            }
            *self.shared.base.write() = Arc::new(base);
        }
        for FrozenRows { group, rows, covered, .. } in frozen {
            let mut view = group.view.write();
            view.frozen = None;
            self.shared.budgets.sub_dirty(rows.bytes());
            if let Some(packed) = &mut view.packed {
                packed.publish();
            }
            drop(view);
            group.publish_durable(covered.applied);
        }
    }

    /// Runs `change` in a durable write transaction.
    fn change<T>(&self, change: impl FnOnce(&WriteTransaction) -> Result<T, redb::Error>) -> Result<T, StorageFailure> {
        self.shared.failure.check()?;
        guarded(|| {
            let mut write = self.database.begin_write()?;
            write.set_quick_repair(true);
            let changed = change(&write)?;
            write.commit()?;
            Ok(changed)
        })
        .map_err(|error| self.shared.failure.set_error(DataFileKind::State, &error))
    }

    /// Drops a group's state. Its rows are deleted gradually afterwards.
    fn drop_group(&self, group: &GroupState) -> Result<(), StorageFailure> {
        let number = group.cell.get();
        let prefix = group.view.read().prefix;
        self.change(|write| prefixes::drop_group(write, number, prefix))?;
        self.shared.groups.write().remove(&group.cell);
        self.shared.prefixes.lock().dropped(number);
        for backup in self.shared.backup.lock().values_mut() {
            backup.replaced(group.cell);
        }
        let view = std::mem::replace(&mut *group.view.write(), GroupView { prefix, ..GroupView::default() });
        self.shared.budgets.sub_dirty(view.active.bytes());
        Ok(())
    }

    /// Deletes a batch of leftover rows (rows under a key prefix that no group owns). Returns `false` if there are no
    /// such rows, or they cannot be deleted now.
    pub(super) fn delete_leftovers(&self) -> bool {
        let Some(number) = self.shared.prefixes.lock().next_leftover() else { return false };
        // A copy-on-write deletion needs disk space before it frees any.
        if self.shared.space.is_short() {
            return false;
        }
        let deleted = self.change(|write| prefixes::delete_leftover(write, number));
        if let Ok(true) = deleted {
            self.shared.prefixes.lock().leftover_gone(number);
        }
        // Reopen the checkpoint view, since the old view would keep the freed pages from being reused.
        if deleted.is_ok() {
            match guarded(|| self.open_base()) {
                Ok(base) => *self.shared.base.write() = Arc::new(base),
                Err(error) => drop(self.shared.failure.set_error(DataFileKind::State, &error)),
            }
        }
        deleted.is_ok()
    }
}

/// The range of on-disk keys under the key prefix `group`, in each table.
pub(super) fn group_range(group: u32) -> Range<Vec<u8>> {
    let end = group.checked_add(1).map_or_else(|| vec![0xff; 5], |next| row_key(next, &[]));
    row_key(group, &[])..end
}

/// Encrypts a row's value if `seal` is given. `key` is the key on disk.
pub(crate) fn sealed<'a>(seal: Option<&ValueCipher>, family: Family, key: &[u8], value: &'a [u8]) -> Cow<'a, [u8]> {
    match seal {
        None => Cow::Borrowed(value),
        Some(seal) => Cow::Owned(seal.seal(&[&[family.number()], key], value)),
    }
}
