//! Provides the outbox file through a trait, so that tests can inject a failing disk.

use std::fmt::Debug;
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use redb::StorageBackend;
use redb::backends::FileBackend;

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

fn backend(file: File) -> io::Result<Box<dyn StorageBackend>> {
    match FileBackend::new(file) {
        Ok(backend) => Ok(Box::new(backend)),
        Err(redb::DatabaseError::Storage(redb::StorageError::Io(error))) => Err(error),
        Err(redb::DatabaseError::DatabaseAlreadyOpen) => Err(io::ErrorKind::WouldBlock.into()),
        Err(other) => Err(io::Error::other(other)),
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
            opened => return Ok((backend(opened?)?, false)),
        }
        let file = open_private(&self.new_path(), true)?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => return Err(io::ErrorKind::WouldBlock.into()),
            // If the file system has no locks, continue without one, as redb does.
            Err(TryLockError::Error(_)) | Ok(()) => {}
        }
        // Check under the lock: another gateway may have renamed this very file to the final path since it was opened.
        if self.path().exists() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        file.set_len(0)?;
        Ok((backend(file)?, true))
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
}
