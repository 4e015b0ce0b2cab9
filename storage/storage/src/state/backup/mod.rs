//! Online backups of all groups.
//!
//! A backup pins neither the log nor a read transaction for its whole duration. Pinning the log would stop writes once
//! it reaches its budget, and a read transaction would keep every replaced page alive (hundreds of megabytes a second
//! at full load). Instead, each chunk is read from the latest checkpoint, and rows that change *after* they were read
//! are read again:
//!
//! 1. The group's rows are read in key order, one chunk at a time. From the first chunk on, the checkpointer records
//!    which of the rows already read it replaces ([`tracking`]). A backup keeps only their keys, up to a limit.
//! 2. When those keys reach a share of the limit, a chunk of their rows is reread before the scan continues.
//! 3. At the end of the group, all remaining changed rows are read from one checkpoint, which becomes **the group's
//!    point** in time. The other rows have not changed since they were last read, so they match that checkpoint too.
//!
//! A row may therefore occur several times, and its last occurrence wins; a deleted row occurs as a tombstone. A backup
//! first requests a checkpoint, so it includes everything that was acknowledged before it began. Groups are read in
//! descending order, so the first cell comes after the further cells, and its directory contains everything that they
//! refer to.
//!
//! For a backup of several cells, the caller chooses the point of each [`part`].
//!
//! Events that are stored for observers are [left out](crate::Family::is_backed_up).
//!
//! **Cost:** the state file is read once through its page cache; the checkpointer waits for at most one chunk; and a
//! read transaction lasts for one chunk, or for the final reread of a group ([`BACKUP_END_BYTES_MAX`]).
//!
//! [`BACKUP_END_BYTES_MAX`]: crate::limits::BACKUP_END_BYTES_MAX

mod part;
mod rows;
mod source;
mod tracking;

pub use part::BackupPart;
pub use rows::{BackupRow, read_rows, write_rows};
pub use source::{Backup, BackupChunk, BackupError, BackupSource};

pub(crate) use tracking::BackupTrackers;
