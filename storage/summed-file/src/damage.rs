//! Describes corruption in a file, and locates the corrupt page as precisely as possible.
//!
//! A checksum block has no checksum of its own. When a page does not match its checksum, the other pages that the block
//! covers decide whether the page or the block is corrupt: if most of them mismatch too, the block is blamed. Pages
//! with valid checksums also distinguish a file with a corrupt header from a file of another format.

use std::io;
use std::sync::{Arc, OnceLock};

use redb::StorageBackend;

use crate::place::{GROUP_PAGES, PAGE_BYTES, page_within, sums_at};
use crate::sums::ChecksumBlock;

/// Number of page groups (64 MiB in total) that are scanned for pages with a valid checksum when a file lacks the magic
/// bytes.
const GROUPS_SCANNED: u64 = 16;

/// The data read differs from the data written. Carried in an [`io::Error`] of the kind `InvalidData`. Pages are
/// numbered by their position in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChecksumMismatch {
    /// The file header, which identifies the file's format, is corrupt.
    #[error("file header is corrupt")]
    Beginning,
    /// A page does not match its checksum. The page is probably corrupt; a corrupt checksum is a thousand times less
    /// likely, but cannot be ruled out.
    #[error(
        "checksum mismatch in page {page} (of {PAGE_BYTES} bytes): either the page or its checksum in page {sums} is corrupt"
    )]
    Page {
        /// The page that failed verification.
        page: u64,
        /// The page that holds this page's checksum.
        sums: u64,
    },
    /// A checksum block is probably corrupt, since most of its pages fail verification.
    #[error(
        "checksum mismatch in page {page} (of {PAGE_BYTES} bytes) and in most other pages whose checksums are in page \
         {sums}: either that checksum page or all of those pages are corrupt"
    )]
    Sums {
        /// The page that was read.
        page: u64,
        /// The page that holds the checksum block.
        sums: u64,
    },
}

/// The first checksum mismatch found. Stored because redb reports the cause only once, and gives later callers a
/// generic error.
pub type FirstChecksumMismatch = Arc<OnceLock<ChecksumMismatch>>;

impl ChecksumMismatch {
    /// Returns whether `error` was caused by a checksum mismatch.
    pub fn is_in(error: &io::Error) -> bool {
        error.get_ref().and_then(|inner| inner.downcast_ref::<Self>()).is_some()
    }

    /// Classifies a checksum mismatch of the page at index `at` in `group`: either the page or the checksum block is
    /// corrupt.
    pub(crate) fn of(file: &dyn StorageBackend, group: u64, at: usize, sums: &ChecksumBlock) -> Self {
        let page = page_within(group, at) / PAGE_BYTES;
        let block = sums_at(group) / PAGE_BYTES;
        // If the other pages cannot be read, there is no evidence against the checksum block.
        let mut others = compare(file, group, sums).unwrap_or_default();
        others.retain(|(other, _)| *other != at);
        let wrong = others.iter().filter(|(_, is_right)| !is_right).count();
        if 2 * wrong > others.len() { Self::Sums { page, sums: block } } else { Self::Page { page, sums: block } }
    }
}

impl From<ChecksumMismatch> for io::Error {
    fn from(damage: ChecksumMismatch) -> Self {
        Self::new(io::ErrorKind::InvalidData, damage)
    }
}

/// Returns whether any page in the first `GROUPS_SCANNED` groups matches its checksum. In a file of another format, no
/// page matches.
pub(crate) fn has_pages(file: &dyn StorageBackend) -> io::Result<bool> {
    let len = file.len()?;
    for group in (0..GROUPS_SCANNED).take_while(|group| page_within(*group, 0) < len) {
        if compare(file, group, &ChecksumBlock::read(file, group)?)?.iter().any(|(_, is_right)| *is_right) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Checks the pages of a group against their checksums, and returns each page's index and whether it matches. Skips
/// pages that consist of one repeated byte: they were never written, or the disk lost them.
fn compare(file: &dyn StorageBackend, group: u64, sums: &ChecksumBlock) -> io::Result<Vec<(usize, bool)>> {
    let len = file.len()?;
    let mut compared = Vec::new();
    let mut page = [0; PAGE_BYTES as usize];
    for at in (0..GROUP_PAGES as usize).take_while(|at| page_within(group, *at) + PAGE_BYTES <= len) {
        file.read(page_within(group, at), &mut page)?;
        if page.iter().any(|byte| *byte != page[0]) {
            compared.push((at, crc32fast::hash(&page) == sums.get(at)));
        }
    }
    Ok(compared)
}
