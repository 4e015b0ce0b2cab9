//! The files of a node: the Raft log with group commit, and the state with timed checkpoints.
//!
//! - [`Storage`] opens the files and hands out, per group, what openraft needs to run a replica;
//! - [`consensus`] is our side of openraft: its types, named once;
//! - [`EntryData`] is what an entry carries, chained by [`ChainLink`] (the chain rule is in `chain`);
//! - [`families`] are the key families, one file each, and declare who owns each type of row;
//! - [`ClusterFeature`] names what a cluster may store only once all nodes support it;
//! - `log` holds the journal and its rounds, `state` the state file and its checkpoints;
//! - [`BackupSource`] reads a backup while all goes on, and [`Restorer`] makes a node's files of it;
//! - [`LogTail`] reads what the log has beyond that, where a node's disk is all that is left of a cluster;
//! - [`compact`] returns the unused space of a stopped node's files;
//! - [`SealOptions`] says how values are sealed at rest;
//! - [`StateReader`] reads rows, [`StorageBudgets`] is asked before proposing, [`StorageStats`] counts.

pub mod consensus;
pub mod families;
pub mod limits;

mod budgets;
mod chain;
mod cluster_feature;
mod codec;
mod compaction;
mod disk;
mod entry;
mod failure;
mod guard;
mod log;
mod log_budget;
mod log_tail;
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
mod steady;
mod stopwatch;
mod storage;
mod unsummed;

pub use budgets::{Backpressure, StorageBudgets};
pub use cluster_feature::ClusterFeature;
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
pub use open::{FORMAT_CELLS, FORMAT_NAMED_FEATURES, FORMAT_READ, FORMAT_VERSION, FileOpenStats};
pub use open_error::{FileLoss, OpenError};
pub use options::StorageOptions;
/// The file format below: a [`Disk`] hands out its backends.
pub use redb;
pub use restore::{RestoreError, Restorer};
pub use seal::{InvalidStateKey, SEAL_OVERHEAD_BYTES, STATE_KEY_BYTES, SealOptions, StateKey};
pub use state::{
    Backup, BackupChunk, BackupError, BackupRow, BackupSource, GroupReader, JoinedPage, ReadError, RowBytes,
    SameKeyRows, ScanPage, SnapshotBuilder, SnapshotChunks, SnapshotData, SnapshotError, SnapshotReceiver,
    StateMachine, StateReader, read_rows, write_rows,
};
pub use stats::{InProgressTimer, LATENCY_BUCKETS_US, LatencyHistogram, StatCounter, StorageStats};
pub use storage::{GroupStores, OpenedFiles, Storage, StorageOpenStats};
