//! The in-memory index of the file's message rows. Messages that are appended together share a row, called a chunk,
//! which is deleted once all of them are settled.
//!
//! A chunk's *note* is a separate row that records which of the chunk's messages are settled. Notes are written lazily:
//! losing a note in a crash is harmless, because the node detects the resent messages by their sequence numbers, and
//! most chunks are deleted whole within milliseconds. A note is written immediately if it records a dead letter, since
//! resending that message could have an effect. The note of a long-lived chunk, which still holds a pending message, is
//! written with the next commit.
//!
//! Rows are cached in memory and evicted oldest first, so that sending rarely reads the disk. When settled messages
//! take up too much of the file, rows that consist mostly of settled messages are rewritten without them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::limits::{CHUNK_BYTES_MAX, CHUNK_MESSAGES_MAX, LINGER_CHUNKS, WINDOW_BYTES_MAX};
use crate::outbox::format::{MessageOutcomesRow, encode_record};
use crate::outbox::queue::{DurabilityPromise, OutboxWrite, WriteQueue};
use crate::outbox::row;

/// A chunk's index in the slab.
pub(crate) type ChunkIndex = u32;

/// A row of the outbox file, holding messages that were appended together.
#[derive(Debug)]
pub(crate) struct OutboxChunk {
    /// The row's key, which is that of its first message.
    key: u64,
    count: u32,
    live: u32,
    row_bytes: u32,
    live_bytes: u32,
    /// The row, if it is in memory.
    bytes: Option<Bytes>,
    /// The number of the write that makes the row durable. The bytes may be evicted from memory only after that write.
    write: u64,
    /// The number of the write that first stores the row, which a rewrite leaves unchanged; 0 if the row was loaded
    /// from the file.
    first_write: u64,
    /// The promise that the row becomes durable.
    promise: Arc<DurabilityPromise>,
    /// Whether a message of the chunk was merged, became a dead letter, or was acked before its device's attachment was
    /// durable. If so, acks cannot fulfil the promise; only the chunk's commit can, because that message's outcome is
    /// written in that commit or before it.
    unsettled: bool,
    /// The chunk's position in creation order. Used to measure its age as the number of newer chunks.
    born: u64,
    outcomes: Option<Box<MessageOutcomes>>,
}

/// The outcomes of individual messages of a chunk.
#[derive(Debug, Default)]
struct MessageOutcomes {
    note: MessageOutcomesRow,
    /// Whether the note on disk is out of date.
    stale: bool,
    /// Whether the note must be written with the next commit.
    due: bool,
    on_disk: bool,
}

/// The chunk that new messages go into.
#[derive(Debug)]
struct OpenChunk {
    index: ChunkIndex,
    row: Vec<u8>,
}

/// Why a message left the outbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RemovalReason {
    /// The node has committed the message, and the device's row, which recovery needs, is durable.
    Acked,
    /// The node has committed the message, but the device's row that records the attachment is not durable yet.
    AckedUnknown,
    /// The message was merged into a later one.
    Merged,
    /// The message became a dead letter, which must survive a crash.
    DeadLettered,
}

/// The location of a message in its chunk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageLocation {
    pub(crate) chunk: ChunkIndex,
    /// Offset of the message's body in the row.
    pub(crate) at: u32,
    /// Bytes that the message occupies in the row.
    pub(crate) row_bytes: u32,
    /// The number of the write that makes the message durable.
    pub(crate) write: u64,
}

/// The index of all chunks of the outbox.
#[derive(Debug, Default)]
pub(crate) struct OutboxChunks {
    slab: Vec<Option<OutboxChunk>>,
    free: Vec<ChunkIndex>,
    count: usize,
    born: u64,
    open: Option<OpenChunk>,
    /// The chunks cached in memory, oldest first. May contain entries of chunks that have since been removed.
    memory: VecDeque<(ChunkIndex, u64)>,
    memory_bytes: u64,
    /// All chunks, oldest first. May contain entries of chunks that have since been removed.
    order: VecDeque<(ChunkIndex, u64)>,
    /// The chunks in the file whose note is out of date.
    stale: Vec<(ChunkIndex, u64)>,
    /// The unwritten chunks whose note is out of date. Most are never written, and then need no note.
    unwritten_stale: Vec<(ChunkIndex, u64)>,
    garbage_bytes: u64,
    /// The initial capacity of the next open chunk, in bytes.
    expected_bytes: usize,
    /// The write deadline for the next chunk that is opened.
    due: Duration,
    /// Bytes of all rows.
    file_bytes: u64,
    /// Fulfilled promises whose waiters have not been notified yet.
    kept: Vec<Arc<DurabilityPromise>>,
}

impl OutboxChunks {
    /// Bytes that settled messages occupy in rows.
    pub(crate) fn garbage_bytes(&self) -> u64 {
        self.garbage_bytes
    }

    /// Returns whether any chunk in the file has an outdated note.
    pub(crate) fn is_stale(&self) -> bool {
        !self.stale.is_empty()
    }

    /// Approximate bytes that all rows occupy in the file.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Returns the promise that the chunk's content becomes durable.
    pub(crate) fn promise(&self, index: ChunkIndex) -> Option<Arc<DurabilityPromise>> {
        self.get(index).map(|chunk| Arc::clone(&chunk.promise))
    }

    /// Takes the promises fulfilled since the last call. The caller must call `finish` on each.
    pub(crate) fn take_fulfilled(&mut self) -> Vec<Arc<DurabilityPromise>> {
        std::mem::take(&mut self.kept)
    }

    fn get(&self, index: ChunkIndex) -> Option<&OutboxChunk> {
        self.slab.get(index as usize)?.as_ref()
    }

    fn get_mut(&mut self, index: ChunkIndex) -> Option<&mut OutboxChunk> {
        self.slab.get_mut(index as usize)?.as_mut()
    }

    /// Returns the chunk at `index` if it still has this key. Indices are reused, but keys are not.
    fn same(&mut self, index: ChunkIndex, key: u64) -> Option<&mut OutboxChunk> {
        self.get_mut(index).filter(|chunk| chunk.key == key)
    }

    /// Key of a chunk's row.
    pub(crate) fn key(&self, index: ChunkIndex) -> Option<u64> {
        self.get(index).map(|chunk| chunk.key)
    }

    fn insert(&mut self, chunk: OutboxChunk) -> ChunkIndex {
        let key = chunk.key;
        let index = if let Some(index) = self.free.pop() {
            self.slab[index as usize] = Some(chunk);
            index
        } else {
            self.slab.push(Some(chunk));
            (self.slab.len() - 1) as ChunkIndex
        };
        self.count += 1;
        self.order.push_back((index, key));
        if self.order.len() > 2 * self.count + 64 {
            let slab = &self.slab;
            self.order.retain(|(index, key)| slab[*index as usize].as_ref().is_some_and(|chunk| chunk.key == *key));
        }
        index
    }

    /// Adds a row found in the file. Call [`OutboxChunks::load_message`] for its messages next.
    pub(crate) fn load(&mut self, key: u64, row_bytes: usize, note: Option<MessageOutcomesRow>) -> ChunkIndex {
        let outcomes = note.map(|note| Box::new(MessageOutcomes { note, on_disk: true, ..MessageOutcomes::default() }));
        self.garbage_bytes += row_bytes as u64;
        self.file_bytes += row_bytes as u64;
        self.born += 1;
        let chunk = OutboxChunk {
            key,
            count: 0,
            live: 0,
            row_bytes: row_bytes as u32,
            live_bytes: 0,
            bytes: None,
            write: 0,
            first_write: 0,
            promise: Arc::default(),
            unsettled: false,
            born: self.born,
            outcomes,
        };
        self.insert(chunk)
    }

    /// Counts a pending message of a loaded chunk.
    pub(crate) fn load_message(&mut self, index: ChunkIndex, place: u32, row_bytes: u32) {
        if let Some(chunk) = self.get_mut(index) {
            chunk.count = chunk.count.max(place + 1);
            chunk.live += 1;
            chunk.live_bytes += row_bytes;
            self.garbage_bytes -= u64::from(row_bytes);
        }
    }

    /// Finishes loading a chunk, and removes the chunk if it has no pending messages.
    pub(crate) fn loaded(&mut self, index: ChunkIndex, writes: &mut WriteQueue) {
        if self.get(index).is_some_and(|chunk| chunk.live == 0) {
            self.remove(index, writes);
        }
    }

    /// Appends a message to the open chunk.
    pub(crate) fn push(
        &mut self,
        key: u64,
        stamp: &row::StoredStamp<'_>,
        body: &[u8],
        writes: &mut WriteQueue,
    ) -> MessageLocation {
        let full = self.open.as_ref().is_some_and(|open| {
            let count = self.get(open.index).map_or(0, |chunk| chunk.count);
            count as usize >= CHUNK_MESSAGES_MAX || open.row.len() + body.len() > CHUNK_BYTES_MAX
        });
        if full {
            self.seal(writes);
        }

        let mut open = match self.open.take() {
            Some(open) => open,
            None => self.begin(key, writes),
        };

        let place = self.get(open.index).map_or(0, |chunk| chunk.count);
        let (at, row_bytes) = row::push(&mut open.row, place as u16, stamp, body);
        writes.grows(u64::from(row_bytes));
        self.file_bytes += u64::from(row_bytes);

        let mut write = 0;
        let index = open.index;
        if let Some(chunk) = self.get_mut(index) {
            chunk.count += 1;
            chunk.live += 1;
            chunk.live_bytes += row_bytes;
            chunk.row_bytes += row_bytes;
            write = chunk.write;
        }

        self.open = Some(open);
        MessageLocation { chunk: index, at, row_bytes, write }
    }

    fn begin(&mut self, key: u64, writes: &mut WriteQueue) -> OpenChunk {
        let promise = Arc::<DurabilityPromise>::default();
        let write = writes.reserve(key, Arc::clone(&promise), self.due);
        self.born += 1;
        let chunk = OutboxChunk {
            key,
            count: 0,
            live: 0,
            row_bytes: 0,
            live_bytes: 0,
            bytes: None,
            write,
            first_write: write,
            promise,
            unsettled: false,
            born: self.born,
            outcomes: None,
        };
        OpenChunk { index: self.insert(chunk), row: Vec::with_capacity(self.expected_bytes) }
    }

    /// Reserves capacity for `bytes` about to be appended, so that the row need not grow by doubling. `due` is the
    /// write deadline if a new row is started.
    pub(crate) fn expect(&mut self, bytes: usize, due: Duration) {
        self.due = due;
        self.expected_bytes = bytes.min(CHUNK_BYTES_MAX);
        if let Some(open) = &mut self.open {
            open.row.reserve(bytes.min(CHUNK_BYTES_MAX.saturating_sub(open.row.len())));
        }
    }

    /// Closes the open chunk, which makes its row final. Later messages go into a new chunk.
    pub(crate) fn seal(&mut self, writes: &mut WriteQueue) {
        let Some(OpenChunk { index, mut row }) = self.open.take() else { return };
        // Spare capacity would stay allocated for as long as the row is cached.
        if row.capacity() > row.len() + row.len() / 4 {
            row.shrink_to_fit();
        }
        let row = Bytes::from(row);
        let write = self.get(index).map_or(0, |chunk| chunk.first_write);
        writes.fill(write, row.clone());
        if self.get(index).is_some_and(|chunk| chunk.live == 0) {
            self.remove(index, writes);
            return;
        }
        self.keep(index, row);
    }

    /// Caches a row in memory. `evict` enforces the limit.
    fn keep(&mut self, index: ChunkIndex, row: Bytes) {
        let Some(chunk) = self.get_mut(index) else { return };
        let key = chunk.key;
        let length = row.len() as u64;
        if chunk.bytes.replace(row).is_some() {
            return;
        }
        self.memory_bytes += length;
        self.memory.push_back((index, key));
    }

    /// Evicts the oldest durable rows until the cache is within its limit.
    pub(crate) fn evict(&mut self, durable: u64) {
        while self.memory_bytes > WINDOW_BYTES_MAX
            && let Some((index, key)) = self.memory.front().copied()
        {
            if let Some(chunk) = self.same(index, key) {
                if chunk.write > durable {
                    return;
                }
                let gone = chunk.bytes.take().map_or(0, |bytes| bytes.len() as u64);
                self.memory_bytes -= gone;
            }
            self.memory.pop_front();
        }
        if self.memory.len() > 2 * self.count + 64 {
            let slab = &self.slab;
            self.memory.retain(|(index, key)| {
                slab[*index as usize].as_ref().is_some_and(|chunk| chunk.key == *key && chunk.bytes.is_some())
            });
        }
    }

    /// Returns whether this is the open chunk, to which new messages are appended.
    pub(crate) fn is_open(&self, index: ChunkIndex) -> bool {
        self.open.as_ref().is_some_and(|open| open.index == index)
    }

    /// Returns `bytes` bytes of the chunk's row from offset `at`, or `None` if the row is not in memory.
    pub(crate) fn slice(&self, index: ChunkIndex, at: u32, bytes: u32) -> Option<Bytes> {
        let row = self.get(index)?.bytes.as_ref()?;
        Some(row.slice(at as usize..(at + bytes) as usize))
    }

    /// Marks a message as settled. Removes the chunk if it is sealed and has no pending messages left.
    pub(crate) fn done(
        &mut self,
        index: ChunkIndex,
        message: u64,
        row_bytes: u32,
        left: RemovalReason,
        writes: &mut WriteQueue,
    ) {
        let open = self.is_open(index);
        let Some(chunk) = self.get_mut(index) else { return };

        chunk.unsettled |= left != RemovalReason::Acked;
        chunk.live -= 1;
        chunk.live_bytes -= row_bytes;
        let key = chunk.key;
        let live = chunk.live;
        self.garbage_bytes += u64::from(row_bytes);

        if live > 0 || open {
            let durable = writes.durable();
            self.update_note(index, left == RemovalReason::DeadLettered, durable, |note| {
                note.gone.push((message - key) as u32);
            });
        } else {
            self.remove(index, writes);
        }
    }

    /// Records that a message's content became a dead letter, and that its sequence numbers are declared lost.
    pub(crate) fn lost(&mut self, index: ChunkIndex, message: u64, code: &str, writes: &WriteQueue) {
        if let Some(chunk) = self.get_mut(index) {
            chunk.unsettled = true;
            let key = chunk.key;
            let lost = ((message - key) as u32, code.to_owned());
            self.update_note(index, true, writes.durable(), |note| note.lost.push(lost));
        }
    }

    fn update_note(
        &mut self,
        index: ChunkIndex,
        due: bool,
        durable: u64,
        change: impl FnOnce(&mut MessageOutcomesRow),
    ) {
        let count = self.count;
        let Some(chunk) = self.slab.get_mut(index as usize).and_then(Option::as_mut) else { return };
        let outcomes = chunk.outcomes.get_or_insert_default();
        change(&mut outcomes.note);
        outcomes.due |= due;

        if std::mem::replace(&mut outcomes.stale, true) {
            return;
        }
        if chunk.first_write <= durable {
            self.stale.push((index, chunk.key));
            return;
        }

        self.unwritten_stale.push((index, chunk.key));
        if self.unwritten_stale.len() > 2 * count + 64 {
            let slab = &self.slab;
            let is_there = |(index, key): &(ChunkIndex, u64)| {
                slab.get(*index as usize).and_then(Option::as_ref).is_some_and(|chunk| chunk.key == *key)
            };
            self.unwritten_stale.retain(is_there);
        }
    }

    fn remove(&mut self, index: ChunkIndex, writes: &mut WriteQueue) {
        let Some(chunk) = self.slab.get_mut(index as usize).and_then(Option::take) else { return };
        self.free.push(index);
        self.count -= 1;
        self.garbage_bytes -= u64::from(chunk.row_bytes - chunk.live_bytes);
        self.file_bytes -= u64::from(chunk.row_bytes);
        self.memory_bytes -= chunk.bytes.map_or(0, |bytes| bytes.len() as u64);
        // **Invariant:** the promise is fulfilled without a commit only if every message was acked, under an attachment
        // that is durable.
        let settled = !chunk.unsettled;
        if settled {
            self.kept.push(chunk.promise);
        }
        if settled && writes.spare(chunk.first_write) {
            if chunk.write != chunk.first_write {
                writes.spare(chunk.write);
            }
            return;
        }
        writes.push_lazy(OutboxWrite::Remove {
            key: chunk.key,
            noted: chunk.outcomes.is_some_and(|outcomes| outcomes.on_disk),
        });
    }

    /// Returns the notes to include in the commit of all writes up to `upto`: the notes marked as due and the notes of
    /// long-lived rows, or every outdated note if `all` is set. Only rows that are in the file after that commit get a
    /// note.
    pub(crate) fn notes(&mut self, all: bool, upto: u64) -> Vec<OutboxWrite> {
        let born = self.born;
        let mut notes = Vec::new();
        let mut stale = Vec::new();
        let mut unwritten = Vec::new();
        let known = std::mem::take(&mut self.stale).into_iter().chain(std::mem::take(&mut self.unwritten_stale));
        for (index, key) in known {
            let Some(chunk) = self.same(index, key) else { continue };
            let Some(outcomes) = chunk.outcomes.as_deref_mut() else { continue };
            if chunk.first_write > upto {
                unwritten.push((index, key));
            } else if all || outcomes.due || chunk.born + LINGER_CHUNKS < born {
                outcomes.stale = false;
                outcomes.due = false;
                outcomes.on_disk = true;
                notes.push(OutboxWrite::Note { key, row: encode_record(&outcomes.note) });
            } else {
                stale.push((index, key));
            }
        }
        (self.stale, self.unwritten_stale) = (stale, unwritten);
        notes
    }

    /// Returns the number of the write reserved for the open chunk, if a chunk is open.
    pub(crate) fn open_write(&self) -> Option<u64> {
        self.open.as_ref().and_then(|open| self.get(open.index)).map(|chunk| chunk.first_write)
    }

    /// Returns up to `at_most` of the oldest sealed rows in which settled messages take at least half of the bytes, or
    /// at least an eighth if `eager` is set.
    pub(crate) fn compactable(&self, eager: bool, at_most: usize) -> Vec<ChunkIndex> {
        let compactable = |chunk: &OutboxChunk| {
            let garbage = chunk.row_bytes - chunk.live_bytes;
            garbage > 0 && if eager { garbage * 8 >= chunk.row_bytes } else { garbage * 2 >= chunk.row_bytes }
        };
        let same = |(index, key): &(ChunkIndex, u64)| {
            self.get(*index).filter(|chunk| chunk.key == *key && compactable(chunk)).map(|_| *index)
        };
        self.order.iter().filter_map(same).filter(|index| !self.is_open(*index)).take(at_most).collect()
    }

    /// The whole row, if it is in memory.
    pub(crate) fn row(&self, index: ChunkIndex) -> Option<Bytes> {
        self.get(index)?.bytes.clone()
    }

    /// Replaces a chunk's row with its compacted version. The note remains valid, because each message keeps its index
    /// in the chunk.
    pub(crate) fn rewritten(&mut self, index: ChunkIndex, row: Vec<u8>, writes: &mut WriteQueue) {
        let row = Bytes::from(row);
        let Some(chunk) = self.get_mut(index) else { return };
        let garbage = u64::from(chunk.row_bytes - chunk.live_bytes);
        chunk.row_bytes = row.len() as u32;
        chunk.live_bytes = row.len() as u32;
        let key = chunk.key;
        let was = chunk.bytes.take().map_or(0, |bytes| bytes.len() as u64);
        let promise = Arc::clone(&chunk.promise);
        chunk.write = writes.push_lazy(OutboxWrite::Chunk { key, row: row.clone(), promise });
        self.garbage_bytes -= garbage;
        self.file_bytes -= garbage;
        self.memory_bytes -= was;
        self.keep(index, row);
    }
}

/// Returns the refusal code of the message with the index `place`, if the note declares its sequence numbers lost.
pub(crate) fn lost_code(note: Option<&MessageOutcomesRow>, place: u32) -> Option<Arc<str>> {
    note?.lost.iter().find(|(lost, _)| *lost == place).map(|(_, code)| code.as_str().into())
}
