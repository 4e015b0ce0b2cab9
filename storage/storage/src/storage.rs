//! A node's running storage: its groups, and its shutdown.

mod opened_files;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::mpsc::{Sender, sync_channel};
use std::thread::JoinHandle;

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use twin_core::numbers::CellId;

use crate::budgets::StorageBudgets;
use crate::consensus::LogId;
use crate::failure::{DataFileKind, FailureFlag, StorageFailure};
use crate::log::{self, GroupLog, LogStore, SharedFile, StoredGroup};
use crate::open_error::OpenError;
use crate::options::StorageOptions;
use crate::seal::ValueCipher;
use crate::space::DiskSpace;
use crate::state::{self, BackupSource, CheckpointMetadata, GroupState, StateMachine, StateReader, StateShared};
use crate::stats::StorageStats;

pub use opened_files::{OpenedFiles, StorageOpenStats};

/// The stores that openraft needs to run a replica of one group, and a watch on its durable state.
#[derive(Debug)]
pub struct GroupStores {
    /// The group's log.
    pub log: LogStore,
    /// The group's state.
    pub state_machine: StateMachine,
    /// The last entry that a durable checkpoint covers. To purge the log up to this entry, trigger a snapshot and then
    /// a purge. The snapshot is the checkpoint itself, so it costs nothing to build.
    pub durable: watch::Receiver<Option<LogId>>,
}

/// A group's log and state in memory.
type GroupLogAndState = (Arc<GroupLog>, Arc<GroupState>);

/// A node's data files, with the log thread and the checkpoint thread.
///
/// Dropping it stops both threads as a crash would: no acknowledged write is lost, and the next start replays the log
/// since the last checkpoint.
pub struct Storage {
    state: Arc<StateShared>,
    groups: Mutex<BTreeMap<CellId, GroupLogAndState>>,
    log_sender: Sender<log::LogCommand>,
    budgets: Arc<StorageBudgets>,
    space: Arc<DiskSpace>,
    stats: Arc<StorageStats>,
    failure: FailureFlag,
    log_file: SharedFile,
    log_seal: Option<Arc<ValueCipher>>,
    threads: Vec<JoinHandle<()>>,
}

impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Storage").field("groups", &self.groups()).finish_non_exhaustive()
    }
}

impl Storage {
    /// Opens or creates a node's storage, without checking which node it belongs to. Does blocking I/O.
    pub fn open(options: StorageOptions) -> Result<Self, OpenError> {
        OpenedFiles::open(options)?.start()
    }

    fn make_group(&self, cell: CellId, stored: &StoredGroup, covered: CheckpointMetadata) -> GroupLogAndState {
        let checkpointed = Arc::new(AtomicU64::new(0));
        let prefix = self.state.prefixes.lock().of(cell.get());
        let state = Arc::new(GroupState::new(cell, prefix, covered, Arc::clone(&checkpointed)));
        self.state.groups.write().insert(cell, Arc::clone(&state));
        (self.make_log(cell, stored, checkpointed), state)
    }

    fn make_log(&self, cell: CellId, stored: &StoredGroup, checkpointed: Arc<AtomicU64>) -> Arc<GroupLog> {
        let file = Arc::clone(&self.log_file);
        let seal = self.log_seal.clone();
        let stats = Arc::clone(&self.stats);
        let budgets = Arc::clone(&self.budgets);
        Arc::new(GroupLog::new(cell, stored, checkpointed, file, seal, stats, budgets))
    }

    /// Hides a group's state until the next restart, so that backups leave the group out. New readers and checkpoints
    /// no longer see the group either.
    pub fn set_aside(&self, cell: CellId) {
        self.state.groups.write().remove(&cell);
    }

    /// Deletes a group's state, log and votes on this node. Shut the group's replica down first.
    ///
    /// Blocks until the deletion is durable. The rows are then removed in the background, and the removal resumes after
    /// a restart. A concurrent [`Self::group`] waits, and then creates an empty group, as on a node that never hosted
    /// the group.
    ///
    /// **Invariant:** a replica that votes in the group again needs a new id, because the former replica's votes are
    /// forgotten. A group's number is never reused for another group, or nodes that were offline would mistake their
    /// old replica for a member of the new group.
    pub fn drop_group(&self, cell: CellId) -> Result<(), StorageFailure> {
        // Hold the lock throughout, so that no caller recreates the group while it is half deleted.
        let mut groups = self.groups.lock();
        let Some((_, state)) = groups.get(&cell) else { return Ok(()) };
        let (reply, done) = sync_channel(1);
        self.state.send(state::CheckpointCommand::Drop { group: Arc::clone(state), reply }).map_err(|_| shut_down())?;
        done.recv().map_err(|_| shut_down())??;
        let (reply, done) = sync_channel(1);
        self.log_sender.send(log::LogCommand::Drop { group: cell.get(), reply }).map_err(|_| shut_down())?;
        let forgotten = done.recv().map_err(|_| shut_down())?;
        forgotten.map_err(|_| self.failure.get().unwrap_or_else(shut_down))?;
        let (reply, done) = sync_channel(1);
        self.state.send(state::CheckpointCommand::DroppedFromLog { group: cell, reply }).map_err(|_| shut_down())?;
        done.recv().map_err(|_| shut_down())??;
        groups.remove(&cell);
        Ok(())
    }

    /// The groups that this node found on disk at startup, or has created since.
    pub fn groups(&self) -> Vec<CellId> {
        self.groups.lock().keys().copied().collect()
    }

    /// Returns a group's log and state, and creates them if this node does not have the group yet.
    ///
    /// Run one replica of a group at a time. After a replica has shut down, a second call returns stores on which a new
    /// replica can continue.
    pub fn group(&self, cell: CellId) -> GroupStores {
        let (log, state) = {
            let mut groups = self.groups.lock();
            let made = groups
                .entry(cell)
                .or_insert_with(|| self.make_group(cell, &StoredGroup::default(), CheckpointMetadata::default()));
            made.clone()
        };
        GroupStores {
            log: LogStore::new(log, self.log_sender.clone(), self.failure.clone()),
            durable: state.durable(),
            state_machine: StateMachine::new(state, Arc::clone(&self.state)),
        }
    }

    /// Returns a reader for the rows of any group.
    pub fn reader(&self) -> StateReader {
        StateReader::new(Arc::clone(&self.state))
    }

    /// Returns the handle that starts backups.
    pub fn backups(&self) -> BackupSource {
        BackupSource::new(Arc::clone(&self.state))
    }

    /// The usage and budgets of dirty rows, log and disk, for admitting writes.
    pub fn budgets(&self) -> Arc<StorageBudgets> {
        Arc::clone(&self.budgets)
    }

    /// The storage's counters, for metrics.
    pub fn stats(&self) -> Arc<StorageStats> {
        Arc::clone(&self.stats)
    }

    /// A watch that becomes `Some` when the storage has failed permanently. The node must then stop.
    pub fn failure(&self) -> watch::Receiver<Option<StorageFailure>> {
        self.failure.watch()
    }

    /// Makes a checkpoint now and waits for it.
    pub fn checkpoint(&self) -> impl Future<Output = Result<(), StorageFailure>> + use<> {
        self.state.pace.hurry();
        self.ask(|reply| state::CheckpointCommand::Now { reply })
    }

    /// Raises the state file's format to [`crate::FORMAT_VERSION`], which the previous release refuses. Idempotent.
    pub fn raise_format(&self) -> impl Future<Output = Result<(), StorageFailure>> + use<> {
        self.ask(|reply| state::CheckpointCommand::RaiseFormat { reply })
    }

    fn ask<F>(&self, command: F) -> impl Future<Output = Result<(), StorageFailure>> + use<F>
    where
        F: FnOnce(oneshot::Sender<Result<(), StorageFailure>>) -> state::CheckpointCommand,
    {
        let (reply, done) = oneshot::channel();
        // If the thread has exited, the reply sender is dropped, and the future fails.
        drop(self.state.send(command(reply)));
        async { done.await.unwrap_or_else(|_| Err(shut_down())) }
    }

    /// Makes blocked and future writes fail on a full disk instead of waiting. Call before shutting down a node:
    /// replicas that wait for a vote or an entry to be written would never stop.
    pub fn give_up_waiting(&self) {
        self.space.give_up();
    }

    /// Writes a last checkpoint and all pending log writes, stops both threads and closes the files. Blocks. Shut the
    /// groups' replicas down first. On a full disk it fails instead of waiting, which is safe: all acknowledged writes
    /// are in the log.
    pub fn shutdown(mut self) -> Result<(), StorageFailure> {
        self.space.give_up();
        let (reply, _done) = oneshot::channel();
        // Checkpoint first, so that the log thread's last round can purge what the checkpoint covers. Send errors are
        // ignored: a thread that has exited has recorded its failure.
        self.state.pace.hurry();
        let _ = self.state.send(state::CheckpointCommand::Stop { reply });
        if let Some(checkpointer) = self.threads.pop() {
            let _ = checkpointer.join();
        }
        let _ = self.log_sender.send(log::LogCommand::Stop);
        self.join();
        self.failure.check()
    }

    fn join(&mut self) {
        for thread in self.threads.drain(..) {
            // A thread that panicked has nothing more to write.
            let _ = thread.join();
        }
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        self.space.give_up();
        self.state.pace.hurry();
        let _ = self.state.send(state::CheckpointCommand::Abandon);
        let _ = self.log_sender.send(log::LogCommand::Abandon);
        self.join();
    }
}

fn shut_down() -> StorageFailure {
    let file = DataFileKind::State;
    let cause = "the storage is shut down".to_owned();
    StorageFailure { file, cause, damaged: false, no_room: false }
}
