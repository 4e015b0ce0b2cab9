//! Detects and converts plain redb files, which have no page checksums.

use std::io;

use redb::StorageBackend;

use crate::file::ChecksummedFile;
use crate::place::PAGE_BYTES;

/// The magic bytes at the start of a plain redb file.
const MAGIC: &[u8; 9] = b"redb\x1a\x0a\xa9\x0d\x0a";
/// Number of bytes that redb uses at the start of its first page.
const HEADER_BYTES: usize = 320;
/// Size in bytes of the copy buffer.
const COPIED_BYTES: u64 = 256 * PAGE_BYTES;

/// Returns true if the file is a plain redb file, without page checksums.
pub fn is_plain(file: &dyn StorageBackend) -> io::Result<bool> {
    let mut begin = [0; MAGIC.len()];
    if file.len()? < begin.len() as u64 {
        return Ok(false);
    }
    file.read(0, &mut begin)?;
    Ok(&begin == MAGIC)
}

/// Copies a plain redb file into an empty file, adding checksums, and syncs the copy. Neither file may be open
/// elsewhere.
pub fn copy_plain(plain: &dyn StorageBackend, empty: Box<dyn StorageBackend>) -> io::Result<()> {
    let summed = ChecksummedFile::new(empty)?;
    let len = plain.len()?;
    summed.set_len(len)?;
    let mut header = [0; HEADER_BYTES];
    plain.read(0, &mut header)?;
    summed.write(0, &header)?;
    let mut bytes = vec![0; COPIED_BYTES as usize];
    let mut at = PAGE_BYTES;
    while at < len {
        let piece = &mut bytes[..COPIED_BYTES.min(len - at) as usize];
        plain.read(at, piece)?;
        // Skip all-zero chunks: they were never written and are never read, so they need no disk space.
        if piece.iter().any(|byte| *byte != 0) {
            summed.write(at, piece)?;
        }
        at += piece.len() as u64;
    }
    summed.sync_data()?;
    Ok(summed.close()?)
}
