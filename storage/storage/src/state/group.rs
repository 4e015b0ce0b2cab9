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
    /// The key prefixes under which the file holds rows. Only the checkpointer writes there, and a group that is made gets its number here.
    pub(crate) prefixes: Mutex<GroupKeyPrefixes>,
    /// The change tracking of the backups under way. This lock is taken before a group's and that of `base`.
    pub(crate) backup: Mutex<BackupTrackers>,
    /// The file as of the last checkpoint. Read it only under a group's lock, see [`GroupView`].
    pub(crate) base: RwLock<Arc<CheckpointView>>,
    pub(crate) budgets: Arc<StorageBudgets>,
    pub(crate) stats: Arc<StorageStats>,
    pub(crate) space: Arc<DiskSpace>,
    /// Number of the journal's last frame that is durable. Set by the log thread.
    pub(crate) journal_durable: Arc<AtomicU64>,
    pub(crate) failure: FailureFlag,
    pub(crate) sender: Mutex<Sender<CheckpointCommand>>,
    /// Whether the checkpointer was asked to come early and has not yet.
    pub(crate) asked_early: AtomicBool,
    /// The checkpointer's.
    pub(crate) pace: Arc<CheckpointPacer>,
}

/// The in-memory state of a group.
pub(crate) struct GroupState {
    pub(crate) cell: CellId,
    pub(super) view: RwLock<GroupView>,
    pub(super) durable: watch::Sender<Option<LogId>>,
    /// Index after that of the durable checkpoint, for the log thread; 0 without one.
    checkpointed: Arc<AtomicU64>,
}

/// The layers above the file.
///
/// Invariant: a thread that holds the group's lock and takes {active, frozen, base} has one snapshot at an entry
/// boundary. A checkpoint puts the new base in place before it drops `frozen` under the lock; in between,
/// `frozen` hides rows of the new base that are equal to it.
#[derive(Default)]
pub(super) struct GroupView {
    pub(super) active: DirtyRows,
    pub(super) frozen: Option<Arc<DirtyRows>>,
    /// The number under which the file holds the group's rows, see [`GroupKeyPrefixes`].
    pub(super) prefix: u32,
    /// The part of the log that the active, frozen and base layers together cover.
    pub(super) covered: CheckpointMetadata,
    /// Whether anything was applied since the last freeze.
    pub(super) changed: bool,
    pub(super) watches: KeyWatches,
    /// `None` until a leader loads a twin.
    pub(super) packed: Option<PackedTwins>,
}

impl StateShared {
    pub(crate) fn group(&self, cell: CellId) -> Option<Arc<GroupState>> {
        self.groups.read().get(&cell).cloned()
    }

    pub(crate) fn send(&self, command: CheckpointCommand) -> io::Result<()> {
        self.sender.lock().send(command).map_err(|_| io::Error::other("the storage is shut down"))
    }

    /// Accounts for applied rows.
    ///
    /// **Invariant:** the caller holds the group's lock. Otherwise a checkpoint could subtract the rows before they are added.
    fn account(&self, bytes: i64) {
        if bytes < 0 {
            self.budgets.sub_dirty(bytes.unsigned_abs());
        } else {
            self.budgets.add_dirty(bytes.unsigned_abs());
        }
    }

    /// Have the dirty rows or the log reached the share of their budget that starts a checkpoint?
    pub(super) fn needs_checkpoint(&self) -> bool {
        self.budgets.backlog_exceeds(DIRTY_CHECKPOINT_PERMILLE, LOG_CHECKPOINT_PERMILLE)
    }

    /// Ends the checkpointer's rests if rows or log grow faster than it writes.
    pub(super) fn hurry_if_late(&self) {
        if self.budgets.backlog_exceeds(DIRTY_HURRY_PERMILLE, LOG_HURRY_PERMILLE) {
            self.pace.hurry();
        }
    }

    /// Starts or hurries a checkpoint as the budgets fill.
    fn check_backlog(&self) {
        if !self.needs_checkpoint() {
            return;
        }
        if !self.asked_early.swap(true, Ordering::AcqRel) {
            // If the thread is gone, the storage is shut down and there is nothing left to ask for.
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

    /// The checkpoint up to `applied` is committed: from here on the log may be purged up to it.
    pub(super) fn publish_durable(&self, applied: Option<LogId>) {
        self.checkpointed.store(applied.map_or(0, |id| id.index + 1), Ordering::Release);
        self.durable.send_replace(applied);
    }

    /// Applies one committed entry. Makes no check but the chain's, and never reads.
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
