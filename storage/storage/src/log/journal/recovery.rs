//! Journal recovery: opens the file, and finds its entries and its end.

use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use redb::{BackendError, StorageBackend};
use twin_waiting_file::SpaceWaitingFile;

use super::file::{Journal, JournalSlot};
use super::frame::{self, JournalItemKind, ParsedJournalFrame, SECTOR_BYTES};
use super::header::{FoundHeader, JOURNAL_VERSION, JournalHeader, SLOTS_AT};
use super::place::EntryLocation;
use super::roots::LogMetadata;
use crate::codec;
use crate::disk::Disk;
use crate::failure::DataFileKind;
use crate::limits::LOG_SLOT_BYTES_MAX;
use crate::open_error::{FileLoss, OpenError};
use crate::space::{DiskSpace, FileSpace};

/// Size of one read when scanning for frames.
const SCAN_CHUNK_BYTES: u64 = 1024 * 1024;

/// Each group's metadata and the locations of its entries, in index order.
pub(in crate::log) type RecoveredGroups = BTreeMap<u32, (LogMetadata, Vec<EntryLocation>)>;

/// An opened journal and the groups recovered from it.
pub(in crate::log) struct OpenedJournal {
    pub(in crate::log) journal: Journal,
    pub(in crate::log) groups: RecoveredGroups,
    /// Bytes of a torn write after the last frame.
    pub(in crate::log) unfinished_bytes: u64,
}

/// The reason why recovery failed.
enum JournalOpenError {
    Io(io::Error),
    Damaged(String),
}

impl From<io::Error> for JournalOpenError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<BackendError> for JournalOpenError {
    fn from(error: BackendError) -> Self {
        Self::Io(error.into())
    }
}

impl Journal {
    /// Opens the journal. If the file is missing or empty, creates it with slots of `slot_bytes`. If `was_made` is set,
    /// the journal existed before, so a missing or empty file means data loss and is an error.
    pub(in crate::log) fn open(
        disk: &dyn Disk,
        space: &Arc<DiskSpace>,
        slot_bytes: u64,
        was_made: bool,
    ) -> Result<OpenedJournal, OpenError> {
        let path = || disk.path(DataFileKind::Journal);
        let io = |cause: io::Error| match cause.kind() {
            io::ErrorKind::WouldBlock => OpenError::InUse { path: path() },
            _ => OpenError::Io { path: path(), cause },
        };

        let backend = disk.open(DataFileKind::Journal).map_err(io)?;
        let file = Arc::new(SpaceWaitingFile::new(backend, FileSpace::new(DataFileKind::Journal, Arc::clone(space))));
        lock(&*file).map_err(io)?;

        let mut header = match JournalHeader::read(&*file).map_err(io)? {
            FoundHeader::Whole(header) => header,
            FoundHeader::Nothing if was_made => {
                let how = if path().exists() { FileLoss::Empty } else { FileLoss::Gone };
                return Err(OpenError::Lost { lost: path(), how, left: disk.path(DataFileKind::Log) });
            }
            FoundHeader::Nothing => JournalHeader { opening: 0, slot_bytes, slots: 0, node: None },
            FoundHeader::Newer(found) => return Err(OpenError::Newer { path: path(), found, reads: JOURNAL_VERSION }),
            FoundHeader::Foreign => {
                return Err(OpenError::Foreign { path: path(), cause: "no journal header found".to_owned() });
            }
            FoundHeader::Damaged => {
                return Err(OpenError::Damaged {
                    path: path(),
                    cause: "both copies of the header are corrupt".to_owned(),
                });
            }
        };

        let is_new = header.opening == 0;
        let recovered = recover(Arc::clone(&file), header.clone());
        let mut opened = recovered.map_err(|refused| match refused {
            JournalOpenError::Io(cause) => OpenError::Io { path: path(), cause },
            JournalOpenError::Damaged(cause) => OpenError::Damaged { path: path(), cause },
        })?;

        // **Invariant:** a new opening number is durable before any frame is written with it.
        header.opening += 1;
        header.write(&*file).map_err(io)?;
        opened.journal.header = header;
        // After a process crash, the recovered frames may have been only in the page cache. The header's sync has made
        // them durable.
        opened.journal.mark_durable();

        // Copying or restoring the file may have left holes in it. If they cannot be allocated now, a later write into
        // a hole waits for disk space.
        let len = file.len().map_err(|error| io(error.into()))?;
        file.set_len_if_it_fits(len).map_err(io)?;

        if is_new {
            disk.put_in_place(DataFileKind::Journal).map_err(io)?;
        }

        if opened.unfinished_bytes > 0 {
            tracing::warn!(
                file = %path().display(),
                bytes = opened.unfinished_bytes,
                "discarding an incomplete write at the end of the log: normal after a power failure; otherwise the \
                 file is corrupt, and the last acknowledged writes may be missing"
            );
        }

        Ok(opened)
    }
}

/// Locks the file for this process alone.
fn lock(file: &dyn StorageBackend) -> io::Result<()> {
    match file.try_lock_range(Bound::Included(0), Bound::Unbounded) {
        // If the file system does not support locks, proceed without a lock, as redb does.
        Ok(true) | Err(BackendError::Unsupported) => Ok(()),
        Ok(false) => Err(io::ErrorKind::WouldBlock.into()),
        Err(error) => Err(error.into()),
    }
}

/// Reads the frames of a slot in order.
struct SlotFrameReader<'a> {
    file: &'a dyn StorageBackend,
    sequence: u64,
    /// The highest opening number that a valid frame may have, which is the opening number in the file's header.
    opening_max: u64,
    at: u64,
    /// End of the slot.
    end: u64,
    /// The header of the previous frame.
    last: Option<frame::JournalFrameHeader>,
}

impl SlotFrameReader<'_> {
    /// Reads the next frame and its offset; `None` if the frame is missing or corrupt. If `verifies_payloads` is set,
    /// also verifies the checksums of the items' payloads.
    fn next(&mut self, verifies_payloads: bool) -> io::Result<Option<(u64, ParsedJournalFrame)>> {
        let at = self.at;
        let Some(found) = frame::read(self.file, at, self.end)? else { return Ok(None) };
        let follows = match &self.last {
            Some(last) => found.head.number == last.number + 1 && found.head.opening >= last.opening,
            None => found.items.first().is_some_and(|item| item.kind == JournalItemKind::Begin),
        };
        let is_ours = found.head.sequence == self.sequence && found.head.opening <= self.opening_max;
        if !follows || !is_ours || verifies_payloads && !found.is_intact(self.file, at)? {
            return Ok(None);
        }
        self.at += found.file_bytes;
        self.last = Some(found.head);
        Ok(Some((at, found)))
    }
}

fn recover(file: Arc<SpaceWaitingFile<FileSpace>>, header: JournalHeader) -> Result<OpenedJournal, JournalOpenError> {
    let len = file.len()?;
    let slot_bytes = 1..=LOG_SLOT_BYTES_MAX;
    if !slot_bytes.contains(&header.slot_bytes) || !header.slot_bytes.is_multiple_of(SECTOR_BYTES) {
        return Err(JournalOpenError::Damaged(format!("invalid log segment size of {} bytes", header.slot_bytes)));
    }
    // **Invariant:** the file is never shorter than its header says, because it grows durably before the header is
    // updated.
    let len_min = header.slots.saturating_mul(header.slot_bytes).saturating_add(SLOTS_AT);
    if header.opening > 0 && len < len_min {
        return Err(JournalOpenError::Damaged(format!("the file is truncated: expected {len_min} bytes, found {len}")));
    }
    let count = len.saturating_sub(SLOTS_AT).div_ceil(header.slot_bytes) as usize;
    let walk = |slot: usize, sequence: u64| {
        let at = SLOTS_AT + slot as u64 * header.slot_bytes;
        let end = (at + header.slot_bytes).min(len);
        SlotFrameReader { file: &*file, sequence, opening_max: header.opening, at, end, last: None }
    };
    // The sequence number and position of each started slot, sorted below by sequence number.
    let mut begun: Vec<(u64, usize)> = Vec::new();
    for slot in 0..count {
        let at = SLOTS_AT + slot as u64 * header.slot_bytes;
        let Some(first) = frame::read(&*file, at, (at + header.slot_bytes).min(len))? else { continue };
        if first.head.sequence > 0 && walk(slot, first.head.sequence).next(true)?.is_some() {
            begun.push((first.head.sequence, slot));
        }
    }
    begun.sort_unstable();
    if begun.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return Err(JournalOpenError::Damaged("two segments of the log file have the same sequence number".to_owned()));
    }
    let mut slots = vec![JournalSlot::default(); count];
    for (sequence, slot) in &begun {
        slots[*slot].sequence = *sequence;
    }
    let unbegun: Vec<usize> = (0..count).filter(|slot| slots[*slot].sequence == 0).collect();
    // A slot that was being added when the previous run ended is empty, and may not be allocated on disk. Drop it, so
    // that it is added again.
    let made = header.slots as usize;
    while slots.len() > made && slots.last().is_some_and(|slot| slot.sequence == 0) {
        slots.pop();
    }
    let current = None;
    let keeps_spare = false;
    let file_of = Arc::clone(&file);
    let header_of = header.clone();
    let end = 0;
    let last = 0;
    let durable = 0;
    let durable_shared = Arc::default();
    let mut journal =
        Journal { file: file_of, header: header_of, slots, current, end, last, durable, durable_shared, keeps_spare };
    // A slot without a valid first frame is unused, torn or corrupt. Scan such slots for frames that prove corruption.
    let check_unstarted_slots = |sequence: u64, last: u64| {
        unbegun
            .iter()
            .map(|slot| walk(*slot, 0))
            .try_for_each(|other| check_for_lost_frames(&*file, other.at..other.end, sequence + 1.., last))
    };
    let Some((newest, older)) = begun.split_last() else {
        check_unstarted_slots(0, 0)?;
        let unfinished_bytes = if count == 0 { 0 } else { torn_write_bytes(&*file, &walk(0, 1), true)? };
        return Ok(OpenedJournal { journal, groups: RecoveredGroups::new(), unfinished_bytes });
    };

    // Collect the entries of the older slots; the newest slot's metadata decides which are live. A later copy of an
    // entry replaces an earlier one.
    let mut places: BTreeMap<u32, BTreeMap<u64, EntryLocation>> = BTreeMap::new();
    for (sequence, slot) in older {
        let mut walk = walk(*slot, *sequence);
        while let Some((at, found)) = walk.next(false)? {
            for item in found.items.iter().filter(|item| item.kind == JournalItemKind::Entry) {
                places.entry(item.group).or_default().insert(item.index, item.place(at));
            }
        }
    }

    let of_slot = &walk;
    let mut walk = of_slot(newest.1, newest.0);
    let mut roots: BTreeMap<u32, LogMetadata> = BTreeMap::new();
    while let Some((at, found)) = walk.next(true)? {
        for item in &found.items {
            let said = item.place(at);
            let damaged = |error| {
                JournalOpenError::Damaged(format!("unreadable record in frame {} ({error})", found.head.number))
            };
            if item.kind == JournalItemKind::Begin {
                roots = codec::decode(&said.read(&*file)?).map_err(damaged)?;
                if let Some((group, _)) = roots.iter().find(|(_, roots)| roots.first > roots.next) {
                    return Err(JournalOpenError::Damaged(format!(
                        "Raft group {group} has an invalid range of log entries"
                    )));
                }
                for (group, places) in &mut places {
                    let range = roots.get(group).map_or(0..0, |roots| roots.first..roots.next);
                    places.retain(|index, _| range.contains(index));
                }
                continue;
            }
            let payload = if item.kind == JournalItemKind::Entry { Vec::new() } else { said.read(&*file)? };
            roots.entry(item.group).or_default().apply(item.kind, item.index, &payload).map_err(damaged)?;
            let places = places.entry(item.group).or_default();
            match item.kind {
                JournalItemKind::Entry => drop(places.insert(item.index, said)),
                JournalItemKind::Truncated => drop(places.split_off(&item.index)),
                _ => {}
            }
        }
    }
    let Some(last) = walk.last else {
        return Err(JournalOpenError::Damaged("a segment of the log file changed while it was being read".to_owned()));
    };
    (journal.current, journal.end) = (Some(newest.1), walk.at);
    journal.last = last.number;
    check_for_lost_frames(&*file, walk.at..walk.end, newest.0..=newest.0, last.number)?;
    check_unstarted_slots(newest.0, last.number)?;
    // Until a slot is first reused, slots are started in file order, and the space after the last frame has never been
    // used. So any non-zero bytes there come from a torn write.
    let is_first_round = newest.0 == newest.1 as u64 + 1;
    let mut unfinished_bytes = torn_write_bytes(&*file, &walk, is_first_round)?;
    // The torn write may also have been the start of another slot.
    for slot in unbegun {
        let other = SlotFrameReader { last: walk.last, ..of_slot(slot, newest.0 + 1) };
        unfinished_bytes += torn_write_bytes(&*file, &other, is_first_round)?;
    }

    let mut recovered = RecoveredGroups::new();
    for (group, roots) in roots {
        let mut of_group = places.remove(&group).unwrap_or_default();
        of_group.retain(|index, _| (roots.first..roots.next).contains(index));
        let wanted = roots.next - roots.first;
        if of_group.len() as u64 != wanted {
            let missing = (roots.first..roots.next).find(|index| !of_group.contains_key(index)).unwrap_or_default();
            return Err(JournalOpenError::Damaged(format!("entry {missing} of group {group} is missing")));
        }
        let places: Vec<EntryLocation> = of_group.into_values().collect();
        for place in &places {
            journal.hold(place);
        }
        recovered.insert(group, (roots, places));
    }
    Ok(OpenedJournal { journal, groups: recovered, unfinished_bytes })
}

/// Measures the torn write after the last intact frame. If `rest_is_zero` (the space was never used before), the write
/// extends to the last non-zero byte. Otherwise its size comes from the frame header at that offset, if that header
/// belongs to the next frame.
///
/// In a reused slot, a write whose first sector is missing looks like old data, and is not counted.
fn torn_write_bytes(file: &dyn StorageBackend, behind: &SlotFrameReader<'_>, rest_is_zero: bool) -> io::Result<u64> {
    if rest_is_zero {
        let mut at = behind.at;
        let mut end = behind.at;
        let zeros = vec![0; SCAN_CHUNK_BYTES as usize];
        while at < behind.end {
            let mut bytes = vec![0; SCAN_CHUNK_BYTES.min(behind.end - at) as usize];
            file.read(at, &mut bytes)?;
            // Comparing a whole block is many times faster than searching it.
            if !zeros.starts_with(&bytes)
                && let Some(last) = bytes.iter().rposition(|byte| *byte != 0)
            {
                end = at + last as u64 + 1;
            }
            at += bytes.len() as u64;
        }
        return Ok(end - behind.at);
    }
    let number = behind.last.map_or(1, |last| last.number + 1);
    frame::claimed_bytes(file, behind.at, behind.end, behind.sequence, number)
}

/// Fails if a durable frame was lost. Scans the byte range `part` for a frame that has a slot sequence number in
/// `sequences` and that records a frame numbered above `last` as durable.
fn check_for_lost_frames(
    file: &dyn StorageBackend,
    part: Range<u64>,
    sequences: impl RangeBounds<u64>,
    last: u64,
) -> Result<(), JournalOpenError> {
    let Range { start: mut at, end } = part;
    while at < end {
        let mut bytes = vec![0; SCAN_CHUNK_BYTES.min(end - at) as usize];
        file.read(at, &mut bytes)?;

        for sector in (0..bytes.len()).step_by(SECTOR_BYTES as usize) {
            if !frame::has_magic(&bytes[sector..]) {
                continue;
            }
            let found = frame::read(file, at + sector as u64, end)?;
            let tells =
                |found: &ParsedJournalFrame| sequences.contains(&found.head.sequence) && found.head.durable > last;
            if let Some(found) = found.filter(tells) {
                let missing = last + 1;
                let number = found.head.number;
                return Err(JournalOpenError::Damaged(format!(
                    "log frame {missing} is unreadable, although it was flushed to disk before frame {number}"
                )));
            }
        }

        at += bytes.len() as u64;
    }

    Ok(())
}
