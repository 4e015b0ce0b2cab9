//! Writes the journal: appends frames, allocates slots, and counts each slot's live entries.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use redb::StorageBackend;
use twin_waiting_file::SpaceWaitingFile;

use super::frame::{JournalFrameBuilder, JournalFrameHeader, JournalItemKind};
use super::header::{JournalHeader, SLOTS_AT};
use super::place::EntryLocation;
use super::roots::LogMetadata;
use crate::codec;
use crate::limits::FRAME_BYTES;
use crate::space::FileSpace;

/// A slot is sparse if its live entries fill less than 1/N of it. Before the file grows, a sparse slot is freed by
/// relocating its entries.
const SPARSE_PART: u64 = 4;

/// Minimum number of full frames that fit into a slot. Lowers the frame size in journals with small slots.
const FRAMES_A_SLOT_MIN: u64 = 8;

/// A fixed-size segment of the journal.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct JournalSlot {
    /// The slot's position in the order in which slots were started, from 1; 0 if it was never used.
    pub(super) sequence: u64,
    /// Number of live entries in the slot.
    entries: u64,
    /// Total bytes of the slot's live entries.
    bytes: u64,
}

/// The journal file, as seen by its single writer.
#[derive(Debug)]
pub(crate) struct Journal {
    pub(super) file: Arc<SpaceWaitingFile<FileSpace>>,
    pub(super) header: JournalHeader,
    pub(super) slots: Vec<JournalSlot>,
    /// The slot that is being written; `None` if nothing was ever written.
    pub(super) current: Option<usize>,
    /// File offset of the next frame.
    pub(super) end: u64,
    /// Number of the last frame, or 0 if there is none.
    pub(super) last: u64,
    /// Number of the last frame that is durable.
    pub(super) durable: u64,
    /// The number of the last durable frame, shared with the checkpointer.
    pub(super) durable_shared: Arc<AtomicU64>,
    /// Whether one unused slot is reserved as a spare, for the writes that the next startup needs.
    pub(super) keeps_spare: bool,
}

impl Journal {
    /// A handle for reading the file.
    pub(crate) fn reader(&self) -> Arc<dyn StorageBackend> {
        Arc::clone(&self.file) as Arc<dyn StorageBackend>
    }

    /// The node that owns the file, or `None` if no node has claimed it yet.
    pub(crate) fn node(&self) -> Option<&str> {
        self.header.node.as_deref()
    }

    /// Whether any frame was ever written.
    pub(crate) fn has_begun(&self) -> bool {
        self.current.is_some()
    }

    /// The shared counter that holds the number of the last durable frame.
    pub(crate) fn durable(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.durable_shared)
    }

    /// Number of the last frame, or 0 if there is none.
    pub(crate) fn last_frame(&self) -> u64 {
        self.last
    }

    /// The size in bytes at which a frame is full, so that the round continues in a new frame.
    pub(in crate::log) fn frame_bytes(&self) -> usize {
        FRAME_BYTES.min((self.header.slot_bytes / FRAMES_A_SLOT_MIN) as usize)
    }

    /// Writes the owning node's name into the header, durably.
    pub(crate) fn claim(&mut self, node: &str) -> io::Result<()> {
        self.header.node = Some(node.to_owned());
        self.header.opening += 1;
        self.header.write(&*self.file)
    }

    /// Closes the file, which releases its lock.
    pub(crate) fn close(&self) -> io::Result<()> {
        Ok(self.file.close()?)
    }

    /// Writes a frame, and returns its offset. `roots` is the groups' metadata before this frame; if the frame needs a
    /// new slot, `roots` is written at the start of that slot. The frame is durable after the next [`Self::sync`].
    pub(in crate::log) fn append(
        &mut self,
        frame: &mut JournalFrameBuilder,
        roots: &BTreeMap<u32, LogMetadata>,
    ) -> io::Result<u64> {
        if self.room() < frame.file_bytes() {
            self.begin_slot(frame.file_bytes(), roots)?;
        }
        self.write(frame)
    }

    /// Makes all written frames durable.
    pub(in crate::log) fn sync(&mut self) -> io::Result<()> {
        if self.durable < self.last {
            self.file.sync_data()?;
            self.mark_durable();
        }
        Ok(())
    }

    /// Records that all written frames are durable.
    pub(super) fn mark_durable(&mut self) {
        self.durable = self.last;
        self.durable_shared.store(self.durable, Ordering::Release);
    }

    fn room(&self) -> u64 {
        self.current.map_or(0, |slot| self.slot_at(slot + 1) - self.end)
    }

    fn slot_at(&self, slot: usize) -> u64 {
        SLOTS_AT + slot as u64 * self.header.slot_bytes
    }

    fn write(&mut self, frame: &mut JournalFrameBuilder) -> io::Result<u64> {
        let Some(slot) = self.current else {
            return Err(io::Error::other("the log file has no segment open for writing"));
        };
        let number = self.last + 1;
        let opening = self.header.opening;
        let head = JournalFrameHeader { sequence: self.slots[slot].sequence, number, durable: self.durable, opening };
        let at = self.end;
        let bytes = frame.finish(head);
        self.file.write(at, bytes)?;
        self.end += bytes.len() as u64;
        self.last = number;
        Ok(at)
    }

    /// Switches to another slot, and writes the groups' metadata as its first frame.
    fn begin_slot(&mut self, wanted_bytes: u64, roots: &BTreeMap<u32, LogMetadata>) -> io::Result<()> {
        // **Invariant:** if a slot's first frame is intact, all earlier frames are durable.
        self.sync()?;
        let mut begin = JournalFrameBuilder::new();
        begin.push(JournalItemKind::Begin, 0, 0, &codec::encode(roots, 0)?);
        let needed_bytes = begin.file_bytes() + wanted_bytes;
        if needed_bytes > self.header.slot_bytes {
            let slot_bytes = self.header.slot_bytes;
            return Err(io::Error::other(format!(
                "a write of {needed_bytes} bytes exceeds the log's segment size of {slot_bytes}"
            )));
        }
        let sequence = self.slots.iter().map(|slot| slot.sequence).max().unwrap_or_default() + 1;
        let slot = match self.unused() {
            Some(slot) if !self.keeps_spare || self.count_unused() > 1 => slot,
            _ => self.grow()?,
        };
        self.slots[slot] = JournalSlot { sequence, ..JournalSlot::default() };
        self.current = Some(slot);
        self.end = self.slot_at(slot);
        self.write(&mut begin)?;
        Ok(())
    }

    fn all_unused(&self) -> impl Iterator<Item = usize> {
        (0..self.slots.len()).filter(|at| self.slots[*at].entries == 0 && Some(*at) != self.current)
    }

    /// The oldest slot without live entries.
    fn unused(&self) -> Option<usize> {
        self.all_unused().min_by_key(|at| self.slots[*at].sequence)
    }

    fn count_unused(&self) -> usize {
        self.all_unused().count()
    }

    /// Adds a spare slot if there is none and the disk currently has space for it.
    ///
    /// **Invariant:** the writes needed at startup (votes, barriers) succeed even on a full disk, because the previous
    /// run waited for space rather than use the spare slot.
    pub(in crate::log) fn keep_spare(&mut self) -> io::Result<()> {
        if !self.keeps_spare && self.has_begun() {
            self.keeps_spare = self.count_unused() > 0;
            if !self.keeps_spare && self.file.set_len_if_it_fits(self.slot_at(self.slots.len() + 1))? {
                self.add_slot()?;
                self.keeps_spare = true;
            }
        }
        Ok(())
    }

    /// Extends the file by one slot, and returns that slot's position.
    fn grow(&mut self) -> io::Result<usize> {
        self.file.set_len(self.slot_at(self.slots.len() + 1))?;
        self.add_slot()
    }

    /// Registers the slot that was just appended to the file. The header's slot count is updated only after the new
    /// file length is durable, and before any frame is written to the slot.
    fn add_slot(&mut self) -> io::Result<usize> {
        let slot = self.slots.len();
        self.file.sync_data()?;
        self.slots.push(JournalSlot::default());
        self.header.slots = self.slots.len() as u64;
        self.header.opening += 1;
        self.header.write(&*self.file)?;
        Ok(slot)
    }

    /// Durably copies the journal into the empty file `target`, keeping only the slots that are in use, plus a spare
    /// slot. A slot's position may change, because frames hold no file offsets and slots are ordered by their sequence
    /// numbers.
    pub(crate) fn copy_live_slots(&self, target: &dyn StorageBackend) -> io::Result<()> {
        let is_live = |at: &usize| self.slots[*at].entries > 0 || Some(*at) == self.current;
        let mut live: Vec<usize> = (0..self.slots.len()).filter(is_live).collect();
        // Recovery assumes that a slot whose position matches its sequence number was never reused.
        live.sort_unstable_by_key(|at| self.slots[*at].sequence);
        target.set_len(self.slot_at(live.len() + 1))?;
        let mut bytes = vec![0; self.header.slot_bytes as usize];
        for (to, from) in live.iter().enumerate() {
            self.file.read(self.slot_at(*from), &mut bytes)?;
            target.write(self.slot_at(to), &bytes)?;
        }
        let mut header = JournalHeader { slots: live.len() as u64 + 1, ..self.header.clone() };
        // Write both copies of the header. Each write also syncs the file.
        for _ in 0..2 {
            header.opening += 1;
            header.write(target)?;
        }
        Ok(())
    }

    /// Returns the oldest sparse slot, whose live entries should be relocated. Returns `None` if no slot is sparse, or
    /// while an unused slot is left besides the spare.
    pub(in crate::log) fn sparse(&self) -> Option<usize> {
        if self.count_unused() > usize::from(self.keeps_spare) {
            return None;
        }
        let sparse = |at: &usize| {
            let slot = &self.slots[*at];
            Some(*at) != self.current && slot.entries > 0 && slot.bytes < self.header.slot_bytes / SPARSE_PART
        };
        (0..self.slots.len()).filter(sparse).min_by_key(|at| self.slots[*at].sequence)
    }

    /// The slot that contains this location.
    pub(in crate::log) fn slot_of(&self, place: &EntryLocation) -> usize {
        ((place.at - SLOTS_AT) / self.header.slot_bytes) as usize
    }

    /// Counts the entry at this location as live in its slot.
    pub(in crate::log) fn hold(&mut self, place: &EntryLocation) {
        let slot = self.slot_of(place);
        self.slots[slot].entries += 1;
        self.slots[slot].bytes += u64::from(place.bytes);
    }

    /// Releases the entry at this location, once its removal is durable.
    pub(in crate::log) fn release(&mut self, place: &EntryLocation) {
        let slot = self.slot_of(place);
        let slot = &mut self.slots[slot];
        debug_assert!(slot.entries > 0, "what is released was held");
        slot.entries = slot.entries.saturating_sub(1);
        slot.bytes = slot.bytes.saturating_sub(u64::from(place.bytes));
    }
}
