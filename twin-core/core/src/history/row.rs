//! The row that holds a twin's history.
//!
//! **Invariant:** the row has at most [`HISTORY_ENTRIES_MAX`] entries and [`HISTORY_BYTES_MAX`] bytes, and always
//! contains the latest entry.

use bytes::Bytes;

use super::{HistoryEntry, NewHistoryEntry};
use crate::limits::{HISTORY_BYTES_MAX, HISTORY_ENTRIES_MAX};
use crate::numbers::Incarnation;
use crate::recovery::CounterRaise;
use crate::rows::{FORMAT, encode};

/// Maximum size of the row excluding its entries, in bytes: the format, the incarnation, and two array lengths.
const ROW_OVERHEAD_BYTES: usize = 14;
/// Maximum size of an entry's length prefix, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 3;

crate::record! {
    /// The history of one incarnation of a twin.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct History {
        /// The incarnation that the entries belong to. A stored row may belong to a deleted twin, and is then hidden.
        incarnation: Incarnation,
        /// The entries, oldest first. Each is encoded separately, so that appending does not have to decode existing
        /// entries.
        entries: Vec<Bytes>,
    }
}

/// Why a stored history cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The row is empty, or was written by a newer release.
    #[error("the twin's history is not in format {FORMAT}: upgrade the node")]
    Format,
    /// The row or one of its entries cannot be decoded.
    #[error("the twin's stored history is corrupt: {0}")]
    Damaged(#[from] rmp_serde::decode::Error),
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, HistoryError> {
    Ok(rmp_serde::from_slice(bytes.strip_prefix(&[FORMAT]).ok_or(HistoryError::Format)?)?)
}

impl History {
    /// Reads an incarnation's history from its row. The history is empty if there is no row, or the row belongs to
    /// another incarnation.
    pub fn of_incarnation(incarnation: Incarnation, row: Option<&[u8]>) -> Result<Self, HistoryError> {
        let stored: Option<Self> = row.map(decode).transpose()?;
        Ok(stored.filter(|stored| stored.incarnation == incarnation).unwrap_or_default())
    }

    /// Decodes the entries, oldest first.
    pub fn entries(&self) -> Result<Vec<HistoryEntry>, HistoryError> {
        self.entries.iter().map(|entry| decode(entry)).collect()
    }

    /// Appends an entry, and returns the encoded row. Shortens the entry if it is too large by itself, and drops the
    /// oldest entries that no longer fit.
    pub fn append(mut self, NewHistoryEntry { incarnation, mut entry, inherited, .. }: NewHistoryEntry) -> Bytes {
        const ROOM: usize = HISTORY_BYTES_MAX - ROW_OVERHEAD_BYTES;
        if !inherited.is_empty() {
            self.entries = inherited.iter().map(encode).collect();
        }

        let weight = |entry: &Bytes| entry.len() + ENTRY_OVERHEAD_BYTES;
        let mut encoded = encode(&entry);
        if weight(&encoded) > ROOM {
            entry.shorten();
            encoded = encode(&entry);
        }
        self.entries.push(encoded);
        let mut bytes = 0;
        let fitting = self.entries.iter().rev().take(HISTORY_ENTRIES_MAX).take_while(|entry| {
            bytes += weight(entry);
            bytes <= ROOM
        });
        let dropped = self.entries.len() - fitting.count();
        self.entries.drain(..dropped);
        self.incarnation = incarnation;
        // Copy to drop spare capacity, since memory budgets count a row by its length.
        Bytes::copy_from_slice(&encode(&self))
    }

    /// Raises the incarnation number in an encoded row for a later lineage. The entries keep the version numbers that
    /// clients saw.
    pub fn raised(row: &[u8], raise: CounterRaise) -> Result<Bytes, HistoryError> {
        let history: Self = decode(row)?;
        Ok(encode(&Self { incarnation: Incarnation::new(raise.number(history.incarnation.get())), ..history }))
    }
}
