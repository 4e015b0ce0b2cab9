//! Fuzzes the file with page checksums, laid out as in `storage/summed-file/src/place.rs`.

use std::io;
use std::ops::Range;

use twin_storage::redb::StorageBackend as _;
use twin_summed_file::{ChecksumMismatch, ChecksummedFile};

use super::MemoryFile;

const PAGE_BYTES: usize = 4096;
/// Offset of the header's checksum, which precedes the header.
const HEADER_AT: usize = 512;
/// The bytes that the header's checksum covers.
const HEADER: Range<usize> = HEADER_AT + 4..HEADER_AT + 64;
/// Bytes of input per part of the file (magic, header or page). The rest of a page is zero.
const PART_BYTES: usize = 64;
/// Maximum number of parts taken from one input. Far below the number of pages that one checksum block covers.
const PAGES_MAX: usize = 100;
const MAGIC: &[u8; 16] = b"redb+sums v1\r\n\x1a\n";

/// Builds a file from the input: magic, header, a block of checksums, and pages. Data with a valid checksum must be
/// read back unchanged, and all other data must be refused. Then fixes all checksums, and checks that pages can be read
/// and written, and that a flipped bit is detected.
pub(super) fn summed_file(bytes: &[u8]) {
    let mut content = laid(bytes);
    if let Ok(file) = ChecksummedFile::new(Box::new(MemoryFile::of(&content))) {
        for page in 0..content.len() / PAGE_BYTES {
            let _any = is_read(&file, &content, page);
        }
    }

    content[..MAGIC.len()].copy_from_slice(MAGIC);
    sum(&mut content, HEADER_AT, HEADER);
    let pages = 2..content.len() / PAGE_BYTES;
    pages.clone().for_each(|page| sum_page(&mut content, page));
    let memory = MemoryFile::of(&content);
    let open = || ChecksummedFile::new(Box::new(memory.clone())).expect("it begins as one");
    let file = open();
    assert!(is_read(&file, &content, 0) && pages.clone().all(|page| is_read(&file, &content, page)));

    let Some(changed) = pages.clone().nth(bytes.len() % pages.len().max(1)) else { return };
    content[changed * PAGE_BYTES..][..PAGE_BYTES].fill(bytes.len() as u8);
    sum_page(&mut content, changed);
    file.write(seen_at(changed), &content[changed * PAGE_BYTES..][..PAGE_BYTES]).expect("memory");
    file.sync_data().expect("memory");
    let mut found = vec![0; content.len()];
    memory.read(0, &mut found).expect("memory");
    assert!(found == content, "page {changed} and its sum were written, and nothing else");

    content[changed * PAGE_BYTES + bytes.len() % PAGE_BYTES] ^= 1 << (bytes.len() % 8);
    memory.write(0, &content).expect("memory");
    assert!(!is_read(&open(), &content, changed), "a bit of page {changed} flipped");
}

/// Builds the file's content by placing each `PART_BYTES` of input as the magic, the header or the start of a page.
fn laid(bytes: &[u8]) -> Vec<u8> {
    let mut parts = bytes.chunks(PART_BYTES).take(PAGES_MAX);
    let mut content = vec![0; PAGE_BYTES];
    for at in [0, HEADER_AT] {
        let part = parts.next().unwrap_or_default();
        content[at..at + part.len()].copy_from_slice(part);
    }
    for part in parts {
        content.extend_from_slice(part);
        content.resize(content.len().next_multiple_of(PAGE_BYTES), 0);
    }
    content
}

/// Converts a physical page number to the logical offset at which redb reads that page.
fn seen_at(page: usize) -> u64 {
    ((page - 1) * PAGE_BYTES) as u64
}

fn sum(content: &mut [u8], at: usize, summed: Range<usize>) {
    let sum = crc32fast::hash(&content[summed]);
    content[at..at + 4].copy_from_slice(&sum.to_le_bytes());
}

fn sum_page(content: &mut [u8], page: usize) {
    sum(content, PAGE_BYTES + (page - 2) * 4, page * PAGE_BYTES..(page + 1) * PAGE_BYTES);
}

/// Reads a page (for page 0, the header), and returns whether it passed its checksum.
fn is_read(file: &ChecksummedFile, content: &[u8], page: usize) -> bool {
    let (at, lies) = match page {
        0 => (0, HEADER),
        // Page 1 holds the checksums, and is invisible to redb.
        1 => return false,
        _ => (seen_at(page), page * PAGE_BYTES..(page + 1) * PAGE_BYTES),
    };
    let mut found = vec![0; lies.len()];
    match file.read(at, &mut found).map_err(io::Error::from) {
        Ok(()) => assert!(found == content[lies], "page {page} is another"),
        Err(error) => {
            assert!(ChecksumMismatch::is_in(&error), "memory is always readable: {error}");
            return false;
        }
    }
    true
}
