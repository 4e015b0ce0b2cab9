//! Opens or creates a redb file, and checks that it is a Twinmesh data file, that this release can read it, and that no
//! other process holds its lock.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redb::{
    Database, DatabaseError, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition, TableError, TableHandle,
};
use twin_summed_file::{ChecksumMismatch, ChecksummedFile, FirstChecksumMismatch, is_plain};
use twin_waiting_file::SpaceWaitingFile;

use crate::deferred_writes::DeferringFile;
use crate::disk::Disk;
use crate::failure::DataFileKind;
use crate::guard::{OpenDatabase, catch_silently, guarded, panic_to_error};
use crate::migration::add_checksums;
use crate::open_error::OpenError;
use crate::pace::CheckpointPacer;
use crate::seal::{self, SealOptions};
use crate::space::{DiskSpace, FileSpace};
use crate::stopwatch::Stopwatch;
use crate::write_through::PacedFile;

/// The newest format of the redb files, which is also the newest cluster version. A release that changes rows or frames
/// adds 1. A state file gets this format once its cluster has reached this version.
pub const FORMAT_VERSION: u32 = 7;
/// The format that a file gets when it is created or opened. The previous release can still open such a file.
pub const FORMAT_PREVIOUS: u32 = FORMAT_VERSION - 1;

const FORMAT: TableDefinition<'static, &str, u32> = TableDefinition::new("format");
/// The table that names the node to which the file belongs. The table is missing until a node claims the file.
const NODE: TableDefinition<'static, &str, &str> = TableDefinition::new("file_of_node");
/// Key of the only row in `NODE`.
const NODE_ID: &str = "id";

fn kind(file: DataFileKind) -> &'static str {
    match file {
        DataFileKind::Log => "twinmesh-log",
        DataFileKind::Journal => "twinmesh-journal",
        DataFileKind::State => "twinmesh-state",
    }
}

/// Statistics about opening a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileOpenStats {
    /// The time taken to open the file.
    pub took: Duration,
    /// Whether redb had to scan the whole file to repair it, because its last commit saved no allocator state.
    pub walked: bool,
}

/// Opens `file`, or creates it with the tables that `make_tables` opens.
pub(crate) fn open_file(
    disk: &dyn Disk,
    space: &Arc<DiskSpace>,
    file: DataFileKind,
    cache_bytes: usize,
    seal: Option<&SealOptions>,
    make_tables: impl Fn(&redb::WriteTransaction) -> Result<(), redb::Error>,
) -> Result<(OpenDatabase, FileOpenStats), OpenError> {
    let watch = Stopwatch::start();
    let path = disk.path(file);
    let walked = Arc::new(AtomicBool::new(false));
    let io = |cause| OpenError::Io { path: path.clone(), cause };

    let open = || {
        disk.open(file).map_err(|cause| match cause.kind() {
            io::ErrorKind::WouldBlock => OpenError::InUse { path: path.clone() },
            _ => io(cause),
        })
    };
    let mut backend = open()?;
    let refused = |error| refused(path.clone(), error);
    let database = |backend, sums| database(backend, sums, file, cache_bytes, space, &walked).map_err(refused);

    // redb checks its own structures with assertions: on a damaged file they become an error, not a crash.
    let opened = catch_silently(|| {
        if file == DataFileKind::State && is_plain(&*backend).map_err(io)? {
            let mut plain = database(backend, false)?;
            check_format(&plain, file, path.clone(), seal, &make_tables)?;
            // Check integrity first, because adding checksums would otherwise make corrupt pages look valid.
            plain.check_integrity().map_err(refused)?;
            plain.close().map_err(|error| refused(error.into()))?;
            add_checksums(disk, file)?;
            backend = open()?;
        }

        let mut database = database(backend, file == DataFileKind::State)?;
        if check_format(&database, file, path.clone(), seal, &make_tables)? == FoundContent::Nothing {
            disk.put_in_place(file).map_err(io)?;
        } else if file == DataFileKind::Log {
            // The file is small, and is hardly read after startup, so verify the checksums of all its pages now.
            database.check_integrity().map_err(refused)?;
        }

        Ok((database, FileOpenStats { took: watch.elapsed(), walked: walked.load(Ordering::Relaxed) }))
    });

    opened.unwrap_or_else(|panic| Err(OpenError::Damaged { path, cause: panic_to_error(&*panic).to_string() }))
}

/// Opens a redb database, with our page checksums if `sums` is set.
fn database(
    backend: Box<dyn StorageBackend>,
    sums: bool,
    file: DataFileKind,
    cache_bytes: usize,
    space: &Arc<DiskSpace>,
    walked: &Arc<AtomicBool>,
) -> Result<OpenDatabase, DatabaseError> {
    let noted = Arc::clone(walked);
    let room = FileSpace::new(file, Arc::clone(space));
    let over = room.over();
    let mut builder = redb::Builder::new();
    builder.set_cache_size(cache_bytes).set_repair_callback(move |_| noted.store(true, Ordering::Relaxed));

    // The layer that waits for disk space is innermost, so that checksum writes wait on a full disk like any other
    // write.
    let waiting = SpaceWaitingFile::new(backend, room);
    let pace = Arc::<CheckpointPacer>::default();

    if !sums {
        return Ok(OpenDatabase::new(
            file,
            builder.create_with_backend(waiting)?,
            over,
            FirstChecksumMismatch::default(),
            pace,
            None,
        ));
    }

    let deferring = DeferringFile::new(PacedFile::new(waiting, Arc::clone(&pace)));
    let summed = ChecksummedFile::new(Box::new(deferring.clone())).map_err(redb::StorageError::from)?;
    let damage = summed.damage();
    Ok(OpenDatabase::new(file, builder.create_with_backend(summed)?, over, damage, pace, Some(deferring)))
}

fn refused(path: PathBuf, error: DatabaseError) -> OpenError {
    match error {
        DatabaseError::DatabaseAlreadyOpen => OpenError::InUse { path },
        DatabaseError::UpgradeRequired(version) => {
            OpenError::Foreign { path, cause: format!("outdated redb format version {version}") }
        }
        DatabaseError::Storage(redb::StorageError::Io(cause)) => match cause.kind() {
            _ if ChecksumMismatch::is_in(&cause) => OpenError::Damaged { path, cause: cause.to_string() },
            io::ErrorKind::InvalidData => OpenError::Foreign { path, cause: cause.to_string() },
            io::ErrorKind::UnexpectedEof => {
                OpenError::Damaged { path, cause: format!("the file is truncated: {cause}") }
            }
            _ => OpenError::Io { path, cause },
        },
        other => OpenError::Damaged { path, cause: other.to_string() },
    }
}

/// The node that the file belongs to; `None` if none has claimed it.
pub(crate) fn node_of(database: &Database) -> Result<Option<String>, redb::Error> {
    guarded(|| {
        let read = database.begin_read()?;
        match read.open_table(NODE) {
            Ok(table) => Ok(table.get(NODE_ID)?.map(|row| row.value().to_owned())),
            Err(TableError::TableDoesNotExist(_)) => Ok(None),
            Err(other) => Err(other.into()),
        }
    })
}

/// Writes the owning node's name into the file.
pub(crate) fn claim(database: &Database, node: &str) -> Result<(), redb::Error> {
    let mut write = database.begin_write()?;
    write.set_quick_repair(true);
    claim_with(&write, node)?;
    write.commit()?;
    Ok(())
}

/// Claims the file for `node` within an open write transaction.
pub(crate) fn claim_with(write: &redb::WriteTransaction, node: &str) -> Result<(), redb::Error> {
    write.open_table(NODE)?.insert(NODE_ID, node)?;
    Ok(())
}

/// What a file contained when it was opened: nothing, or existing tables.
#[derive(PartialEq, Eq)]
enum FoundContent {
    /// The file was new: its tables have just been created, durably.
    Nothing,
    Tables,
}

fn check_format(
    database: &Database,
    file: DataFileKind,
    path: PathBuf,
    seal: Option<&SealOptions>,
    make_tables: impl Fn(&redb::WriteTransaction) -> Result<(), redb::Error>,
) -> Result<FoundContent, OpenError> {
    let damaged = |error: redb::Error| OpenError::of_redb(path.clone(), error);
    let read = database.begin_read().map_err(|e| damaged(e.into()))?;
    let tables: Vec<String> =
        read.list_tables().map_err(|e| damaged(e.into()))?.map(|table| table.name().to_owned()).collect();
    if tables.is_empty() {
        return make(database, file, seal, make_tables).map(|()| FoundContent::Nothing).map_err(damaged);
    }

    let foreign = |cause: String| OpenError::Foreign { path: path.clone(), cause };
    let format = match read.open_table(FORMAT) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_) | TableError::TableTypeMismatch(_)) => {
            return Err(foreign("a redb file without a Twinmesh format marker".to_owned()));
        }
        Err(other) => return Err(damaged(other.into())),
    };
    let found = match format.get(kind(file)) {
        Ok(Some(row)) => row.value(),
        Ok(None) => return Err(foreign(format!("a different Twinmesh file, not a {}", file.file_name()))),
        Err(error) => return Err(damaged(error.into())),
    };

    if found > FORMAT_VERSION {
        return Err(OpenError::Newer { path: path.clone(), found, reads: FORMAT_VERSION });
    }
    if found < FORMAT_PREVIOUS {
        // Create the tables of the key families that were added since. Existing rows are not rewritten here.
        drop((format, read));
        make(database, file, None, make_tables).map_err(damaged)?;
    }

    Ok(FoundContent::Tables)
}

/// Raises the state file to [`FORMAT_VERSION`], durably.
pub(crate) fn raise_format(database: &Database) -> Result<(), redb::Error> {
    let state = kind(DataFileKind::State);
    if database.begin_read()?.open_table(FORMAT)?.get(state)?.is_some_and(|found| found.value() == FORMAT_VERSION) {
        return Ok(());
    }

    let mut write = database.begin_write()?;
    write.set_quick_repair(true);
    write.open_table(FORMAT)?.insert(state, FORMAT_VERSION)?;
    write.commit()?;
    Ok(())
}

fn make(
    database: &Database,
    file: DataFileKind,
    seal: Option<&SealOptions>,
    make_tables: impl Fn(&redb::WriteTransaction) -> Result<(), redb::Error>,
) -> Result<(), redb::Error> {
    let mut write = database.begin_write()?;
    write.set_quick_repair(true);
    write.open_table(FORMAT)?.insert(kind(file), FORMAT_PREVIOUS)?;
    seal::write_header(&write, seal)?;
    make_tables(&write)?;
    write.commit()?;
    Ok(())
}
