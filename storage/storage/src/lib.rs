//! A node's storage: the Raft log with group commit, and the state with periodic checkpoints.
//!
//! - [`Storage`] opens the files and provides, per group, the log store and state machine that openraft needs;
//! - [`consensus`] defines our openraft types;
//! - [`EntryData`] is the payload of a log entry, chained by [`ChainLink`] (the chain rule is in `chain`);
//! - [`families`] are the key families, one file each, and declare the owner of each row type;
//! - `log` holds the journal and its group commits, `state` the state file and its checkpoints;
//! - [`BackupSource`] reads an online backup, and [`Restorer`] creates a node's files from a backup;
//! - [`LogTail`] reads the log entries after the last checkpoint, to recover a cluster from one node's disk;
//! - [`compact`] returns the unused space of a stopped node's files;
//! - [`SealOptions`] configures encryption at rest;
//! - [`StateReader`] reads rows, [`StorageBudgets`] applies backpressure to proposals, and [`StorageStats`] holds the
//!   counters.

pub mod consensus;
pub mod families;
pub mod limits;

mod budgets;
mod chain;
mod codec;
mod compaction;
mod deferred_writes;
mod disk;
mod entry;
mod failure;
mod guard;
mod log;
mod log_budget;
mod log_tail;
mod migration;
mod open;
mod open_error;
mod options;
mod pace;
mod restore;
mod seal;
mod sharing;
mod space;
mod state;
mod stats;
mod stopwatch;
mod storage;
mod write_through;

pub use budgets::{Backpressure, StorageBudgets};
pub use compaction::{CompactionError, CompactionOutcome, compact};
pub use disk::{DirectoryDisk, Disk};
pub use entry::{ApplyOutcome, ChainLink, EntryChange, EntryData, EntryError, RowChange};
pub use failure::{DataFileKind, RESTORE_A_BACKUP, StorageFailure};
pub use families::Family;
#[doc(hidden)]
pub use log::recovered_entries;
pub use log::{LogReader, LogStore};
pub use log_budget::LogBudget;
pub use log_tail::{LogTail, LogTailError};
pub use open::{FORMAT_PREVIOUS, FORMAT_VERSION, FileOpenStats};
pub use open_error::{FileLoss, OpenError};
pub use options::StorageOptions;
/// The underlying database. A [`Disk`] provides its backends.
pub use redb;
pub use restore::{RestoreError, Restorer};
pub use seal::{InvalidStateKey, SEAL_OVERHEAD_BYTES, STATE_KEY_BYTES, SealOptions, StateKey};
pub use state::{
    Backup, BackupChunk, BackupError, BackupPart, BackupRow, BackupSource, GroupReader, JoinedPage, KeyWatch,
    ReadError, RowBytes, SameKeyRows, ScanPage, SnapshotBuilder, SnapshotChunks, SnapshotData, SnapshotError,
    SnapshotReceiver, StateMachine, StateReader, StoredTwin, read_rows, write_rows,
};
pub use stats::{InProgressTimer, LATENCY_BUCKETS_US, LatencyHistogram, StatCounter, StorageStats};
pub use storage::{GroupStores, OpenedFiles, Storage, StorageOpenStats};
