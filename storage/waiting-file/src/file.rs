//! The redb storage backend that retries writes while the disk is full.

use std::fmt::Debug;
use std::io;

use redb::{BackendError, StorageBackend};

/// Tracks the free space on a file's disk. Called from the thread that writes.
pub trait FreeSpace: Debug + Send + Sync + 'static {
    /// Called before a write is attempted.
    fn writes(&self, offset: u64, bytes: u64) {
        let _ = (offset, bytes);
    }

    /// Called when a write or a resize fails because the disk is full. Waits briefly, and returns whether to retry.
    fn wait(&self) -> bool;

    /// Called after every successful write or resize (except `set_len_if_it_fits`), so it must be very cheap.
    fn went_through(&self);

    /// Returns whether the file is being closed, in which case the backend's reads, writes, resizes and syncs fail.
    /// Called for each of these operations, so it must be very cheap.
    fn is_over(&self) -> bool {
        false
    }

    /// Called after `bytes` bytes were written at `offset`.
    fn wrote(&self, offset: u64, bytes: u64) {
        let _ = (offset, bytes);
    }
}

/// A redb storage backend whose writes block while the disk is full.
#[derive(Debug)]
pub struct SpaceWaitingFile<R> {
    inner: Box<dyn StorageBackend>,
    room: R,
}

impl<R: FreeSpace> SpaceWaitingFile<R> {
    /// Resizes the file without waiting. Returns `false` if the disk is full.
    pub fn set_len_if_it_fits(&self, len: u64) -> io::Result<bool> {
        match self.inner.set_len(len) {
            Err(error) if is_full(&error) => Ok(false),
            done => Ok(done.map(|()| true)?),
        }
    }
}

/// Returns whether the error is a full disk or an exceeded quota, which may be transient.
fn is_full(error: &BackendError) -> bool {
    let BackendError::Io(error) = error else { return false };
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl<R: FreeSpace> SpaceWaitingFile<R> {
    /// Wraps a file.
    pub fn new(inner: Box<dyn StorageBackend>, room: R) -> Self {
        Self { inner, room }
    }

    /// Fails if the file is being closed, since it must then be neither read nor written.
    fn check(&self) -> io::Result<()> {
        if self.room.is_over() { Err(io::Error::other("the file is being closed")) } else { Ok(()) }
    }

    /// Retries `attempt` until the disk has space or `FreeSpace::wait` gives up.
    ///
    /// Retrying is safe: a write has an explicit offset, so a partial write is overwritten with the same bytes.
    fn patiently(&self, attempt: impl Fn() -> Result<(), BackendError>) -> Result<(), BackendError> {
        loop {
            match attempt() {
                Err(error) if is_full(&error) && self.room.wait() => {}
                done => {
                    if done.is_ok() {
                        self.room.went_through();
                    }
                    return done;
                }
            }
        }
    }
}

impl<R: FreeSpace> StorageBackend for SpaceWaitingFile<R> {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.check()?;
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.check()?;
        self.patiently(|| self.inner.set_len(len))
    }

    /// Never retries: after a failed sync it is unknown which writes reached the disk, and a second sync would not
    /// report the loss. (A full disk causes an error here only on a file system that does not reserve space at write
    /// time; common file systems do reserve it.)
    fn sync_data(&self) -> Result<(), BackendError> {
        self.check()?;
        self.inner.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.check()?;
        let bytes = data.len() as u64;
        self.room.writes(offset, bytes);
        self.patiently(|| self.inner.write(offset, data))?;
        self.room.wrote(offset, bytes);
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        self.inner.close()
    }

    crate::hand_on_locks!(self.inner);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

    use twin_faulty_disk::FaultyDisk;

    use super::*;

    /// A `FreeSpace` mock that frees disk space on the third call to `wait`.
    #[derive(Debug)]
    struct Third {
        disk: FaultyDisk,
        checks: Arc<AtomicU32>,
        written: Arc<AtomicU64>,
        patient: bool,
    }

    impl FreeSpace for Third {
        fn wait(&self) -> bool {
            if self.checks.fetch_add(1, Ordering::Relaxed) == 2 {
                self.disk.leave_room(None);
            }
            self.patient
        }

        fn went_through(&self) {}

        fn wrote(&self, _: u64, bytes: u64) {
            self.written.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    fn file(patient: bool) -> (SpaceWaitingFile<Third>, Arc<AtomicU32>, Arc<AtomicU64>) {
        let disk = FaultyDisk::new();
        let (inner, _) = disk.open("file").unwrap();
        inner.set_len(1 << 20).unwrap();
        disk.leave_room(Some(0));
        let (checks, written) = (Arc::<AtomicU32>::default(), Arc::<AtomicU64>::default());
        let room = Third { disk, checks: Arc::clone(&checks), written: Arc::clone(&written), patient };
        (SpaceWaitingFile::new(inner, room), checks, written)
    }

    #[test]
    fn a_write_waits_for_room_and_is_counted_once() {
        let (file, checks, written) = file(true);
        file.write(4096, &[7; 100]).unwrap();
        let mut out = [0; 100];
        file.read(4096, &mut out).unwrap();
        assert_eq!((out, checks.load(Ordering::Relaxed), written.load(Ordering::Relaxed)), ([7; 100], 3, 100));
    }

    #[test]
    fn where_nobody_waits_the_error_is_told() {
        let (file, checks, written) = file(false);
        assert_eq!(io::Error::from(file.write(0, &[7; 100]).unwrap_err()).kind(), io::ErrorKind::StorageFull);
        assert_eq!((checks.load(Ordering::Relaxed), written.load(Ordering::Relaxed)), (1, 0));
    }
}
