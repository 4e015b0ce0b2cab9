//! A group's log as openraft sees it: votes, ids and the newest entries in memory, the rest in the journal.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use redb::StorageBackend;
use twin_core::numbers::CellId;

use super::journal::EntryLocation;
use super::open::StoredGroup;
use super::record;
use crate::budgets::StorageBudgets;
use crate::consensus::{Entry, LogId, Vote};
use crate::limits::LOG_TAIL_BYTES_MAX;
use crate::log_budget::LogBudget;
use crate::seal::ValueCipher;
use crate::stats::StorageStats;

/// The journal's file, shared by readers; `None` once the storage is shut down.
pub(crate) type SharedFile = Arc<RwLock<Option<Arc<dyn StorageBackend>>>>;

/// The in-memory part of a group's log. Shared by its store, its readers and the commands in flight.
pub(crate) struct GroupLog {
    pub(crate) cell: CellId,
    view: Mutex<LogView>,
    /// The journal locations of the durable entries. Only the log thread changes them, so they lag behind `view`.
    places: Mutex<EntryLocations>,
    /// Sequence number of the last durable append.
    flushed_seq: AtomicU64,
    /// The first index that the group's durable checkpoint does not cover; 0 without a checkpoint. Set by the
    /// checkpointer.
    checkpointed: Arc<AtomicU64>,
    file: SharedFile,
    seal: Option<Arc<ValueCipher>>,
    stats: Arc<StorageStats>,
    pub(super) budget: Arc<LogBudget>,
}

/// The journal locations of consecutive entries.
#[derive(Default)]
struct EntryLocations {
    first: u64,
    places: VecDeque<EntryLocation>,
}

/// The current state of the log as openraft sees it. The journal lags behind this view, and catches up in rounds.
pub(super) struct LogView {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// Whether `committed` has changed since it was last written.
    committed_is_new: bool,
    pub(super) purged: Option<LogId>,
    pub(super) last: Option<LogId>,
    /// Index of the first entry, if the log has entries. It directly follows the purged log id, unless the log's first
    /// append was at a later index.
    first: u64,
    /// The newest entries, contiguous up to `last`. Older entries are only on disk.
    tail: VecDeque<TailEntry>,
    tail_bytes: u64,
    last_seq: u64,
    /// Number of truncations and purges so far.
    removals: u64,
}

struct TailEntry {
    entry: Entry,
    bytes: u64,
    seq: u64,
}

impl GroupLog {
    pub(crate) fn new(
        cell: CellId,
        stored: &StoredGroup,
        checkpointed: Arc<AtomicU64>,
        file: SharedFile,
        seal: Option<Arc<ValueCipher>>,
        stats: Arc<StorageStats>,
        budgets: Arc<StorageBudgets>,
    ) -> Self {
        let view = LogView {
            vote: stored.roots.vote,
            committed: stored.roots.committed,
            committed_is_new: false,
            purged: stored.roots.purged,
            last: stored.last,
            first: stored.roots.first,
            tail: VecDeque::new(),
            tail_bytes: 0,
            last_seq: 0,
            removals: 0,
        };

        let places =
            Mutex::new(EntryLocations { first: stored.roots.first, places: stored.places.iter().copied().collect() });
        let flushed_seq = AtomicU64::new(0);
        let budget = Arc::new(LogBudget::new(budgets, stored.bytes()));

        Self { cell, view: Mutex::new(view), places, flushed_seq, checkpointed, file, seal, stats, budget }
    }

    pub(super) fn number(&self) -> u32 {
        self.cell.get()
    }

    /// Runs `change` under the view's lock. Send commands to the log thread from within `change`, so that they reach
    /// the FIFO in the order in which the view changed.
    pub(super) fn with_view<T>(&self, change: impl FnOnce(&mut LogView) -> T) -> T {
        change(&mut self.view.lock())
    }

    /// Takes the committed id if it has changed and its entry is durable. Waiting for the entry ensures that a log on
    /// disk always contains the entry that its committed id refers to.
    pub(super) fn take_committed(&self) -> Option<LogId> {
        let durable_end = {
            let places = self.places.lock();
            places.first + places.places.len() as u64
        };
        let mut view = self.view.lock();
        let due = view.committed.filter(|id| view.committed_is_new && id.index < durable_end)?;
        view.committed_is_new = false;
        Some(due)
    }

    /// Records that the append with this sequence number is durable.
    pub(super) fn flushed(&self, seq: u64) {
        self.flushed_seq.store(seq, Ordering::Release);
    }

    pub(super) fn flushed_seq(&self) -> u64 {
        self.flushed_seq.load(Ordering::Acquire)
    }

    /// Whether the group's durable checkpoint covers this index.
    pub(super) fn is_checkpointed(&self, index: u64) -> bool {
        index < self.checkpointed.load(Ordering::Acquire)
    }

    /// Reads the entries of a range, starting at its first unpurged entry. Stops after the entry that brings their
    /// total size to `bytes_max`.
    pub(super) fn read(&self, range: Range<u64>, bytes_max: u64) -> io::Result<Vec<Entry>> {
        loop {
            // Split the range and copy its in-memory part under the lock. An entry is evicted from memory only when it
            // is durable, and its location is then known, so no entry is missed.
            let (disk_range, memory) = {
                let view = self.view.lock();
                let end = view.last.map_or(0, |id| id.index + 1);
                let range = range.start.max(view.first)..range.end.min(end);
                if range.is_empty() {
                    return Ok(Vec::new());
                }
                let tail_first = view.tail.front().map_or(end, |front| front.entry.log_id.index);
                let disk_range = range.start..range.end.min(tail_first);
                (disk_range, view.read_tail(tail_first.max(range.start)..range.end, tail_first, bytes_max))
            };
            if disk_range.is_empty() {
                return Ok(memory.into_iter().map(|(entry, _)| entry).collect());
            }

            let whole = disk_range.end - disk_range.start;
            let from = disk_range.start;
            match self.read_disk(disk_range, bytes_max) {
                Ok((mut entries, used)) => {
                    if entries.len() as u64 == whole {
                        let fitting = memory.into_iter().take_while(|(_, before)| used + before < bytes_max);
                        entries.extend(fitting.map(|(entry, _)| entry));
                    }
                    return Ok(entries);
                }
                // Entries purged meanwhile may have been overwritten: retry from the new first entry.
                Err(_) if self.view.lock().first > from => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Encodes an entry for the journal, and encrypts it if the log is sealed.
    pub(super) fn record(&self, entry: &Entry, size_hint: usize) -> io::Result<Vec<u8>> {
        record::make(self.seal.as_deref(), self.number(), entry, size_hint)
    }

    fn read_disk(&self, range: Range<u64>, bytes_max: u64) -> io::Result<(Vec<Entry>, u64)> {
        let file = self.file.read().clone().ok_or_else(|| io::Error::other("the storage is shut down"))?;
        let mut entries = Vec::new();
        let mut used = 0;
        for index in range {
            let place = self.place(index).ok_or_else(|| hole(self.cell, index))?;
            entries.push(record::read(self.seal.as_deref(), self.number(), index, place.read(&*file)?)?);
            used += u64::from(place.bytes);
            if used >= bytes_max {
                break;
            }
        }
        self.stats.log_disk_reads.add(entries.len() as u64);
        Ok((entries, used))
    }

    /// The entry's location on disk.
    pub(super) fn place(&self, index: u64) -> Option<EntryLocation> {
        let places = self.places.lock();
        places.places.get(index.checked_sub(places.first)? as usize).copied()
    }

    /// Bytes of the durable entries in a range of indexes.
    pub(super) fn bytes_of(&self, range: &Range<u64>) -> u64 {
        let places = self.places.lock();
        let numbered = (places.first..).zip(&places.places).take_while(|(index, _)| *index < range.end);
        numbered.filter(|(index, _)| *index >= range.start).map(|(_, place)| u64::from(place.bytes)).sum()
    }

    /// Records that an entry is durable at this location. Returns the locations that are now obsolete.
    pub(super) fn written(&self, index: u64, place: EntryLocation) -> Vec<EntryLocation> {
        let mut places = self.places.lock();
        let next = places.first + places.places.len() as u64;
        if places.places.is_empty() || index > next {
            // A log may start at any index, and restarts after an installed snapshot.
            let before = std::mem::take(&mut places.places);
            places.first = index;
            places.places.push_back(place);
            return before.into();
        }
        if index == next {
            places.places.push_back(place);
            return Vec::new();
        }
        // The entry was rewritten without a truncation. The later copy wins, as in recovery.
        match index.checked_sub(places.first).and_then(|at| places.places.get_mut(at as usize)) {
            Some(known) => vec![std::mem::replace(known, place)],
            None => vec![place],
        }
    }

    /// Records that an entry was durably relocated. Returns whichever of the two locations is now obsolete.
    pub(super) fn relocated(&self, index: u64, from: EntryLocation, to: EntryLocation) -> EntryLocation {
        let mut places = self.places.lock();
        let at = index.checked_sub(places.first).map(|at| at as usize);
        match at.and_then(|at| places.places.get_mut(at)) {
            Some(known) if *known == from => std::mem::replace(known, to),
            _ => to,
        }
    }

    /// Records a durable truncation from this index on. Returns the locations of the removed entries.
    pub(super) fn truncated(&self, from: u64) -> Vec<EntryLocation> {
        let mut places = self.places.lock();
        let keep = (from.saturating_sub(places.first) as usize).min(places.places.len());
        places.places.split_off(keep).into()
    }

    /// Records a durable purge up to this index. Returns the locations of the removed entries.
    pub(super) fn purged(&self, upto: u64) -> Vec<EntryLocation> {
        let mut places = self.places.lock();
        let gone = ((upto + 1).saturating_sub(places.first) as usize).min(places.places.len());
        places.first = places.first.max(upto + 1);
        places.places.drain(..gone).collect()
    }

    /// Forgets the entries of a group that was durably dropped, and returns their locations.
    pub(super) fn dropped(&self) -> Vec<EntryLocation> {
        std::mem::take(&mut self.places.lock().places).into()
    }

    /// The indexes and locations of the entries whose location matches the predicate.
    pub(super) fn places_where(&self, is_wanted: impl Fn(&EntryLocation) -> bool) -> Vec<(u64, EntryLocation)> {
        let places = self.places.lock();
        let numbered = (places.first..).zip(places.places.iter().copied());
        numbered.filter(|(_, place)| is_wanted(place)).collect()
    }
}

fn hole(cell: CellId, index: u64) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("entry {index} is missing from the Raft log of cell {cell}"))
}

impl LogView {
    /// Records the committed id that openraft reports.
    pub(super) fn commit(&mut self, committed: Option<LogId>) {
        self.committed_is_new |= self.committed != committed;
        self.committed = committed;
    }

    /// Number of truncations and purges so far. Entries that were read earlier are valid only while this count is
    /// unchanged.
    pub(super) fn removals(&self) -> u64 {
        self.removals
    }

    /// The part of the range whose entries are only on disk.
    pub(super) fn on_disk(&self, range: &Range<u64>) -> Range<u64> {
        let end = self.last.map_or(0, |id| id.index + 1);
        let tail_first = self.tail.front().map_or(end, |front| front.entry.log_id.index);
        range.start.max(self.first)..range.end.min(tail_first)
    }

    /// Copies entries from memory, each with the total size of the entries copied before it.
    fn read_tail(&self, range: Range<u64>, tail_first: u64, bytes_max: u64) -> Vec<(Entry, u64)> {
        let skip = (range.start - tail_first) as usize;
        let count = range.end.saturating_sub(range.start) as usize;
        let mut used = 0;
        let within = |tail: &TailEntry| {
            let before = used;
            used += tail.bytes;
            (before < bytes_max).then(|| (tail.entry.clone(), before))
        };
        self.tail.iter().skip(skip).take(count).map_while(within).collect()
    }

    /// Allocates the sequence number of the next append.
    pub(super) fn next_seq(&mut self) -> u64 {
        self.last_seq += 1;
        self.last_seq
    }

    pub(super) fn push(&mut self, entry: Entry, bytes: u64, seq: u64) {
        if self.last == self.purged {
            self.first = entry.log_id.index;
        }
        self.last = Some(entry.log_id);
        self.tail_bytes += bytes;
        self.tail.push_back(TailEntry { entry, bytes, seq });
    }

    /// Evicts the oldest entries while the cache exceeds its limit. Keeps entries that are not durable yet, since they
    /// exist nowhere else.
    pub(super) fn shrink_tail(&mut self, flushed_seq: u64) {
        while self.tail_bytes > LOG_TAIL_BYTES_MAX && self.tail.front().is_some_and(|front| front.seq <= flushed_seq) {
            self.pop_front();
        }
    }

    fn pop_front(&mut self) {
        if let Some(front) = self.tail.pop_front() {
            self.tail_bytes -= front.bytes;
        }
    }

    /// Forgets all entries after `last`.
    pub(super) fn truncate_after(&mut self, last: Option<LogId>) {
        self.removals += 1;
        let keep = last.map_or(0, |id| id.index + 1);
        if self.last.is_none_or(|id| id.index < keep) {
            return;
        }
        while self.tail.back().is_some_and(|back| back.entry.log_id.index >= keep) {
            if let Some(back) = self.tail.pop_back() {
                self.tail_bytes -= back.bytes;
            }
        }
        self.last = if keep > self.first { last.max(self.purged) } else { self.purged };
    }

    /// Forgets all entries up to and including `upto`.
    pub(super) fn purge(&mut self, upto: LogId) {
        self.removals += 1;
        while self.tail.front().is_some_and(|front| front.entry.log_id.index <= upto.index) {
            self.pop_front();
        }
        self.purged = self.purged.max(Some(upto));
        self.first = self.first.max(upto.index + 1);
        self.last = self.last.max(self.purged);
    }
}
