//! Keeps disk I/O out of redb's locks while a checkpoint is written in parts.
//!
//! After a non-durable commit, redb leaves the pages in its write buffer. A reader that misses the cache then takes
//! that buffer's locks, and writes pages itself to make space. A write to the state file may sync, sleep for pacing, or
//! block on a full disk, so readers would stall too. The pages are therefore held in memory here until the checkpointer
//! writes them outside of redb. At most as many pages are held as fit in the write buffer.
//!
//! **Invariant:** a read sees the held pages, and a sync writes them first.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::RwLock;
use redb::{BackendError, StorageBackend};

use crate::limits::{STATE_PAGE_BYTES, STEADY_WRITE_BYTES};

/// Pages by their offset.
type HeldPages = BTreeMap<u64, Arc<[u8]>>;

/// A backend whose writes can be deferred. Clones share the same file.
#[derive(Clone, Debug)]
pub(crate) struct DeferringFile {
    inner: Arc<dyn StorageBackend>,
    /// The deferred pages; `None` while writes go straight to the file.
    held: Arc<RwLock<Option<HeldPages>>>,
}

impl DeferringFile {
    pub(crate) fn new(inner: impl StorageBackend) -> Self {
        Self { inner: Arc::new(inner), held: Arc::default() }
    }

    /// Defers writes until [`Self::stop_deferring`].
    pub(crate) fn defer(&self) {
        self.held.write().get_or_insert_default();
    }

    /// Writes the held pages in offset order, merging adjacent pages. Only the checkpointer calls this, directly or
    /// through a sync.
    pub(crate) fn write_held(&self) -> io::Result<()> {
        let pages = Vec::from_iter(self.held.read().clone().unwrap_or_default());
        let adjacent = pages.chunk_by(|(one, _), (next, _)| one + STATE_PAGE_BYTES == *next);
        for run in adjacent.flat_map(|run| run.chunks((STEADY_WRITE_BYTES / STATE_PAGE_BYTES) as usize)) {
            let bytes: Vec<&[u8]> = run.iter().map(|(_, page)| &**page).collect();
            self.inner.write(run[0].0, &bytes.concat())?;
            let Some(held) = &mut *self.held.write() else { continue };
            for (offset, page) in run {
                // Keep holding the page if it was overwritten during the write.
                if held.get(offset).is_some_and(|newest| Arc::ptr_eq(newest, page)) {
                    held.remove(offset);
                }
            }
        }
        Ok(())
    }

    /// Writes the held pages, and lets later writes go straight to the file.
    pub(crate) fn stop_deferring(&self) -> io::Result<()> {
        loop {
            self.write_held()?;
            let mut held = self.held.write();
            if held.as_ref().is_none_or(HeldPages::is_empty) {
                *held = None;
                return Ok(());
            }
        }
    }
}

/// Whether the offset is in the header page, which is accessed in smaller pieces and never held. All other pages are
/// accessed whole.
const fn is_header(offset: u64) -> bool {
    offset < STATE_PAGE_BYTES
}

impl StorageBackend for DeferringFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        // Look up held pages before reading the file: a page leaves the map only after it is in the file.
        let held: Vec<(u64, Arc<[u8]>)> = (self.held.read().iter())
            .flat_map(|held| held.range(offset..offset + out.len() as u64))
            .map(|(at, page)| (*at, Arc::clone(page)))
            .collect();
        self.inner.read(offset, out)?;
        for (at, page) in held {
            out[(at - offset) as usize..][..page.len()].copy_from_slice(&page);
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.write_held()?;
        self.inner.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.write_held()?;
        self.inner.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if let Some(held) = self.held.write().as_mut().filter(|_| !is_header(offset)) {
            let offsets = (offset..).step_by(STATE_PAGE_BYTES as usize);
            held.extend(offsets.zip(data.chunks(STATE_PAGE_BYTES as usize).map(Arc::from)));
            return Ok(());
        }
        self.inner.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.inner.close()
    }

    twin_waiting_file::hand_on_locks!(self.inner);
}

#[cfg(test)]
mod tests {
    use redb::backends::InMemoryBackend;

    use super::*;

    const PAGE: usize = STATE_PAGE_BYTES as usize;

    /// The first byte of each of four pages.
    fn pages(file: &dyn StorageBackend) -> Vec<u8> {
        let mut bytes = vec![0; 4 * PAGE];
        file.read(0, &mut bytes).unwrap();
        bytes.into_iter().step_by(PAGE).collect()
    }

    #[test]
    fn deferred_pages_are_readable_at_once_and_in_the_file_after_a_sync() {
        let file = DeferringFile::new(InMemoryBackend::new());
        file.set_len(4 * STATE_PAGE_BYTES).unwrap();
        file.defer();
        file.write(0, &[9; 16]).unwrap();
        file.write(STATE_PAGE_BYTES, &[1; 2 * PAGE]).unwrap();
        assert_eq!((pages(&file), pages(&*file.inner)), (vec![9, 1, 1, 0], vec![9, 0, 0, 0]));
        file.write_held().unwrap();
        file.write(2 * STATE_PAGE_BYTES, &[2; PAGE]).unwrap();
        assert_eq!((pages(&file), pages(&*file.inner)), (vec![9, 1, 2, 0], vec![9, 1, 1, 0]));
        file.sync_data().unwrap();
        assert_eq!(pages(&*file.inner), [9, 1, 2, 0]);
        file.stop_deferring().unwrap();
        file.write(3 * STATE_PAGE_BYTES, &[3; PAGE]).unwrap();
        assert_eq!(pages(&*file.inner), [9, 1, 2, 3]);
    }
}
