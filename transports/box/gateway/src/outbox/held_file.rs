//! A file backend that defers writes until the file has been verified. redb writes while opening a file (to repair it
//! after a crash, and to mark it as in use), so it would modify a file that turns out to be foreign or corrupt.
//!
//! Writes are buffered in memory, and reads see them, until the file is known to be a valid outbox. They are then
//! applied in their original order, including syncs, so a crash at any point leaves a state that redb itself could have
//! left.
//!
//! On close, writes are deferred again and never applied; [`super::database`] explains why.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

use crate::limits::HELD_BACK_BYTES_MAX;

/// A file backend that can buffer writes in memory instead of applying them.
#[derive(Clone, Debug)]
pub(crate) struct DeferredWriteFile(Arc<DeferredWriteFileInner>);

#[derive(Debug)]
struct DeferredWriteFileInner {
    file: Box<dyn StorageBackend>,
    /// Whether writes go directly to the file.
    through: AtomicBool,
    held: Mutex<DeferredWrites>,
}

#[derive(Debug, Default)]
struct DeferredWrites {
    steps: Vec<DeferredOperation>,
    bytes: usize,
}

#[derive(Debug)]
enum DeferredOperation {
    Write(u64, Vec<u8>),
    SetLen(u64),
    Sync,
}

impl DeferredWrites {
    /// Returns the file's length after the deferred operations.
    fn len(&self, file_len: u64) -> u64 {
        self.steps.iter().fold(file_len, |len, step| match step {
            DeferredOperation::Write(at, data) => len.max(at + data.len() as u64),
            DeferredOperation::SetLen(len) => *len,
            DeferredOperation::Sync => len,
        })
    }

    fn hold(&mut self, step: DeferredOperation) -> Result<(), BackendError> {
        if let DeferredOperation::Write(_, data) = &step {
            self.bytes += data.len();
        }
        if self.bytes > HELD_BACK_BYTES_MAX {
            let message =
                format!("deferred writes to the outbox file exceed the memory limit of {HELD_BACK_BYTES_MAX} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message).into());
        }
        self.steps.push(step);
        Ok(())
    }

    /// Applies the deferred operations to `out`, which holds the bytes read from the underlying file at `offset`.
    fn overlay(&self, offset: u64, out: &mut [u8]) {
        let end = offset + out.len() as u64;
        for step in &self.steps {
            match step {
                DeferredOperation::Write(at, data) => {
                    let from = offset.max(*at);
                    let to = end.min(at + data.len() as u64);
                    if from < to {
                        let part = &data[(from - at) as usize..(to - at) as usize];
                        out[(from - offset) as usize..(to - offset) as usize].copy_from_slice(part);
                    }
                }
                // Truncated bytes read as zeros if the file grows again.
                DeferredOperation::SetLen(len) if *len < end => out[(offset.max(*len) - offset) as usize..].fill(0),
                DeferredOperation::SetLen(_) | DeferredOperation::Sync => {}
            }
        }
    }
}

impl DeferredWriteFile {
    pub(crate) fn new(file: Box<dyn StorageBackend>) -> Self {
        Self(Arc::new(DeferredWriteFileInner { file, through: AtomicBool::new(false), held: Mutex::default() }))
    }

    /// Applies the deferred operations. Later writes go directly to the file.
    pub(crate) fn let_through(&self) -> io::Result<()> {
        let mut held = self.0.held.lock();
        for step in std::mem::take(&mut held.steps) {
            match step {
                DeferredOperation::Write(at, data) => self.0.file.write(at, &data)?,
                DeferredOperation::SetLen(len) => self.0.file.set_len(len)?,
                DeferredOperation::Sync => self.0.file.sync_data()?,
            }
        }
        self.0.through.store(true, Ordering::Release);
        Ok(())
    }

    /// Defers all further writes, so that they do not reach the file.
    pub(crate) fn hold_back(&self) {
        self.0.through.store(false, Ordering::Release);
    }

    fn is_through(&self) -> bool {
        self.0.through.load(Ordering::Acquire)
    }
}

impl StorageBackend for DeferredWriteFile {
    fn len(&self) -> Result<u64, BackendError> {
        let len = self.0.file.len()?;
        Ok(if self.is_through() { len } else { self.0.held.lock().len(len) })
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if self.is_through() {
            return self.0.file.read(offset, out);
        }
        let held = self.0.held.lock();
        let file_len = self.0.file.len()?;
        if offset + out.len() as u64 > held.len(file_len) {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let in_file = file_len.saturating_sub(offset).min(out.len() as u64) as usize;
        let (before, beyond) = out.split_at_mut(in_file);
        if !before.is_empty() {
            self.0.file.read(offset, before)?;
        }
        beyond.fill(0);
        held.overlay(offset, out);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        if self.is_through() {
            self.0.file.set_len(len)
        } else {
            self.0.held.lock().hold(DeferredOperation::SetLen(len))
        }
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        if self.is_through() { self.0.file.sync_data() } else { self.0.held.lock().hold(DeferredOperation::Sync) }
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if self.is_through() {
            return self.0.file.write(offset, data);
        }
        self.0.held.lock().hold(DeferredOperation::Write(offset, data.to_vec()))
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.file.close()
    }

    twin_waiting_file::hand_on_locks!(self.0.file);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use redb::backends::InMemoryBackend;

    use super::*;

    #[derive(Clone, Debug)]
    enum Call {
        Write(u64, Vec<u8>),
        SetLen(u64),
        Sync,
        Read(u64, usize),
    }

    fn call() -> impl Strategy<Value = Call> {
        prop_oneof![
            (0_u64..64, prop::collection::vec(1_u8.., 0..24)).prop_map(|(at, data)| Call::Write(at, data)),
            (0_u64..64).prop_map(Call::SetLen),
            Just(Call::Sync),
            (0_u64..64, 0_usize..24).prop_map(|(at, len)| Call::Read(at, len)),
        ]
    }

    fn file(len: u64) -> InMemoryBackend {
        let file = InMemoryBackend::new();
        file.set_len(len).unwrap();
        file.write(0, &vec![0xee; len as usize]).unwrap();
        file
    }

    proptest! {
        #[test]
        fn deferred_writes_are_visible_to_reads_and_applied_when_let_through(
            len in 0_u64..64,
            calls in prop::collection::vec(call(), 1..40),
            through_at in 0_usize..40,
        ) {
            let (plain, held) = (file(len), DeferredWriteFile::new(Box::new(file(len))));
            for (at, call) in calls.iter().enumerate() {
                if at == through_at {
                    held.let_through().unwrap();
                }
                match call {
                    // The in-memory backend does not grow on a write; redb always sets the length first.
                    Call::Write(at, data) if at + data.len() as u64 <= plain.len().unwrap() => {
                        plain.write(*at, data).unwrap();
                        held.write(*at, data).unwrap();
                    }
                    Call::Write(..) => {}
                    Call::SetLen(len) => {
                        plain.set_len(*len).unwrap();
                        held.set_len(*len).unwrap();
                    }
                    Call::Sync => held.sync_data().unwrap(),
                    Call::Read(at, len) => {
                        let (mut expected, mut found) = (vec![0; *len], vec![0; *len]);
                        let outcome = plain.read(*at, &mut expected).is_ok();
                        prop_assert_eq!(held.read(*at, &mut found).is_ok(), outcome);
                        if outcome {
                            prop_assert_eq!(found, expected);
                        }
                    }
                }
                prop_assert_eq!(held.len().unwrap(), plain.len().unwrap());
            }
            held.let_through().unwrap();
            held.hold_back();
            held.set_len(len + 7).unwrap();
            held.write(0, &[0xdd; 7]).unwrap();
            held.sync_data().unwrap();
            prop_assert_eq!(held.len().unwrap(), len + 7);
            let len = plain.len().unwrap();
            let (mut expected, mut found) = (vec![0; len as usize], vec![0; len as usize]);
            plain.read(0, &mut expected).unwrap();
            prop_assert_eq!(held.0.file.len().unwrap(), len);
            held.0.file.read(0, &mut found).unwrap();
            prop_assert_eq!(found, expected);
        }
    }
}
