//! Fuzz targets, which `cargo test` also runs over the corpus. Opening any file must either load or refuse it without a
//! panic, and opening it again must yield the same content.

mod backup;
mod summed_file;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use twin_storage::redb::backends::InMemoryBackend;
use twin_storage::redb::{BackendError, StorageBackend};
use twin_storage::{DataFileKind, Disk, OpenError, read_rows, recovered_entries};

/// A fuzz target, which must accept any input.
pub type Body = fn(&[u8]);

/// All targets, by the names of their corpora.
pub const TARGETS: [(&str, Body); 6] = [
    ("journal", journal),
    ("journal_summed", journal_summed),
    ("journal_header", journal_header),
    ("summed_file", summed_file::summed_file),
    ("backup", backup::backup),
    ("backup_rows", backup_rows),
];

/// Slot size of the fuzzed journals. Small, so that several slots fit into one fuzz input.
pub const SLOT_BYTES: u64 = 2048;
/// Size of one copy of the journal's header.
pub const COPY_BYTES: usize = 4096;
/// File offset of the first slot.
pub const SLOTS_AT: usize = 2 * COPY_BYTES;

/// An in-memory file that also acts as a disk containing only this file. Clones share the content.
#[derive(Clone, Debug)]
struct MemoryFile(Arc<InMemoryBackend>);

impl MemoryFile {
    fn of(content: &[u8]) -> Self {
        let file = InMemoryBackend::new();
        file.set_len(content.len() as u64).expect("memory");
        file.write(0, content).expect("memory");
        Self(Arc::new(file))
    }
}

impl StorageBackend for MemoryFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.0.write(offset, data)
    }
}

impl Disk for MemoryFile {
    fn open(&self, _: DataFileKind) -> io::Result<Box<dyn StorageBackend>> {
        Ok(Box::new(self.clone()))
    }

    fn put_in_place(&self, _: DataFileKind) -> io::Result<()> {
        Ok(())
    }

    fn path(&self, file: DataFileKind) -> PathBuf {
        PathBuf::from("/nowhere").join(file.file_name())
    }
}

fn recover(content: &[u8]) {
    let disk: Arc<dyn Disk> = Arc::new(MemoryFile::of(content));
    match recovered_entries(&disk) {
        Ok(found) => assert_eq!(recovered_entries(&disk).expect("it was opened"), found, "found again"),
        Err(OpenError::Io { cause, .. }) => panic!("memory is always readable: {cause}"),
        Err(_) => {}
    }
}

/// Builds a valid journal header for slots of `SLOT_BYTES`. Its opening number (the number of times that the file was
/// opened) is high, because recovery ignores frames whose opening number exceeds the header's.
fn header() -> Vec<u8> {
    let mut said = vec![0x83];
    for (name, number) in [("opening", 1_000_000_u64), ("slot_bytes", SLOT_BYTES), ("slots", 0)] {
        said.push(0xa0 | name.len() as u8);
        said.extend_from_slice(name.as_bytes());
        said.push(0xcf);
        said.extend_from_slice(&number.to_be_bytes());
    }
    let mut copy = b"twinmesh journal".to_vec();
    copy.extend_from_slice(&1_u32.to_be_bytes());
    copy.extend_from_slice(&crc32fast::hash(&said).to_be_bytes());
    copy.extend_from_slice(&(said.len() as u32).to_be_bytes());
    copy.extend_from_slice(&said);
    copy.resize(SLOTS_AT, 0);
    copy
}

/// Recovers a journal with a valid header and the input as its slots.
fn journal(bytes: &[u8]) {
    recover(&[&header()[..], bytes].concat());
}

/// Like `journal`, but fixes the frames' checksums, to reach the code that the checksums guard.
fn journal_summed(bytes: &[u8]) {
    let mut content = [&header()[..], bytes].concat();
    for at in (SLOTS_AT..content.len()).step_by(512) {
        sum(&mut content[at..]);
    }
    recover(&content);
}

/// Fixes the checksums of the frame at the start of the slice, if there is one. The layout is that of
/// `storage/storage/src/log/journal/frame.rs`.
fn sum(frame: &mut [u8]) {
    let number = |frame: &[u8], at: usize| u32::from_be_bytes(std::array::from_fn(|byte| frame[at + byte])) as usize;
    if frame.len() < 48 || !frame.starts_with(b"TMjf") {
        return;
    }
    let items = number(frame, 40);
    let body = number(frame, 44);
    let table = body.saturating_add(48);
    let end = items.saturating_mul(21).saturating_add(table);
    if end > frame.len() {
        return;
    }
    let mut at = 48_usize;
    for row in (table..end).step_by(21) {
        let next = at.saturating_add(number(frame, row + 13));
        if next > table {
            return;
        }
        let check = crc32fast::hash(&frame[at..next]);
        frame[row + 17..row + 21].copy_from_slice(&check.to_be_bytes());
        at = next;
    }
    let check = crc32fast::hash(&[&frame[8..48], &frame[table..end]].concat());
    frame[4..8].copy_from_slice(&check.to_be_bytes());
}

/// Recovers a journal that has no slots, using the two halves of the input as its two header copies: first unchanged,
/// then with valid checksums.
fn journal_header(bytes: &[u8]) {
    let (one, two) = bytes.split_at(bytes.len() / 2);
    let mut content = vec![0; SLOTS_AT];
    for (copy, said) in [(0, one), (COPY_BYTES, two)] {
        let length = said.len().min(COPY_BYTES);
        content[copy..copy + length].copy_from_slice(&said[..length]);
    }
    recover(&content);
    for copy in [0, COPY_BYTES] {
        let length = u32::from_be_bytes(std::array::from_fn(|byte| content[copy + 24 + byte])) as usize;
        let version = content[copy + 16..copy + 20].to_vec();
        let Some(said) = content[copy + 28..copy + COPY_BYTES].get(..length) else { continue };
        let check = crc32fast::hash(&[&version, said].concat());
        content[copy + 20..copy + 24].copy_from_slice(&check.to_be_bytes());
    }
    recover(&content);
}

/// Parses the input as the rows of a backup.
fn backup_rows(bytes: &[u8]) {
    if let Ok(rows) = read_rows(bytes.to_vec().into()) {
        assert!(rows.len() <= bytes.len() / 8, "each has a head and a key");
    }
}
