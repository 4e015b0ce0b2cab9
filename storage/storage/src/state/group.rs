//! The in-memory state of a group, and the state that all groups share.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::Sender;

use openraft::EntryPayload;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use twin_core::numbers::CellId;

use super::backup::BackupTrackers;
use super::base::CheckpointView;
use super::checkpoint::CheckpointCommand;
use super::dirty::{BufferOwnership, DirtyRows};
use super::packed::PackedTwins;
use super::prefixes::GroupKeyPrefixes;
use super::tables::CheckpointMetadata;
use super::watch::KeyWatches;
use crate::budgets::StorageBudgets;
use crate::chain;
use crate::consensus::{Entry, LogId, StoredMembership};
use crate::entry::{ApplyOutcome, EntryChange};
use crate::failure::FailureFlag;
use crate::limits::{DIRTY_CHECKPOINT_PERMILLE, DIRTY_HURRY_PERMILLE, LOG_CHECKPOINT_PERMILLE, LOG_HURRY_PERMILLE};
use crate::pace::CheckpointPacer;
use crate::space::DiskSpace;
use crate::stats::StorageStats;

/// The state that all groups of a node share.
pub(crate) struct StateShared {
    pub(crate) groups: RwLock<BTreeMap<CellId, Arc<GroupState>>>,
    /// The groups' key prefixes in the state file. A new group is assigned its prefix here, in memory; only the
    /// checkpointer persists prefixes.
    pub(crate) prefixes: Mutex<GroupKeyPrefixes>,
    /// The change trackers of running backups. Lock order: acquire this lock before a group's lock and before the lock
    /// of `base`.
    pub(crate) backup: Mutex<BackupTrackers>,
    /// A view of the state file as of the last checkpoint. To combine it with a group's dirty rows, read this field
    /// under that group's lock, see [`GroupView`].
    pub(crate) base: RwLock<Arc<CheckpointView>>,
    pub(crate) budgets: Arc<StorageBudgets>,
    pub(crate) stats: Arc<StorageStats>,
    pub(crate) space: Arc<DiskSpace>,
    /// Number of the journal's last frame that is durable. Set by the log thread.
    pub(crate) journal_durable: Arc<AtomicU64>,
    pub(crate) failure: FailureFlag,
    pub(crate) sender: Mutex<Sender<CheckpointCommand>>,
    /// Whether an early checkpoint was requested and has not completed yet.
    pub(crate) asked_early: AtomicBool,
    /// The checkpointer's pacer.
    pub(crate) pace: Arc<CheckpointPacer>,
}

/// The in-memory state of a group.
pub(crate) struct GroupState {
    pub(crate) cell: CellId,
    pub(super) view: RwLock<GroupView>,
    pub(super) durable: watch::Sender<Option<LogId>>,
    /// The first index that the durable checkpoint does not cover; 0 without a checkpoint. Read by the log thread.
    checkpointed: Arc<AtomicU64>,
}

/// A group's in-memory layers, which overlay the state file (the base).
///
/// Invariant: a thread that reads `active`, `frozen` and the base under the group's lock has a consistent snapshot at
/// an entry boundary. A checkpoint installs the new base before it drops `frozen` under the lock. In between, `frozen`
/// only shadows identical rows of the new base.
#[derive(Default)]
pub(super) struct GroupView {
    pub(super) active: DirtyRows,
    pub(super) frozen: Option<Arc<DirtyRows>>,
    /// The group's key prefix in the file, see [`GroupKeyPrefixes`].
    pub(super) prefix: u32,
    /// The part of the log that the active, frozen and base layers together cover.
    pub(super) covered: CheckpointMetadata,
    /// Whether anything was applied since the last freeze.
    pub(super) changed: bool,
    pub(super) watches: KeyWatches,
    /// The cache of packed twins; `None` until a leader loads a twin.
    pub(super) packed: Option<PackedTwins>,
}

impl StateShared {
    pub(crate) fn group(&self, cell: CellId) -> Option<Arc<GroupState>> {
        self.groups.read().get(&cell).cloned()
    }

    pub(crate) fn send(&self, command: CheckpointCommand) -> io::Result<()> {
        self.sender.lock().send(command).map_err(|_| io::Error::other("the storage is shut down"))
    }

    /// Updates the dirty-row budget for applied rows.
    ///
    /// **Invariant:** the caller holds the group's lock. Otherwise a checkpoint could subtract the rows before they are
    /// added.
    fn account(&self, bytes: i64) {
        if bytes < 0 {
            self.budgets.sub_dirty(bytes.unsigned_abs());
        } else {
            self.budgets.add_dirty(bytes.unsigned_abs());
        }
    }

    /// Returns true if the dirty rows or the log have passed the fraction of their budget that triggers a checkpoint.
    pub(super) fn needs_checkpoint(&self) -> bool {
        self.budgets.backlog_exceeds(DIRTY_CHECKPOINT_PERMILLE, LOG_CHECKPOINT_PERMILLE)
    }

    /// Disables the checkpointer's pauses if the dirty rows exceed `DIRTY_HURRY_PERMILLE` of their budget, or the log
    /// since the last checkpoint exceeds `LOG_HURRY_PERMILLE` of the log's budget.
    pub(super) fn hurry_if_late(&self) {
        if self.budgets.backlog_exceeds(DIRTY_HURRY_PERMILLE, LOG_HURRY_PERMILLE) {
            self.pace.hurry();
        }
    }

    /// Requests an early checkpoint, or makes the checkpointer skip its pauses, depending on how full the dirty-row and
    /// log budgets are.
    fn check_backlog(&self) {
        if !self.needs_checkpoint() {
            return;
        }
        if !self.asked_early.swap(true, Ordering::AcqRel) {
            // Sending fails only after shutdown, when no checkpoint is needed.
            let _ = self.send(CheckpointCommand::Early);
        }
        self.hurry_if_late();
    }
}

impl GroupState {
    pub(crate) fn new(cell: CellId, prefix: u32, covered: CheckpointMetadata, checkpointed: Arc<AtomicU64>) -> Self {
        checkpointed.store(covered.applied.map_or(0, |id| id.index + 1), Ordering::Release);
        let durable = watch::Sender::new(covered.applied);
        let view = RwLock::new(GroupView { prefix, covered, ..GroupView::default() });
        Self { cell, view, durable, checkpointed }
    }

    pub(crate) fn durable(&self) -> watch::Receiver<Option<LogId>> {
        self.durable.subscribe()
    }

    /// Announces that the checkpoint up to `applied` is durable, so that the log may be purged up to it.
    pub(super) fn publish_durable(&self, applied: Option<LogId>) {
        self.checkpointed.store(applied.map_or(0, |id| id.index + 1), Ordering::Release);
        self.durable.send_replace(applied);
    }

    /// Applies one committed entry. Checks only that the entry continues the chain, and never reads the state file.
    pub(super) fn apply(&self, entry: &Entry, buffers: BufferOwnership, shared: &StateShared) -> ApplyOutcome {
        let mut grew = 0;
        let mut rows_applied = 0;

        let mut locked = self.view.write();
        let applied = {
            let view = &mut *locked;
            view.covered.applied = Some(entry.log_id);
            view.changed = true;
            match &entry.payload {
                EntryPayload::Blank => ApplyOutcome::Applied,
                EntryPayload::Membership(membership) => {
                    view.covered.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                    ApplyOutcome::Applied
                }
                EntryPayload::Normal(data) => match chain::follow(view.covered.chain, *entry.log_id.leader_id, data) {
                    Ok(chain) => {
                        view.covered.chain = chain;
                        if let EntryChange::Batch(rows) = data.change() {
                            for row in rows.iter() {
                                let shared = view.packed.as_mut().and_then(|packed| packed.apply(row));
                                grew += view.active.put(shared.as_ref().unwrap_or(row), buffers);
                            }
                            rows_applied = rows.len() as u64;
                            view.watches.note(rows);
                        }
                        ApplyOutcome::Applied
                    }
                    Err(misfit) => ApplyOutcome::ChainRefused { expected: misfit.expected, got: data.chain() },
                },
            }
        };
        shared.account(grew);
        drop(locked);

        shared.stats.applied.add(1);
        shared.stats.applied_rows.add(rows_applied);
        if let ApplyOutcome::ChainRefused { expected, got } = applied {
            shared.stats.chain_refused.add(1);
            if got.term == expected.term {
                tracing::info!(?expected, ?got, "skipped an unacknowledged entry that is out of sequence in its term");
            }
        }

        shared.check_backlog();
        applied
    }
}
