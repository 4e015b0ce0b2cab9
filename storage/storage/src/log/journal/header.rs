//! The journal's header: magic, owning node, slot layout and opening number.
//!
//! There are two copies of one page each, which are written alternately, so that one stays intact if a write is torn.

use std::io;

use redb::StorageBackend;
use serde::{Deserialize, Serialize};

use crate::limits::LOG_NUMBER_MAX;

/// File offset of the first slot.
pub(super) const SLOTS_AT: u64 = 2 * COPY_BYTES;
const COPY_BYTES: u64 = 4096;
const MAGIC: &[u8; 16] = b"twinmesh journal";
/// Format of the file. Raised with any change that an older release cannot read.
pub(crate) const JOURNAL_VERSION: u32 = 2;
/// First version whose checksum also covers the version field.
const CHECKED_VERSION_SINCE: u32 = 2;
/// Size of the magic, version, checksum and length that precede the header's content.
const PREFIX_BYTES: usize = 28;

/// The content of the journal's header. Written as a map, so that a later release can add fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JournalHeader {
    /// The opening number: starts at 1, and is incremented each time the file is opened or the header changes.
    pub(super) opening: u64,
    /// Size of a slot, in bytes.
    pub(super) slot_bytes: u64,
    /// The minimum number of slots in the file. A shorter file was truncated.
    #[serde(default)]
    pub(super) slots: u64,
    /// The node that owns the file, or `None` if no node has claimed it yet.
    pub(super) node: Option<String>,
}

/// The checksum of a header copy: CRC-32 of its format version (from `CHECKED_VERSION_SINCE` on) and its content.
fn check(version: u32, said: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    if version >= CHECKED_VERSION_SINCE {
        hasher.update(&version.to_be_bytes());
    }
    hasher.update(said);
    hasher.finalize()
}

/// The result of reading the start of the file.
#[derive(Debug)]
pub(super) enum FoundHeader {
    /// The file is empty.
    Nothing,
    Whole(JournalHeader),
    /// The header was written by a newer release, in this format version.
    Newer(u32),
    /// The file is not a journal.
    Foreign,
    /// Both copies are damaged, or the opening number is out of range.
    Damaged,
}

impl JournalHeader {
    /// Writes the header over its older copy, durably.
    pub(super) fn write(&self, file: &dyn StorageBackend) -> io::Result<()> {
        let said = rmp_serde::to_vec_named(self).map_err(io::Error::other)?;
        let mut bytes = Vec::with_capacity(PREFIX_BYTES + said.len());
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&JOURNAL_VERSION.to_be_bytes());
        bytes.extend_from_slice(&check(JOURNAL_VERSION, &said).to_be_bytes());
        bytes.extend_from_slice(&(said.len() as u32).to_be_bytes());
        bytes.extend_from_slice(&said);
        if bytes.len() as u64 > COPY_BYTES {
            return Err(io::Error::other("the node name is too long for the journal header"));
        }
        bytes.resize(COPY_BYTES as usize, 0);
        file.write((self.opening % 2) * COPY_BYTES, &bytes)?;
        Ok(file.sync_data()?)
    }

    /// Reads the newer intact copy of the header. If the other copy is corrupt or blank (as before its first write),
    /// that bad copy may have been the newer one. The opening number is then raised by two, so that frames written
    /// under the bad copy's opening number are accepted, and the next write replaces the bad copy.
    pub(super) fn read(file: &dyn StorageBackend) -> io::Result<FoundHeader> {
        let len = file.len()?;
        if len == 0 {
            return Ok(FoundHeader::Nothing);
        }

        let mut best: Option<JournalHeader> = None;
        let mut newer = None;
        let mut ours = false;
        let mut damaged = false;
        for copy in 0..2 {
            let mut bytes = vec![0; COPY_BYTES.min(len.saturating_sub(copy * COPY_BYTES)) as usize];
            file.read(copy * COPY_BYTES, &mut bytes)?;
            let Some((prefix, said)) =
                bytes.split_at_checked(PREFIX_BYTES).filter(|(start, _)| start.starts_with(MAGIC))
            else {
                damaged = true;
                continue;
            };
            ours = true;

            let number = |at: usize| u32::from_be_bytes(std::array::from_fn(|byte| prefix[at + byte]));
            let version = number(16);
            let checked = number(20);
            let length = number(24) as usize;
            let Some(said) = said.get(..length).filter(|said| check(version, said) == checked) else {
                damaged = true;
                continue;
            };

            if version > JOURNAL_VERSION {
                newer = Some(version);
                continue;
            }
            let Ok(header) = rmp_serde::from_slice::<Self>(said) else {
                damaged = true;
                continue;
            };

            if best.as_ref().is_none_or(|best| best.opening < header.opening) {
                best = Some(header);
            }
        }

        Ok(match (newer, best) {
            (Some(version), _) => FoundHeader::Newer(version),
            (None, Some(header)) if header.opening > LOG_NUMBER_MAX => FoundHeader::Damaged,
            (None, Some(header)) => {
                let opening = header.opening + if damaged { 2 } else { 0 };
                FoundHeader::Whole(Self { opening, ..header })
            }
            (None, None) if ours => FoundHeader::Damaged,
            (None, None) => FoundHeader::Foreign,
        })
    }
}
