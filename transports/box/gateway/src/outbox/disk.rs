//! Provides the outbox file through a trait, so that tests can inject a failing disk.

use std::fmt::Debug;
use std::fs::{File, TryLockError};
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

/// The name of the outbox file in the state directory.
pub const OUTBOX_FILE: &str = "outbox.redb";
/// The temporary name of an outbox file while it is being created.
pub(crate) const OUTBOX_FILE_NEW: &str = "outbox.redb.new";

/// Provides the outbox file. Tests implement this trait to inject disk failures.
pub trait OutboxDisk: Debug + Send + Sync {
    /// Creates the directory, if one is needed.
    fn prepare(&self) -> io::Result<()> {
        Ok(())
    }

    /// Opens the outbox file. If it does not exist, opens an empty temporary file instead; the returned flag is `true`
    /// in that case. Fails with `WouldBlock` if another gateway has the file open.
    fn open(&self) -> io::Result<(Box<dyn StorageBackend>, bool)>;

    /// Durably moves the temporary file to its final path. Called once the file is initialized and durable, so the
    /// final path never holds a partial file: after a crash before this call, the next start creates a new file.
    fn put_in_place(&self) -> io::Result<()>;

    /// Returns the path to show in messages.
    fn path(&self) -> PathBuf;
}

/// An [`OutboxDisk`] that keeps the outbox file in a directory.
#[derive(Debug)]
pub struct DirectoryDisk {
    directory: PathBuf,
}

impl DirectoryDisk {
    /// Uses the given directory, which is created with owner-only permissions if it is missing.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self { directory: directory.into() }
    }

    fn new_path(&self) -> PathBuf {
        self.directory.join(OUTBOX_FILE_NEW)
    }
}

fn open_private(path: &Path, create: bool) -> io::Result<File> {
    let mut options = std::fs::OpenOptions::new();
    options.read(true).write(true).create(create).truncate(false);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.open(path)?;
    // Accept only a regular file: a named pipe would block, and be mistaken for an empty outbox.
    twin_small_file::check_regular(&file)?;
    Ok(file)
}

/// A new outbox file, which keeps its whole-file lock (`flock`) until it is closed. redb refuses to open such a file
/// elsewhere.
///
/// **Invariant:** the lock is held from the truncation to the rename, because it is the only lock that a gateway of
/// 0.4.0 checks before it truncates the temporary file. So redb's locking methods are not forwarded: redb would release
/// this lock before it takes its byte-range locks.
#[derive(Debug)]
struct LockedFile {
    backend: FileBackend,
    /// A duplicate of the backend's handle, which shares its lock.
    handle: File,
}

impl StorageBackend for LockedFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.backend.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.backend.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.backend.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.backend.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.backend.write(offset, data)
    }

    /// Unlocks explicitly, because a child process holds copies of the handles between its `fork` and its `exec`.
    fn close(&self) -> Result<(), BackendError> {
        Ok(self.handle.unlock()?)
    }
}

impl OutboxDisk for DirectoryDisk {
    fn prepare(&self) -> io::Result<()> {
        let mut builder = std::fs::DirBuilder::new();
        builder.recursive(true);
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.create(&self.directory)
    }

    /// **Invariant:** a file is moved to its final path only when it is complete and durable. A temporary file left by
    /// an interrupted first start is therefore truncated and reused.
    fn open(&self) -> io::Result<(Box<dyn StorageBackend>, bool)> {
        match open_private(&self.path(), false) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            opened => return Ok((Box::new(FileBackend::new(opened?)), false)),
        }
        let file = open_private(&self.new_path(), true)?;
        let handle = file.try_clone()?;
        let backend = FileBackend::new(file);

        // A file that redb itself has locked has only byte-range locks, which `try_lock` does not see.
        if backend.query_lock_range(Bound::Included(0), Bound::Unbounded).unwrap_or(false) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let is_locked = match handle.try_lock() {
            Ok(()) => true,
            Err(TryLockError::WouldBlock) => return Err(io::ErrorKind::WouldBlock.into()),
            // The file system has no whole-file locks, which leaves the locking to redb.
            Err(TryLockError::Error(_)) => false,
        };
        // Check under the lock: another gateway may have renamed this very file to the final path since it was opened.
        if self.path().exists() {
            return Err(io::ErrorKind::WouldBlock.into());
        }

        backend.set_len(0)?;
        Ok((if is_locked { Box::new(LockedFile { backend, handle }) } else { Box::new(backend) }, true))
    }

    fn put_in_place(&self) -> io::Result<()> {
        std::fs::rename(self.new_path(), self.path())?;
        // The rename is durable only once the directory is synced.
        File::open(&self.directory)?.sync_all()
    }

    fn path(&self) -> PathBuf {
        self.directory.join(OUTBOX_FILE)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::outbox::kept_file::MinLengthFile;

    #[test]
    fn second_gateway_cannot_truncate_an_outbox_that_is_being_created() {
        let directory = tempfile::tempdir().unwrap();
        let disk = DirectoryDisk::new(directory.path());
        let (file, _) = disk.open().unwrap();
        let _first = redb::Builder::new().create_with_backend(MinLengthFile::new(file).unwrap()).unwrap();

        assert_eq!(disk.open().unwrap_err().kind(), io::ErrorKind::WouldBlock);
        assert_ne!(std::fs::metadata(disk.new_path()).unwrap().len(), 0);
    }

    #[test]
    fn new_outbox_stays_locked_after_the_rename_until_it_is_closed() {
        let directory = tempfile::tempdir().unwrap();
        let disk = DirectoryDisk::new(directory.path());
        let file = MinLengthFile::new(disk.open().unwrap().0).unwrap();
        let first = redb::Builder::new().create_with_backend(file.clone()).unwrap();
        disk.put_in_place().unwrap();

        assert_matches!(redb::Database::open(disk.path()), Err(redb::DatabaseError::DatabaseAlreadyOpen));
        drop(first);
        // `file` keeps the handles open, so only the explicit unlock has released the lock.
        redb::Database::open(disk.path()).unwrap();
        drop(file);
    }
}
