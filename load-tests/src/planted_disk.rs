//! A node's disk that becomes full or hangs on command. The faults are injected in-process, since injecting them in the
//! kernel would need root.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use redb::{BackendError, StorageBackend};
use twin_storage::{DataFileKind, DirectoryDisk, Disk};

/// The simulated state of the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DiskCondition {
    #[default]
    Well,
    /// The disk has no room: files do not grow.
    Full,
    /// Writes block indefinitely.
    Hanging,
}

impl DiskCondition {
    /// Parses a command from the harness.
    pub(crate) fn from_word(word: &str) -> Option<Self> {
        [Self::Well, Self::Full, Self::Hanging].into_iter().find(|is| is.word() == word)
    }

    /// The harness's command for this condition.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Well => "disk-well",
            Self::Full => "disk-full",
            Self::Hanging => "disk-hangs",
        }
    }
}

#[derive(Debug, Default)]
struct DiskFaultState {
    is: Mutex<DiskCondition>,
    changed: Condvar,
}

impl DiskFaultState {
    fn until_writes_end(&self) {
        let mut is = self.is.lock();
        while *is == DiskCondition::Hanging {
            self.changed.wait(&mut is);
        }
    }
}

/// A `DirectoryDisk` with fault injection. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct PlantedDisk {
    disk: Arc<DirectoryDisk>,
    state: Arc<DiskFaultState>,
}

impl PlantedDisk {
    pub(crate) fn new(directory: &Path) -> Self {
        Self { disk: Arc::new(DirectoryDisk::new(directory)), state: Arc::default() }
    }

    /// Sets the disk's condition, and wakes blocked writes.
    pub(crate) fn becomes(&self, is: DiskCondition) {
        *self.state.is.lock() = is;
        self.state.changed.notify_all();
    }

    fn planted(&self, backend: Box<dyn StorageBackend>) -> Box<dyn StorageBackend> {
        Box::new(PlantedFile { backend, state: Arc::clone(&self.state) })
    }
}

impl Disk for PlantedDisk {
    fn open(&self, file: DataFileKind) -> io::Result<Box<dyn StorageBackend>> {
        self.disk.open(file).map(|backend| self.planted(backend))
    }

    fn replace(&self, file: DataFileKind) -> io::Result<Box<dyn StorageBackend>> {
        self.disk.replace(file).map(|backend| self.planted(backend))
    }

    fn put_in_place(&self, file: DataFileKind) -> io::Result<()> {
        self.disk.put_in_place(file)
    }

    fn path(&self, file: DataFileKind) -> PathBuf {
        self.disk.path(file)
    }

    fn free_bytes(&self) -> io::Result<Option<u64>> {
        if *self.state.is.lock() == DiskCondition::Full { Ok(Some(0)) } else { self.disk.free_bytes() }
    }
}

#[derive(Debug)]
struct PlantedFile {
    backend: Box<dyn StorageBackend>,
    state: Arc<DiskFaultState>,
}

impl StorageBackend for PlantedFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.backend.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.backend.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.state.until_writes_end();
        if *self.state.is.lock() == DiskCondition::Full && len > self.backend.len()? {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        self.backend.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.state.until_writes_end();
        self.backend.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.state.until_writes_end();
        self.backend.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.backend.close()
    }

    twin_waiting_file::hand_on_locks!(self.backend);
}
