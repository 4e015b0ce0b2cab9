//! A file backend that keeps the beginning of the file allocated, whatever length redb sets. Writes within that part
//! need no free disk space.
//!
//! redb truncates free pages at the end of its file, and grows the file sparsely, so blocks are allocated only when
//! written. A gateway that starts on a full disk must write its boot number before it may send anything. In a small
//! outbox, the preallocated part provides the pages for that write.
//!
//! redb treats a file that is longer than its header says as an interrupted resize, and recovers the layout from the
//! length when it opens the file after a crash. An outbox is always closed as if by a crash ([`super::database`]).

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

use crate::limits::OUTBOX_KEPT_BYTES;

/// A file backend that keeps its first [`OUTBOX_KEPT_BYTES`] allocated. Clones share the same file.
#[derive(Clone, Debug)]
pub(crate) struct MinLengthFile(Arc<MinLengthFileInner>);

#[derive(Debug)]
struct MinLengthFileInner {
    file: Box<dyn StorageBackend>,
    lengths: Mutex<FileLengths>,
}

#[derive(Debug)]
struct FileLengths {
    /// The file length as set by redb.
    logical: u64,
    /// The length on disk, which is never less than `logical`.
    real: u64,
}

impl MinLengthFile {
    pub(crate) fn new(file: Box<dyn StorageBackend>) -> io::Result<Self> {
        let logical = file.len()?;
        Ok(Self(Arc::new(MinLengthFileInner { file, lengths: Mutex::new(FileLengths { logical, real: logical }) })))
    }

    /// Extends the file to the reserved size. A failure is only logged, since the space is needed only for a later
    /// start on a full disk.
    pub(crate) fn keep(&self) {
        let mut lengths = self.0.lengths.lock();
        let Some(missing) = OUTBOX_KEPT_BYTES.checked_sub(lengths.real).filter(|missing| *missing > 0) else { return };
        let taken = self.0.file.set_len(OUTBOX_KEPT_BYTES).and_then(|()| {
            // Write zeros, because a sparse region has no blocks allocated.
            self.0.file.write(lengths.real, &vec![0; missing as usize])
        });
        match taken {
            Ok(()) => lengths.real = OUTBOX_KEPT_BYTES,
            Err(error) => {
                tracing::warn!(%error, "failed to reserve outbox space for restarting on a full disk");
                match self.0.file.set_len(lengths.real) {
                    Ok(()) => {}
                    // Truncating failed too, so record the file's actual length.
                    Err(_) => lengths.real = self.0.file.len().unwrap_or(lengths.real),
                }
            }
        }
    }
}

impl StorageBackend for MinLengthFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lengths.lock().logical)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if offset + out.len() as u64 > self.0.lengths.lock().logical {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        self.0.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut lengths = self.0.lengths.lock();
        let real = len.max(lengths.real.min(OUTBOX_KEPT_BYTES));
        if real != lengths.real {
            self.0.file.set_len(real)?;
            lengths.real = real;
        }
        lengths.logical = len;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.0.file.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.file.close()
    }

    twin_waiting_file::hand_on_locks!(self.0.file);
}

#[cfg(test)]
mod tests {
    use twin_faulty_disk::FaultyDisk;

    use super::*;

    #[test]
    fn reserved_part_is_writable_on_a_full_disk_after_truncation() {
        let disk = FaultyDisk::new();
        let (file, _) = disk.open("file").unwrap();
        let file = MinLengthFile::new(file).unwrap();
        file.keep();
        assert_eq!(file.len().unwrap(), 0, "nobody uses it yet");
        file.set_len(2 * OUTBOX_KEPT_BYTES).unwrap();
        file.set_len(4096).unwrap();
        assert_eq!(file.len().unwrap(), 4096);
        assert!(file.read(4096, &mut [0]).is_err(), "nobody reads behind the end");
        disk.leave_room(Some(0));
        file.set_len(2 * OUTBOX_KEPT_BYTES).unwrap();
        file.write(0, &vec![7; OUTBOX_KEPT_BYTES as usize]).unwrap();
        assert_eq!(
            io::Error::from(file.write(OUTBOX_KEPT_BYTES, &[7]).unwrap_err()).kind(),
            io::ErrorKind::StorageFull
        );
        file.set_len(4096).unwrap();
        assert_eq!(file.0.file.len().unwrap(), OUTBOX_KEPT_BYTES, "the rest is given back");
    }

    #[test]
    fn failed_reservation_leaves_the_file_length_unchanged() {
        let disk = FaultyDisk::new();
        let (file, _) = disk.open("file").unwrap();
        file.set_len(8192).unwrap();
        disk.leave_room(Some(0));
        let file = MinLengthFile::new(file).unwrap();
        file.keep();
        assert_eq!((file.len().unwrap(), file.0.file.len().unwrap()), (8192, 8192));
        disk.leave_room(None);
        file.keep();
        assert_eq!((file.len().unwrap(), file.0.file.len().unwrap()), (8192, OUTBOX_KEPT_BYTES));
    }
}
