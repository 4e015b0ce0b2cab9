//! The state: all groups' rows, applied in memory, and written to the state file by one thread in checkpoints.
//!
//! Applying an entry changes only the *active* layer in memory. When a checkpoint is [due](schedule), the checkpointer
//! freezes every group's changed rows and writes them, sorted and atomically, with each group's last applied id. A
//! reader sees three layers as one snapshot: active, frozen, and the file (the *base*).

mod backup;
mod base;
mod checkpoint;
mod dirty;
mod group;
mod install;
mod joined;
mod machine;
mod merge;
mod packed;
mod parts;
mod prefixes;
mod reader;
mod schedule;
mod snapshot;
mod tables;
mod watch;

pub use backup::{Backup, BackupChunk, BackupError, BackupPart, BackupRow, BackupSource, read_rows, write_rows};
pub use joined::{JoinedPage, RowBytes, SameKeyRows};
pub use machine::{SnapshotBuilder, StateMachine};
pub use packed::StoredTwin;
pub use reader::{GroupReader, ReadError, ScanPage, StateReader};
pub use snapshot::{SnapshotChunks, SnapshotData, SnapshotError, SnapshotReceiver};
pub use watch::KeyWatch;

pub(crate) use base::CheckpointView;
pub(crate) use checkpoint::{CheckpointCommand, Checkpointer, sealed, spawn};
pub(crate) use group::{GroupState, StateShared};
pub(crate) use prefixes::{GroupKeyPrefixes, dropped_groups, end_drop};
pub(crate) use tables::{CheckpointMetadata, journal_durable, load, make_tables, put_covered, put_row_key, rows};
