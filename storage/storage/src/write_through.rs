//! A file that syncs its pages in small batches as they are written, instead of all at once at the end of a checkpoint.
//!
//! The log is on the same disk. A single final sync would flush tens of megabytes, and a log round that queues behind
//! it would take 15 ms instead of 0.3 ms. With small batches, a round queues behind at most
//! [`crate::limits::STEADY_WRITE_BYTES`], and has the disk to itself while the checkpoint sleeps.
//!
//! A checkpoint that hurries (see `CheckpointPacer`) does not wait for these syncs: it prepares the next pages while
//! another thread syncs the previous ones.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

use crate::pace::CheckpointPacer;
use crate::stopwatch::Stopwatch;

/// Wrapper that paces the writes to the state file.
#[derive(Debug)]
pub(crate) struct PacedFile<F> {
    inner: Arc<F>,
    /// The background sync that is running, or whose result has not been collected yet.
    syncing: Mutex<Option<JoinHandle<Result<(), BackendError>>>>,
    /// Bytes written since the last sync.
    unsynced_bytes: AtomicU64,
    pace: Arc<CheckpointPacer>,
}

impl<F: StorageBackend> PacedFile<F> {
    pub(crate) fn new(inner: F, pace: Arc<CheckpointPacer>) -> Self {
        Self { inner: Arc::new(inner), syncing: Mutex::default(), unsynced_bytes: AtomicU64::new(0), pace }
    }

    /// Starts a sync in the background, once the previous one has ended.
    fn start_sync(&self) -> Result<(), BackendError> {
        let mut syncing = self.syncing.lock();
        join(&mut syncing)?;
        self.unsynced_bytes.store(0, Ordering::Relaxed);
        let inner = Arc::clone(&self.inner);
        match std::thread::Builder::new().name("twin-sync".to_owned()).spawn(move || inner.sync_data()) {
            Ok(thread) => *syncing = Some(thread),
            Err(_) => self.inner.sync_data()?,
        }
        Ok(())
    }
}

/// Waits for the background sync, if one is running.
///
/// **Invariant:** an error of the background sync reaches the writer before a commit ends. This matters because the
/// kernel reports a failed write to only one sync call.
fn join(syncing: &mut Option<JoinHandle<Result<(), BackendError>>>) -> Result<(), BackendError> {
    let Some(thread) = syncing.take() else { return Ok(()) };
    thread.join().unwrap_or_else(|_| Err(io::Error::other("the sync thread panicked").into()))
}

impl<F: StorageBackend> StorageBackend for PacedFile<F> {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.inner.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        join(&mut self.syncing.lock())?;
        self.unsynced_bytes.store(0, Ordering::Relaxed);
        self.inner.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.inner.write(offset, data)?;
        let bytes = data.len() as u64;
        if self.unsynced_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes >= self.pace.write_bytes() {
            if !self.pace.is_calm() {
                return self.start_sync();
            }
            let watch = Stopwatch::start();
            self.sync_data()?;
            self.pace.rest(watch.elapsed());
        }
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        let synced = join(&mut self.syncing.lock());
        self.inner.close().and(synced)
    }

    twin_waiting_file::hand_on_locks!(self.inner);
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use redb::backends::InMemoryBackend;

    use super::*;
    use crate::limits::{HASTY_WRITE_BYTES, STEADY_WRITE_BYTES};

    /// An in-memory file that records the maximum number of bytes written between two syncs.
    #[derive(Debug, Default)]
    struct RecordingFile {
        memory: InMemoryBackend,
        written: AtomicU64,
        most: AtomicU64,
        fails_once: AtomicBool,
    }

    impl StorageBackend for RecordingFile {
        fn len(&self) -> Result<u64, BackendError> {
            self.memory.len()
        }

        fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
            self.memory.read(offset, out)
        }

        fn set_len(&self, len: u64) -> Result<(), BackendError> {
            self.memory.set_len(len)
        }

        fn sync_data(&self) -> Result<(), BackendError> {
            self.written.store(0, Ordering::Relaxed);
            if self.fails_once.swap(false, Ordering::Relaxed) {
                Err(io::Error::other("lost write").into())
            } else {
                Ok(())
            }
        }

        fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
            let written = self.written.fetch_add(data.len() as u64, Ordering::Relaxed) + data.len() as u64;
            self.most.fetch_max(written, Ordering::Relaxed);
            self.memory.write(offset, data)
        }
    }

    #[test]
    fn a_failed_background_sync_fails_the_commit() {
        let file =
            PacedFile::new(RecordingFile { fails_once: true.into(), ..RecordingFile::default() }, Arc::default());
        file.set_len(HASTY_WRITE_BYTES).unwrap();
        file.write(0, &vec![7; HASTY_WRITE_BYTES as usize]).unwrap();
        assert_eq!(io::Error::from(file.sync_data().unwrap_err()).to_string(), "lost write");
    }

    #[test]
    fn large_commit_is_synced_in_bounded_batches() {
        const PAGES: u64 = 3 * HASTY_WRITE_BYTES / 4096;
        let pace = Arc::<CheckpointPacer>::default();
        let file = PacedFile::new(RecordingFile::default(), Arc::clone(&pace));
        file.set_len(PAGES * 4096).unwrap();
        let most_at_once = || {
            for at in 0..PAGES {
                file.write(at * 4096, &[7; 4096]).unwrap();
            }
            file.sync_data().unwrap();
            file.inner.most.swap(0, Ordering::Relaxed)
        };
        // One batch is written while the previous batch is synced.
        assert!((HASTY_WRITE_BYTES..=2 * HASTY_WRITE_BYTES).contains(&most_at_once()));
        pace.calm();
        assert_eq!(most_at_once(), STEADY_WRITE_BYTES);
    }
}
