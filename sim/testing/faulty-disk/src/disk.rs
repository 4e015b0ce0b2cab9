//! The simulated disk, and the redb storage backend for its files.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

use crate::content::PAGE_BYTES;
use crate::fate::{PowerCutEffect, SeededRng};
use crate::file::{FaultyFile, UnsyncedOperation};

/// Interval at which a call blocked by `FaultyDisk::hold` checks whether it may continue.
const HELD_POLL_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Default)]
struct FaultyDiskState {
    files: BTreeMap<String, FaultyFile>,
    /// Number of writes, syncs, resizes and `put_in_place` calls since the disk was created or last powered on.
    calls: u64,
    /// The scheduled power cut: its call index, its effect, and the RNG that applies the effect.
    cut: Option<(u64, PowerCutEffect, SeededRng)>,
    off: bool,
    /// Number of power cycles. Each one invalidates the open file handles.
    life: u64,
    /// Number of free pages; `None` means unlimited.
    free_pages: Option<u64>,
    slow: Duration,
    held: bool,
}

/// An in-memory disk with fault injection. Clones share the same state.
#[derive(Clone, Default)]
pub struct FaultyDisk(Arc<Mutex<FaultyDiskState>>);

impl std::fmt::Debug for FaultyDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FaultyDisk")
    }
}

fn no_power() -> io::Error {
    io::Error::other("there is no power")
}

fn no_file() -> io::Error {
    io::ErrorKind::NotFound.into()
}

impl FaultyDisk {
    /// Creates an empty disk that is powered on, has unlimited space and adds no latency.
    pub fn new() -> Self {
        Self::default()
    }

    /// Opens a file, and returns it with a flag that says whether it is new. A file is new, and is created empty, until
    /// `put_in_place` has been called for it.
    pub fn open(&self, name: &str) -> io::Result<(Box<dyn StorageBackend>, bool)> {
        let mut inner = self.0.lock();
        if inner.off {
            return Err(no_power());
        }
        let file = inner.files.entry(name.to_owned()).or_default();
        let is_new = !file.in_place;
        if is_new {
            *file = FaultyFile::default();
        }
        let life = inner.life;
        Ok((Box::new(OpenFile { disk: self.clone(), name: name.to_owned(), allocates: false, life }), is_new))
    }

    /// Opens a preallocated file: its disk space is allocated when its length is set, not when data is written.
    pub fn open_allocated(&self, name: &str) -> io::Result<(Box<dyn StorageBackend>, bool)> {
        let (_, is_new) = self.open(name)?;
        let life = self.0.lock().life;
        Ok((Box::new(OpenFile { disk: self.clone(), name: name.to_owned(), allocates: true, life }), is_new))
    }

    /// Makes a new file's existence durable. Until then, a power cut removes the file.
    pub fn put_in_place(&self, name: &str) -> io::Result<()> {
        let life = self.0.lock().life;
        self.call(name, life, |_| 0, None, |file| file.in_place = true)
    }

    /// Bytes that can still be written; `None` means unlimited.
    pub fn free_bytes(&self) -> Option<u64> {
        self.0.lock().free_pages.map(|pages| pages * PAGE_BYTES as u64)
    }

    /// Number of writes, syncs, resizes and `put_in_place` calls since the disk was created or last powered on.
    pub fn calls(&self) -> u64 {
        self.0.lock().calls
    }

    /// Schedules a power cut at the disk call with this zero-based index. That call fails, but if it is a write, some
    /// or all of its data may still reach the disk.
    pub fn cut_at(&self, call: u64, fate: PowerCutEffect, seed: u64) {
        self.0.lock().cut = Some((call, fate, SeededRng(seed)));
    }

    /// Whether the power is off.
    pub fn is_off(&self) -> bool {
        self.0.lock().off
    }

    /// Restores power. Synced data survives, as do the unsynced writes that the cut's effect kept. If the power was
    /// still on, first cuts it and keeps all writes. File handles opened earlier keep failing.
    pub fn power_on(&self) {
        let mut inner = self.0.lock();
        if !inner.off {
            inner.cut = Some((0, PowerCutEffect::AllKept, SeededRng(0)));
            inner.go_off();
        }
        inner.off = false;
        inner.life += 1;
        inner.cut = None;
        inner.calls = 0;
    }

    /// Sets the free space in bytes; `None` means unlimited.
    pub fn leave_room(&self, bytes: Option<u64>) {
        self.0.lock().free_pages = bytes.map(|bytes| bytes / PAGE_BYTES as u64);
    }

    /// Sets the latency of each subsequent write, sync, resize and `put_in_place` call.
    pub fn be_slow(&self, slow: Duration) {
        self.0.lock().slow = slow;
    }

    /// Blocks all further writes, syncs, resizes and `put_in_place` calls until `go_on` is called.
    pub fn hold(&self) {
        self.0.lock().held = true;
    }

    /// Unblocks the calls that `hold` has blocked.
    pub fn go_on(&self) {
        self.0.lock().held = false;
    }

    fn with<T>(&self, name: &str, life: u64, work: impl FnOnce(&FaultyFile) -> T) -> io::Result<T> {
        let inner = self.0.lock();
        if inner.off || inner.life != life {
            Err(no_power())
        } else {
            inner.files.get(name).map(work).ok_or_else(no_file)
        }
    }

    /// Performs a disk call, at which a scheduled power cut may occur. `pages` computes the number of pages that the
    /// call allocates.
    fn call(
        &self,
        name: &str,
        life: u64,
        pages: impl FnOnce(&FaultyFile) -> u64,
        unsynced: Option<UnsyncedOperation>,
        work: impl FnOnce(&mut FaultyFile),
    ) -> io::Result<()> {
        let slow = self.0.lock().slow;
        if !slow.is_zero() {
            std::thread::sleep(slow);
        }
        while self.0.lock().held {
            std::thread::sleep(HELD_POLL_INTERVAL);
        }

        let mut inner = self.0.lock();
        let inner = &mut *inner;
        if inner.off || inner.life != life {
            return Err(no_power());
        }

        let call = inner.calls;
        inner.calls += 1;
        let file = inner.files.get_mut(name).ok_or_else(no_file)?;
        if inner.cut.as_ref().is_some_and(|(cut, ..)| *cut == call) {
            // The interrupted operation may reach the disk partly or completely.
            file.unsynced.extend(unsynced);
            inner.go_off();
            return Err(no_power());
        }

        let wanted = pages(file);
        if let Some(free) = &mut inner.free_pages {
            if wanted > *free {
                return Err(io::ErrorKind::StorageFull.into());
            }
            *free -= wanted;
        }

        file.unsynced.extend(unsynced);
        work(file);
        Ok(())
    }
}

impl FaultyDiskState {
    fn go_off(&mut self) {
        self.off = true;
        if let Some((_, fate, chance)) = &mut self.cut {
            for file in self.files.values_mut() {
                file.cut(*fate, chance);
            }
        }
    }
}

#[derive(Debug)]
struct OpenFile {
    disk: FaultyDisk,
    name: String,
    allocates: bool,
    life: u64,
}

impl StorageBackend for OpenFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.disk.with(&self.name, self.life, |file| file.now.len)?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.disk.with(&self.name, self.life, |file| {
            if offset + out.len() as u64 > file.now.len {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            file.now.read(offset, out);
            Ok(())
        })?
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        if self.allocates {
            let pages = |file: &FaultyFile| file.now.missing(0, len as usize);
            let change = Some(UnsyncedOperation::Allocated(len));
            return Ok(self.disk.call(&self.name, self.life, pages, change, |file| file.now.allocate(len))?);
        }
        Ok(self.disk.call(
            &self.name,
            self.life,
            |_| 0,
            Some(UnsyncedOperation::Len(len)),
            |file| file.now.set_len(len),
        )?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let work = |file: &mut FaultyFile| {
            for change in std::mem::take(&mut file.unsynced) {
                change.put(&mut file.durable);
            }
        };
        Ok(self.disk.call(&self.name, self.life, |_| 0, None, work)?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let change = UnsyncedOperation::Write { offset, data: data.into() };
        let pages = |file: &FaultyFile| file.now.missing(offset, data.len());
        Ok(self.disk.call(&self.name, self.life, pages, Some(change), |file| file.now.write(offset, data))?)
    }
}
