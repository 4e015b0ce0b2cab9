//! The redb storage backend that writes and verifies page checksums.

use std::io;
use std::path::Path;
use std::sync::Arc;

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

use crate::damage::{ChecksumMismatch, FirstChecksumMismatch, has_pages};
use crate::place::{
    GROUP_PAGES, HEADER_AT, HEADER_BYTES_MAX, HEADER_SUM_BYTES, HEADER_SUMMED_BYTES, PAGE_BYTES, group_of, inner_len,
    outer_len, page_at, pieces,
};
use crate::sums::ChecksumCache;

/// The magic bytes at the start of a checksummed file, so that it is not mistaken for a plain redb file.
const MAGIC: &[u8; 16] = b"redb+sums v1\r\n\x1a\n";

/// A redb storage backend that keeps a checksum for each page.
#[derive(Debug)]
pub struct ChecksummedFile {
    file: Box<dyn StorageBackend>,
    sums: ChecksumCache,
    damage: FirstChecksumMismatch,
}

impl ChecksummedFile {
    /// Wraps a file that is empty or was written with checksums. Any other file fails with an `InvalidData` error,
    /// which carries a [`ChecksumMismatch`] if the file has pages with valid checksums.
    pub fn new(file: Box<dyn StorageBackend>) -> io::Result<Self> {
        if file.len()? > 0 {
            let mut begin = [0; MAGIC.len()];
            file.read(0, &mut begin)?;
            if &begin != MAGIC {
                let foreign = || io::Error::new(io::ErrorKind::InvalidData, "no header of a checksummed file found");
                return Err(if has_pages(&*file)? { ChecksumMismatch::Beginning.into() } else { foreign() });
            }
        }
        Ok(Self { file, sums: ChecksumCache::default(), damage: FirstChecksumMismatch::default() })
    }

    /// Opens the file at `path`, for tools that read it directly. No node may have the file open.
    pub fn at(path: &Path) -> io::Result<Self> {
        let file = std::fs::OpenOptions::new().read(true).write(true).open(path)?;
        Self::new(Box::new(FileBackend::new(file)))
    }

    /// Returns the shared handle that holds the first checksum mismatch found.
    pub fn damage(&self) -> FirstChecksumMismatch {
        Arc::clone(&self.damage)
    }

    /// Records the mismatch if it is the first, and returns the first recorded mismatch as an error.
    fn damaged(&self, damage: impl FnOnce() -> ChecksumMismatch) -> io::Error {
        (*self.damage.get_or_init(damage)).into()
    }

    /// Reads and verifies redb's header, which is at the start of its first page.
    fn read_header(&self, out: &mut [u8]) -> io::Result<()> {
        let mut header = vec![0; HEADER_SUM_BYTES + out.len().max(HEADER_SUMMED_BYTES)];
        self.file.read(HEADER_AT, &mut header)?;
        let (sum, header) = header.split_at(HEADER_SUM_BYTES);
        if sum != header_sum(header) {
            return Err(self.damaged(|| ChecksumMismatch::Beginning));
        }
        out.copy_from_slice(&header[..out.len()]);
        Ok(())
    }

    /// Writes the header and its checksum in a single write, so that neither is persisted without the other.
    fn write_header(&self, header: &[u8]) -> io::Result<()> {
        Ok(self.file.write(HEADER_AT, &[&header_sum(header), header].concat())?)
    }

    /// Returns the number of the first page of a byte range, and how many pages the range covers. Fails if the range is
    /// not page-aligned, or starts at the header page.
    fn pages(offset: u64, bytes: usize) -> io::Result<(u64, u64)> {
        let bytes = bytes as u64;
        if offset == 0 || !offset.is_multiple_of(PAGE_BYTES) || !bytes.is_multiple_of(PAGE_BYTES) {
            return Err(unforeseen(offset, bytes));
        }
        Ok((offset / PAGE_BYTES, bytes / PAGE_BYTES))
    }
}

/// The error for an unaligned access. redb accesses only whole pages and the header at the start of the first page.
fn unforeseen(offset: u64, bytes: u64) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidInput,
        format!("internal error: unaligned file access of {bytes} bytes at offset {offset}"),
    )
}

fn is_header(offset: u64, bytes: usize) -> bool {
    offset == 0 && bytes <= HEADER_BYTES_MAX
}

fn header_sum(header: &[u8]) -> [u8; HEADER_SUM_BYTES] {
    crc32fast::hash(&header[..HEADER_SUMMED_BYTES]).to_le_bytes()
}

impl StorageBackend for ChecksummedFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.file.len().map(inner_len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if is_header(offset, out.len()) {
            return Ok(self.read_header(out)?);
        }
        let (first, count) = Self::pages(offset, out.len())?;
        let mut rest = out;
        for pages in pieces(first, count) {
            let (piece, behind) = rest.split_at_mut(((pages.end - pages.start) * PAGE_BYTES) as usize);
            rest = behind;
            self.file.read(page_at(pages.start), piece)?;
            let (group, at) = group_of(pages.start);
            let sums = self.sums.of(&*self.file, group)?;
            for (at, bytes) in (at..).zip(piece.as_chunks::<{ PAGE_BYTES as usize }>().0) {
                if crc32fast::hash(bytes) != sums.get(at) {
                    return Err(self.damaged(|| ChecksumMismatch::of(&*self.file, group, at, &sums)).into());
                }
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let is_new = self.file.len()? == 0;
        // Discard the cached checksums of truncated page groups, so that these checksums are not written past the end
        // of the file.
        self.sums.forget_from(len.saturating_sub(PAGE_BYTES).div_ceil(GROUP_PAGES * PAGE_BYTES));
        self.file.set_len(outer_len(len))?;
        if is_new && len > 0 { self.file.write(0, MAGIC) } else { Ok(()) }
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.sums.write(&*self.file)?;
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if is_header(offset, data.len()) && data.len() >= HEADER_SUMMED_BYTES {
            return Ok(self.write_header(data)?);
        }
        let (first, count) = Self::pages(offset, data.len())?;
        let mut rest = data;
        for pages in pieces(first, count) {
            let (piece, behind) = rest.split_at(((pages.end - pages.start) * PAGE_BYTES) as usize);
            rest = behind;
            self.file.write(page_at(pages.start), piece)?;
            let (group, at) = group_of(pages.start);
            let sums = self.sums.of(&*self.file, group)?;
            for (at, bytes) in (at..).zip(piece.as_chunks::<{ PAGE_BYTES as usize }>().0) {
                sums.set(at, crc32fast::hash(bytes));
            }
        }
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    twin_waiting_file::hand_on_locks!(self.file);
}
