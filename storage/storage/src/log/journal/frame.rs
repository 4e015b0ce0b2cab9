//! A journal frame, the unit of writing.
//!
//! ```text
//! head     magic (4) | checksum (4) | `JournalFrameHeader` (4 × 8) | item count (4) | body length (4)
//! body     the items' payloads, concatenated
//! table    for each item: kind (1) | group (4) | index (8) | payload length (4) | checksum (4)
//! padding  zeros, up to the next sector boundary
//! ```
//!
//! Sizes are in bytes. Numbers are big-endian, and checksums are CRC-32 (IEEE). The head's checksum covers the rest of
//! the head and the table. Each item's checksum covers its payload in the body.

use std::io;

use redb::StorageBackend;

use super::place::EntryLocation;
use crate::limits::{FRAME_ITEMS_MAX, LOG_NUMBER_MAX};

/// The unit that a disk writes atomically.
pub(super) const SECTOR_BYTES: u64 = 512;
const MAGIC: [u8; 4] = *b"TMjf";
const HEAD_BYTES: usize = 48;
const ITEM_BYTES: usize = 21;
/// Offset at which the checksummed part of the head begins.
const CHECKED_FROM: usize = 8;

/// The kind of an item in a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(in crate::log) enum JournalItemKind {
    /// The metadata of all groups. This item starts each slot, and is written again when a group is dropped.
    Begin = 0,
    /// A log entry. If its index is already in the log, it is a copy that was relocated from a slot that is to be
    /// reused.
    Entry = 1,
    /// A group's Raft vote.
    Vote = 2,
    /// A group's committed log id.
    Committed = 3,
    /// The log id up to which a group's log is purged.
    Purged = 4,
    /// A truncation: the log ends before this index.
    Truncated = 5,
}

impl JournalItemKind {
    fn of(byte: u8) -> Option<Self> {
        [Self::Begin, Self::Entry, Self::Vote, Self::Committed, Self::Purged, Self::Truncated]
            .into_iter()
            .find(|kind| *kind as u8 == byte)
    }
}

/// An item of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::log) struct JournalItem {
    pub(in crate::log) kind: JournalItemKind,
    pub(in crate::log) group: u32,
    pub(in crate::log) index: u64,
    /// Offset of the item's payload from the start of the frame.
    at: u32,
    bytes: u32,
    check: u32,
}

impl JournalItem {
    /// The file location of the item's payload, if its frame is at `frame_at`.
    pub(in crate::log) fn place(&self, frame_at: u64) -> EntryLocation {
        EntryLocation { at: frame_at + u64::from(self.at), bytes: self.bytes, check: self.check }
    }
}

/// The header fields that identify a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct JournalFrameHeader {
    /// The sequence number of the frame's slot.
    pub(super) sequence: u64,
    /// The frame's number: the previous frame's number plus one.
    pub(super) number: u64,
    /// Number of the last frame that was durable when this frame was written.
    pub(super) durable: u64,
    /// The file's opening number (`JournalHeader::opening`) when the frame was written.
    pub(super) opening: u64,
}

/// Builds frames, and reuses its buffers from one to the next.
#[derive(Debug)]
pub(in crate::log) struct JournalFrameBuilder {
    bytes: Vec<u8>,
    items: Vec<JournalItem>,
}

impl JournalFrameBuilder {
    /// Creates an empty frame.
    pub(in crate::log) fn new() -> Self {
        Self { bytes: vec![0; HEAD_BYTES], items: Vec::new() }
    }

    pub(in crate::log) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(in crate::log) fn items(&self) -> &[JournalItem] {
        &self.items
    }

    /// The item's payload.
    pub(in crate::log) fn payload(&self, item: &JournalItem) -> &[u8] {
        &self.bytes[item.at as usize..(item.at + item.bytes) as usize]
    }

    /// Whether the frame has reached its size or item limit.
    pub(in crate::log) fn is_full(&self, bytes_max: usize) -> bool {
        self.bytes.len() >= bytes_max || self.items.len() >= FRAME_ITEMS_MAX
    }

    pub(in crate::log) fn push(&mut self, kind: JournalItemKind, group: u32, index: u64, payload: &[u8]) {
        let at = self.bytes.len() as u32;
        let bytes = payload.len() as u32;
        self.bytes.extend_from_slice(payload);
        self.items.push(JournalItem { kind, group, index, at, bytes, check: crc32fast::hash(payload) });
    }

    /// Bytes that the frame takes in the file, in whole sectors.
    pub(super) fn file_bytes(&self) -> u64 {
        ((self.bytes.len() + self.items.len() * ITEM_BYTES) as u64).next_multiple_of(SECTOR_BYTES)
    }

    /// Completes the frame and returns the bytes to write.
    pub(super) fn finish(&mut self, head: JournalFrameHeader) -> &[u8] {
        let file_bytes = self.file_bytes() as usize;
        let body_bytes = (self.bytes.len() - HEAD_BYTES) as u32;
        let table_at = self.bytes.len();

        for item in &self.items {
            self.bytes.push(item.kind as u8);
            self.bytes.extend_from_slice(&item.group.to_be_bytes());
            self.bytes.extend_from_slice(&item.index.to_be_bytes());
            self.bytes.extend_from_slice(&item.bytes.to_be_bytes());
            self.bytes.extend_from_slice(&item.check.to_be_bytes());
        }

        let mut at = CHECKED_FROM;
        let mut put = |number: &[u8]| {
            self.bytes[at..at + number.len()].copy_from_slice(number);
            at += number.len();
        };
        for number in [head.sequence, head.number, head.durable, head.opening] {
            put(&number.to_be_bytes());
        }
        put(&(self.items.len() as u32).to_be_bytes());
        put(&body_bytes.to_be_bytes());

        let check = check(&self.bytes[CHECKED_FROM..HEAD_BYTES], &self.bytes[table_at..]);
        self.bytes[..4].copy_from_slice(&MAGIC);
        self.bytes[4..CHECKED_FROM].copy_from_slice(&check.to_be_bytes());

        self.bytes.resize(file_bytes, 0);
        &self.bytes
    }

    /// Empties the frame.
    pub(in crate::log) fn clear(&mut self) {
        self.bytes.truncate(HEAD_BYTES);
        self.items.clear();
    }
}

fn check(head: &[u8], table: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(head);
    hasher.update(table);
    hasher.finalize()
}

/// A frame's header and item table, as read from the file.
#[derive(Debug)]
pub(super) struct ParsedJournalFrame {
    pub(super) head: JournalFrameHeader,
    pub(super) items: Vec<JournalItem>,
    /// Bytes that the frame takes in the file.
    pub(super) file_bytes: u64,
}

impl ParsedJournalFrame {
    /// Whether the payloads of all items match their checksums.
    pub(super) fn is_intact(&self, file: &dyn StorageBackend, at: u64) -> io::Result<bool> {
        for item in &self.items {
            match item.place(at).read(file) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}

/// Returns true if `bytes` starts with a frame's magic number.
pub(super) fn has_magic(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// Reads the frame at offset `at`, if a valid one starts there and ends by `end`. Does not verify the items' payloads.
pub(super) fn read(file: &dyn StorageBackend, at: u64, end: u64) -> io::Result<Option<ParsedJournalFrame>> {
    let room = end.saturating_sub(at);
    if room < HEAD_BYTES as u64 {
        return Ok(None);
    }

    let mut bytes = [0; HEAD_BYTES];
    file.read(at, &mut bytes)?;
    let number = |at: usize| u64::from_be_bytes(std::array::from_fn(|byte| bytes[at + byte]));
    let small = |at: usize| u32::from_be_bytes(std::array::from_fn(|byte| bytes[at + byte]));
    let count = small(40) as usize;
    let body_bytes = u64::from(small(44));
    // Check the item count before allocating memory for the table.
    if !has_magic(&bytes) || count > FRAME_ITEMS_MAX {
        return Ok(None);
    }

    let file_bytes = (HEAD_BYTES as u64 + body_bytes + (count * ITEM_BYTES) as u64).next_multiple_of(SECTOR_BYTES);
    if file_bytes > room {
        return Ok(None);
    }

    let mut table = vec![0; count * ITEM_BYTES];
    file.read(at + HEAD_BYTES as u64 + body_bytes, &mut table)?;
    if check(&bytes[CHECKED_FROM..], &table) != small(4) {
        return Ok(None);
    }

    let mut items = Vec::with_capacity(count);
    let mut item_at = HEAD_BYTES as u64;
    for row in table.as_chunks::<ITEM_BYTES>().0 {
        let small = |at: usize| u32::from_be_bytes(std::array::from_fn(|byte| row[at + byte]));
        let Some(kind) = JournalItemKind::of(row[0]) else { return Ok(None) };
        let index = u64::from_be_bytes(std::array::from_fn(|byte| row[5 + byte]));
        let bytes = small(13);
        items.push(JournalItem { kind, group: small(1), index, at: item_at as u32, bytes, check: small(17) });
        item_at += u64::from(bytes);
    }
    if item_at != HEAD_BYTES as u64 + body_bytes {
        return Ok(None);
    }

    let head = JournalFrameHeader { sequence: number(8), number: number(16), durable: number(24), opening: number(32) };
    let indexes = items.iter().map(|item| item.index);
    if [head.sequence, head.number, head.opening].into_iter().chain(indexes).any(|number| number > LOG_NUMBER_MAX) {
        return Ok(None);
    }

    Ok(Some(ParsedJournalFrame { head, items, file_bytes }))
}

/// Returns the frame size that the header at `at` declares, capped so that the frame ends by `end`. Returns 0 unless
/// the header has this slot sequence and frame number. Verifies no checksum, so it also measures a torn frame.
pub(super) fn claimed_bytes(
    file: &dyn StorageBackend,
    at: u64,
    end: u64,
    sequence: u64,
    number: u64,
) -> io::Result<u64> {
    let room = end.saturating_sub(at);
    if room < HEAD_BYTES as u64 {
        return Ok(0);
    }
    let mut bytes = [0; HEAD_BYTES];
    file.read(at, &mut bytes)?;
    let long = |at: usize| u64::from_be_bytes(std::array::from_fn(|byte| bytes[at + byte]));
    let small = |at: usize| u64::from(u32::from_be_bytes(std::array::from_fn(|byte| bytes[at + byte])));
    if !has_magic(&bytes) || (long(8), long(16)) != (sequence, number) {
        return Ok(0);
    }
    let file_bytes = HEAD_BYTES as u64 + small(44) + small(40) * ITEM_BYTES as u64;
    Ok(file_bytes.next_multiple_of(SECTOR_BYTES).min(room))
}

#[cfg(test)]
mod tests {
    use redb::backends::InMemoryBackend;

    use super::*;

    const HEAD: JournalFrameHeader = JournalFrameHeader { sequence: 7, number: 8, durable: 6, opening: 2 };

    fn written(at: u64) -> (InMemoryBackend, JournalFrameBuilder, u64) {
        let mut frame = JournalFrameBuilder::new();
        frame.push(JournalItemKind::Entry, 1, 5, b"an entry");
        frame.push(JournalItemKind::Truncated, 2, 9, b"");
        frame.push(JournalItemKind::Entry, 1, 6, &[3; 700]);
        let file = InMemoryBackend::new();
        let bytes = frame.finish(HEAD).to_vec();
        file.set_len(at + bytes.len() as u64).expect("memory");
        file.write(at, &bytes).expect("memory");
        (file, frame, at + bytes.len() as u64)
    }

    #[test]
    fn frame_round_trips() {
        let (file, frame, end) = written(1024);
        let found = read(&file, 1024, end).expect("readable").expect("there");
        assert_eq!((found.head, &*found.items, found.file_bytes), (HEAD, frame.items(), end - 1024));
        assert!(found.is_intact(&file, 1024).expect("readable"));
        assert_eq!(found.items[0].place(1024).read(&file).expect("whole"), b"an entry");
        assert!(end.is_multiple_of(SECTOR_BYTES));
        assert!(read(&file, 512, end).expect("readable").is_none());
        assert!(read(&file, 1024, end - 1).expect("readable").is_none(), "it does not fit");
    }

    #[test]
    fn flipped_bit_in_a_frame_is_detected() {
        let (file, _, end) = written(0);
        for at in 0..end - 300 {
            let mut byte = [0];
            file.read(at, &mut byte).expect("memory");
            file.write(at, &[byte[0] ^ 0x10]).expect("memory");
            let whole = match read(&file, 0, end).expect("readable") {
                Some(found) => found.is_intact(&file, 0).expect("readable"),
                None => false,
            };
            // No checksum covers the padding after the table.
            let says_something = at < HEAD_BYTES as u64 + 708 + 3 * ITEM_BYTES as u64;
            assert_eq!(whole, !says_something, "byte {at}");
            file.write(at, &byte).expect("memory");
        }
    }
}
