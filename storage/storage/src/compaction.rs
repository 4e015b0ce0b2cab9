//! Offline compaction, which returns the unused space of a stopped node's files to the file system.
//!
//! **Invariant:** each file is replaced by a rename, and only by a complete, durable copy with the same content. So a
//! crash leaves the old file or the new file, and either is consistent with the other files. The lock on `log.redb`
//! keeps a node from starting meanwhile.
//!
//! redb's built-in compaction is not run on the original file. It commits in one phase, which is not crash-safe with
//! [page checksums](twin_summed_file).

use std::path::PathBuf;
use std::sync::Arc;

use redb::{
    CompactionMode, Database, Key, ReadTransaction, ReadableDatabase as _, ReadableTable as _, StorageBackend,
    TableDefinition, TableError, TableHandle as _, Value,
};
use twin_summed_file::ChecksummedFile;

use crate::disk::Disk;
use crate::failure::DataFileKind;
use crate::guard::guarded;
use crate::limits::{CACHE_BYTES, COMPACTION_COMMIT_ROWS, LOG_CACHE_BYTES, LOG_SLOT_BYTES};
use crate::open::open_file;
use crate::open_error::OpenError;
use crate::space::DiskSpace;
use crate::{log, state};

/// The total size of the data files before and after a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CompactionOutcome {
    /// Total size before compaction, in bytes.
    pub before_bytes: u64,
    /// Total size after compaction, in bytes.
    pub after_bytes: u64,
}

/// Why a compaction failed. The files have the same content as before.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CompactionError {
    /// A data file is missing or empty, as in a directory where no node has run.
    #[error("{path} is missing or empty; give the data directory of a stopped node")]
    Missing {
        /// The missing or empty data file.
        path: PathBuf,
    },
    /// Another process has locked the data files.
    #[error(
        "the data directory is in use (another process holds the lock on {path}); stop the node before compacting it"
    )]
    InUse {
        /// The locked file, which serves as the lock for the whole directory.
        path: PathBuf,
    },
    /// The files cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// Copying a file, or renaming the copy into place, failed.
    #[error("failed to compact {path}: {cause}; no data was changed. The disk needs room for a copy of the live data")]
    Copy {
        /// The file that was being compacted.
        path: PathBuf,
        /// The error of the disk or the database.
        cause: redb::Error,
    },
}

/// Rewrites the journal and the state file without their unused space. Sealed values are copied as they are, so no key
/// is needed. Does blocking I/O.
pub fn compact(disk: Arc<dyn Disk>) -> Result<CompactionOutcome, CompactionError> {
    // `total_bytes` also refuses missing files, which would otherwise be created when they are opened.
    let before_bytes = total_bytes(&*disk)?;
    let space = Arc::new(DiskSpace::new(Arc::clone(&disk), Arc::default(), 0));
    let disk = &*disk;
    let (log_file, _) = match open_file(disk, &space, DataFileKind::Log, LOG_CACHE_BYTES, None, log::make_tables) {
        Err(OpenError::InUse { path, .. }) => return Err(CompactionError::InUse { path }),
        opened => opened?,
    };

    let journal = log::open_journal(&log_file, disk, &space, LOG_SLOT_BYTES)?.journal;
    replace(disk, DataFileKind::Journal, |target| Ok(journal.copy_live_slots(&*target)?))?;
    // Closing the old file frees its space for the next copy.
    drop(journal);

    let (state_file, _) = open_file(disk, &space, DataFileKind::State, CACHE_BYTES, None, state::make_tables)?;
    replace(disk, DataFileKind::State, |target| guarded(|| copy_state(&state_file, target)))?;
    Ok(CompactionOutcome { before_bytes, after_bytes: total_bytes(disk)? })
}

fn total_bytes(disk: &dyn Disk) -> Result<u64, CompactionError> {
    let mut total = 0;
    for file in DataFileKind::ALL {
        let path = disk.path(file);
        total += match std::fs::metadata(&path) {
            Ok(found) if found.len() > 0 => found.len(),
            Err(cause) if cause.kind() != std::io::ErrorKind::NotFound => {
                return Err(OpenError::Io { path, cause }.into());
            }
            _ => return Err(CompactionError::Missing { path }),
        };
    }
    Ok(total)
}

/// Atomically replaces a file with a copy. `write` must fill the copy and make it durable.
fn replace(
    disk: &dyn Disk,
    file: DataFileKind,
    write: impl FnOnce(Box<dyn StorageBackend>) -> Result<(), redb::Error>,
) -> Result<(), CompactionError> {
    let failed = |cause| CompactionError::Copy { path: disk.path(file), cause };
    if let Err(cause) = disk.replace(file).map_err(redb::Error::from).and_then(write) {
        // Calling `replace` again empties the partial copy, which may have filled the disk.
        let _ = disk.replace(file);
        return Err(failed(cause));
    }
    disk.put_in_place(file).map_err(|cause| failed(redb::Error::from(cause)))
}

/// Copies all tables into an empty file, durably.
fn copy_state(source: &Database, target: Box<dyn StorageBackend>) -> Result<(), redb::Error> {
    let mut builder = redb::Builder::new();
    builder.set_cache_size(CACHE_BYTES);
    let mut copy = builder.create_with_backend(ChecksummedFile::new(target)?)?;
    let read = source.begin_read()?;
    for table in read.list_tables()? {
        // redb can copy a table only if its key and value types are known, so try each pair of types that occurs in a
        // state file.
        let name = table.name();
        let is_copied = copy_table::<&[u8], &[u8]>(&read, &copy, name)?
            || copy_table::<u32, &[u8]>(&read, &copy, name)?
            || copy_table::<u32, u32>(&read, &copy, name)?
            || copy_table::<u32, ()>(&read, &copy, name)?
            || copy_table::<&str, &str>(&read, &copy, name)?
            || copy_table::<&str, u32>(&read, &copy, name)?
            || copy_table::<&str, u64>(&read, &copy, name)?;
        if !is_copied {
            return Err(std::io::Error::other(format!("this release does not know the table {name}")).into());
        }
    }
    // The copy's file grew by doubling its size. Compacting truncates the unused tail, and ends with a durable
    // two-phase commit.
    copy.compact(CompactionMode::Balanced)?;
    Ok(())
}

/// Copies a table in key order, which packs its pages densely. Returns `false` and copies nothing if the table's key
/// and value types are not `K` and `V`.
fn copy_table<K: Key + 'static, V: Value + 'static>(
    read: &ReadTransaction,
    copy: &Database,
    name: &str,
) -> Result<bool, redb::Error> {
    let definition = TableDefinition::<K, V>::new(name);
    let source = match read.open_table(definition) {
        Err(TableError::TableTypeMismatch(_)) => return Ok(false),
        opened => opened?,
    };

    let mut rows = source.iter()?.peekable();
    loop {
        let write = copy.begin_write()?;
        let mut table = write.open_table(definition)?;
        for row in rows.by_ref().take(COMPACTION_COMMIT_ROWS) {
            let (key, value) = row?;
            table.insert(key.value(), value.value())?;
        }
        drop(table);
        write.commit()?;

        if rows.peek().is_none() {
            return Ok(true);
        }
    }
}
