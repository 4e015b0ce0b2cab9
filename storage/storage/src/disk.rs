//! The abstraction through which the storage opens its files, so that a simulation can inject a failing disk.

use std::fmt::Debug;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

use crate::failure::DataFileKind;

/// Provides the backends of a node's files.
pub trait Disk: Debug + Send + Sync {
    /// Opens the file or, if it does not exist, an empty temporary file in its place. Called once per file when the
    /// storage opens, and again for a state file that gets page checksums. Fails with `WouldBlock` if
    /// another process has locked the file.
    fn open(&self, file: DataFileKind) -> io::Result<Box<dyn StorageBackend>>;

    /// Opens an empty temporary file, which [`Self::put_in_place`] later renames over the existing file. Used for
    /// compaction and for adding page checksums; a simulated disk needs neither.
    fn replace(&self, file: DataFileKind) -> io::Result<Box<dyn StorageBackend>> {
        let _ = file;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Durably renames the temporary file to its final name. Called once the file is complete and durable, so that a
    /// file under its final name is always complete. After a crash before the rename, the next start creates the file
    /// again.
    fn put_in_place(&self, file: DataFileKind) -> io::Result<()>;

    /// The path that names the file in messages.
    fn path(&self, file: DataFileKind) -> PathBuf;

    /// Bytes that this user can still write to the disk; `None` if unknown.
    fn free_bytes(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }
}

/// Files in a directory of a real disk.
#[derive(Debug)]
pub struct DirectoryDisk {
    directory: PathBuf,
}

impl DirectoryDisk {
    /// Creates a disk in `directory`. The first call of `open` creates the directory, accessible only to its owner.
    pub fn new(directory: impl AsRef<Path>) -> Self {
        Self { directory: directory.as_ref().to_path_buf() }
    }

    fn make_directory(&self) -> io::Result<()> {
        let mut builder = std::fs::DirBuilder::new();
        builder.recursive(true);
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.create(&self.directory)
    }
}

impl DirectoryDisk {
    /// The temporary path at which a file is created.
    fn new_path(&self, file: DataFileKind) -> PathBuf {
        self.directory.join(format!("{}.new", file.file_name()))
    }

    fn backend(path: &Path, create: bool) -> io::Result<FileBackend> {
        let mut options = std::fs::OpenOptions::new();
        options.read(true).write(true).create(create).truncate(false);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.open(path)?;
        // Refuse non-regular files: a pipe would block, and a device has no length, so it would look like an empty
        // file.
        twin_small_file::check_regular(&file)?;
        Ok(FileBackend::new(file))
    }

    fn of(file: DataFileKind, path: &Path, backend: FileBackend) -> io::Result<Box<dyn StorageBackend>> {
        if file != DataFileKind::Journal {
            return Ok(Box::new(backend));
        }
        // A separate handle for `fallocate`. Closing it releases no lock, because locks belong to handles.
        let handle = std::fs::OpenOptions::new().write(true).open(path)?;
        Ok(Box::new(AllocatedFile { backend, handle }))
    }

    /// Truncates the temporary file, which an interrupted start may have left behind.
    ///
    /// **Invariant:** the file is truncated only under its lock, and only if nothing exists at the final path. That
    /// path is checked under the lock, because another process may have renamed this very file there since it was
    /// opened.
    fn truncate_temporary(&self, file: DataFileKind, backend: &FileBackend) -> io::Result<()> {
        let all = (Bound::Included(0), Bound::Unbounded);
        let locked = match backend.try_lock_range(all.0, all.1) {
            Ok(locked) => locked,
            // The file system does not support locks. Proceed without a lock, as redb does.
            Err(BackendError::Unsupported) => return Ok(backend.set_len(0)?),
            Err(error) => return Err(error.into()),
        };
        if !locked || self.path(file).exists() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        backend.set_len(0)?;
        Ok(backend.unlock_range(all.0, all.1)?)
    }
}

/// If root created the file `created`, changes its owner to the owner of `replaced`, so that the node's user can open
/// it.
#[cfg(unix)]
fn inherit_owner(created: &std::fs::File, replaced: &Path) -> io::Result<()> {
    use std::os::unix::fs::MetadataExt as _;
    let owner = std::fs::metadata(replaced)?;
    if created.metadata()?.uid() == 0 && owner.uid() != 0 {
        std::os::unix::fs::fchown(created, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(())
}

/// A file whose blocks are all preallocated, so that a write within its length succeeds even on a full disk.
///
/// Such a write may still fail on file systems that cannot preallocate (some network file systems) or that copy on
/// write (btrfs, ZFS).
#[derive(Debug)]
struct AllocatedFile {
    backend: FileBackend,
    handle: std::fs::File,
}

impl AllocatedFile {
    #[cfg(target_os = "linux")]
    fn allocate(&self, len: u64) -> io::Result<()> {
        use rustix::fs::{FallocateFlags, fallocate};
        use rustix::io::Errno;
        loop {
            match fallocate(&self.handle, FallocateFlags::empty(), 0, len) {
                Err(Errno::INTR) => {}
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => return Ok(()),
                done => return Ok(done?),
            }
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn allocate(&self, _: u64) -> io::Result<()> {
        Ok(())
    }
}

/// Releases the lock of a file that was never closed, as after a failed start. Dropping the handle is not enough,
/// because a child process holds a copy of the handle between its `fork` and its `exec`.
impl Drop for AllocatedFile {
    fn drop(&mut self) {
        drop(self.backend.close());
    }
}

impl StorageBackend for AllocatedFile {
    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        if len > 0 {
            self.allocate(len)?;
        }
        self.backend.set_len(len)
    }

    fn len(&self) -> Result<u64, BackendError> {
        self.backend.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.backend.read(offset, out)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.backend.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.backend.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.backend.close()
    }

    twin_waiting_file::hand_on_locks!(self.backend);
}

impl Disk for DirectoryDisk {
    fn open(&self, file: DataFileKind) -> io::Result<Box<dyn StorageBackend>> {
        self.make_directory()?;
        match Self::backend(&self.path(file), false) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            opened => return Self::of(file, &self.path(file), opened?),
        }
        let path = self.new_path(file);
        let backend = Self::backend(&path, true)?;
        self.truncate_temporary(file, &backend)?;
        Self::of(file, &path, backend)
    }

    fn replace(&self, file: DataFileKind) -> io::Result<Box<dyn StorageBackend>> {
        let path = self.new_path(file);
        // Remove and recreate the file, so that root does not write through a link that the directory's owner has
        // planted.
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        let mut options = std::fs::OpenOptions::new();
        options.read(true).write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let created = options.open(&path)?;
        #[cfg(unix)]
        inherit_owner(&created, &self.path(file))?;
        Self::of(file, &path, FileBackend::new(created))
    }

    fn put_in_place(&self, file: DataFileKind) -> io::Result<()> {
        match std::fs::rename(self.new_path(file), self.path(file)) {
            // There is no temporary file: the file already existed, empty, at its final path.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            renamed => renamed?,
        }
        std::fs::File::open(&self.directory)?.sync_all()
    }

    fn path(&self, file: DataFileKind) -> PathBuf {
        self.directory.join(file.file_name())
    }

    #[cfg(unix)]
    fn free_bytes(&self) -> io::Result<Option<u64>> {
        let disk = rustix::fs::statvfs(&self.directory)?;
        // Some file systems (network, FUSE) report no block counts. Blocks reserved for the superuser are not available
        // to us.
        Ok((disk.f_blocks > 0).then(|| disk.f_bavail.saturating_mul(disk.f_frsize)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_journal_is_unlocked_although_its_handle_has_a_copy() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal");
        let lock = |file: &dyn StorageBackend| file.try_lock_range(Bound::Included(0), Bound::Unbounded).unwrap();
        let handle = std::fs::File::create(&path).unwrap();
        let backend = FileBackend::new(handle.try_clone().unwrap());
        let journal = DirectoryDisk::of(DataFileKind::Journal, &path, backend).unwrap();
        let next = DirectoryDisk::backend(&path, false).unwrap();

        assert!(lock(&*journal) && !lock(&next));
        drop(journal);
        assert!(lock(&next));
    }
}
