//! A file whose pages go to the disk as they are written, not all at once with the sync that ends a checkpoint.
//!
//! The log is on the same disk. What a checkpoint wrote lay in memory until its sync gave all of it, tens of megabytes, to the disk, and a
//! round of the log, with those who waited for its ack, stood behind it: 15 ms where its own sync takes 0.3. Now it stands behind
//! [`crate::limits::STEADY_WRITE_BYTES`] at the most, and has the disk for itself while the checkpoint rests.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use redb::StorageBackend;

use crate::pace::CheckpointPacer;
use crate::stopwatch::Stopwatch;

/// Wrapper that paces the writes to the state file.
#[derive(Debug)]
pub(crate) struct PacedFile<F> {
    inner: F,
    /// Written since the last sync.
    behind_bytes: AtomicU64,
    pace: Arc<CheckpointPacer>,
}

impl<F> PacedFile<F> {
    pub(crate) fn new(inner: F, pace: Arc<CheckpointPacer>) -> Self {
        Self { inner, behind_bytes: AtomicU64::new(0), pace }
    }
}

impl<F: StorageBackend> StorageBackend for PacedFile<F> {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.behind_bytes.store(0, Ordering::Relaxed);
        self.inner.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.inner.write(offset, data)?;
        let bytes = data.len() as u64;
        if self.behind_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes >= self.pace.write_bytes() {
            let watch = Stopwatch::start();
            self.sync_data()?;
            self.pace.rest(watch.elapsed());
        }
        Ok(())
    }

    fn close(&self) -> io::Result<()> {
        self.inner.close()
    }

    twin_waiting_file::hand_on_locks!(self.inner);
}

#[cfg(test)]
mod tests {
    use redb::backends::InMemoryBackend;

    use super::*;
    use crate::limits::{HASTY_WRITE_BYTES, STEADY_WRITE_BYTES};

    /// Notes how much was written before each sync.
    #[derive(Debug, Default)]
    struct Noting {
        memory: InMemoryBackend,
        written: AtomicU64,
        most: AtomicU64,
    }

    impl StorageBackend for Noting {
        fn len(&self) -> io::Result<u64> {
            self.memory.len()
        }

        fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
            self.memory.read(offset, out)
        }

        fn set_len(&self, len: u64) -> io::Result<()> {
            self.memory.set_len(len)
        }

        fn sync_data(&self) -> io::Result<()> {
            self.written.store(0, Ordering::Relaxed);
            Ok(())
        }

        fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
            let written = self.written.fetch_add(data.len() as u64, Ordering::Relaxed) + data.len() as u64;
            self.most.fetch_max(written, Ordering::Relaxed);
            self.memory.write(offset, data)
        }
    }

    #[test]
    fn no_sync_of_a_large_commit_finds_much_to_write() {
        const PAGES: u64 = 1_000;
        let pace = Arc::<CheckpointPacer>::default();
        let file = PacedFile::new(Noting::default(), Arc::clone(&pace));
        file.set_len(PAGES * 4096).unwrap();
        let most_at_once = || {
            for at in 0..PAGES {
                file.write(at * 4096, &[7; 4096]).unwrap();
            }
            file.sync_data().unwrap();
            file.inner.most.swap(0, Ordering::Relaxed)
        };
        assert_eq!(most_at_once(), HASTY_WRITE_BYTES);
        pace.calm();
        assert_eq!(most_at_once(), STEADY_WRITE_BYTES);
    }
}
