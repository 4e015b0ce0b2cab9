//! The data in an entry of a group's log: the new values (after-images) of rows, and the entry's position in its term's
//! chain.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::families::Family;
use crate::limits::{ENTRY_BYTES_MAX, ENTRY_ROW_OVERHEAD_BYTES, KEY_BYTES_MAX};
use crate::sharing;

/// An entry's position in its group's chain: the term of the leader that created it, and its number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChainLink {
    /// Term of the leader that made the entry. It must be the term of the entry's log id.
    pub term: u64,
    /// The entry's number within the term. Consecutive, except that barriers may skip numbers.
    pub n: u64,
}

impl ChainLink {
    /// The link after this one in the same term.
    #[must_use]
    pub const fn next(self) -> Self {
        Self { term: self.term, n: self.n + 1 }
    }
}

impl fmt::Display for ChainLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}, {})", self.term, self.n)
    }
}

/// The after-image of a changed row: its complete new value, or its deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowChange {
    /// The key family.
    pub family: Family,
    /// The key within group and family, made by the family's `key`.
    #[serde(deserialize_with = "sharing::bytes")]
    pub key: Bytes,
    /// The whole value; `None` deletes the row.
    #[serde(deserialize_with = "sharing::optional_bytes")]
    pub value: Option<Bytes>,
}

impl RowChange {
    /// A change that sets the row's value.
    pub fn put(family: Family, key: Bytes, value: Bytes) -> Self {
        Self { family, key, value: Some(value) }
    }

    /// A change that deletes the row.
    pub fn delete(family: Family, key: Bytes) -> Self {
        Self { family, key, value: None }
    }

    /// Bytes that the row counts towards [`ENTRY_BYTES_MAX`].
    pub fn size_bytes(&self) -> u64 {
        (self.key.len() + self.value.as_ref().map_or(0, Bytes::len)) as u64 + ENTRY_ROW_OVERHEAD_BYTES
    }
}

/// The change that an entry makes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryChange {
    /// Starts the chain in a new term, or restarts it after an entry that was refused or has an unknown outcome.
    /// Changes no row.
    Barrier,
    /// The row changes of one batch. Reference-counted, so that the log, replication and the state share one copy.
    Batch(Arc<Vec<RowChange>>),
}

/// The reason why an entry's rows are invalid. Checked when a batch is built, and when an entry is decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The batch is too large.
    #[error("a batch of {size_bytes} bytes exceeds the log entry limit of {ENTRY_BYTES_MAX} bytes: split it")]
    TooLarge {
        /// The entry's size, see [`RowChange::size_bytes`].
        size_bytes: u64,
    },
    /// A key is empty or too long.
    #[error("a row key must have 1 to {KEY_BYTES_MAX} bytes, but a key of record type {family} has {length}")]
    Key {
        /// The family of the row.
        family: Family,
        /// The key's length, in bytes.
        length: usize,
    },
}

/// The data of one entry. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "UncheckedEntryData")]
pub struct EntryData {
    chain: ChainLink,
    change: EntryChange,
}

/// An entry's data as read from a disk or a peer, before its bounds are checked.
#[derive(Deserialize)]
struct UncheckedEntryData {
    chain: ChainLink,
    change: EntryChange,
}

impl TryFrom<UncheckedEntryData> for EntryData {
    type Error = EntryError;

    fn try_from(unchecked: UncheckedEntryData) -> Result<Self, EntryError> {
        let UncheckedEntryData { chain, change } = unchecked;
        if let EntryChange::Batch(rows) = &change {
            check(rows)?;
        }
        Ok(Self { chain, change })
    }
}

fn check(rows: &[RowChange]) -> Result<(), EntryError> {
    let size_bytes: u64 = rows.iter().map(RowChange::size_bytes).sum();
    if size_bytes > ENTRY_BYTES_MAX {
        return Err(EntryError::TooLarge { size_bytes });
    }
    match rows.iter().find(|row| row.key.is_empty() || row.key.len() > KEY_BYTES_MAX) {
        Some(row) => Err(EntryError::Key { family: row.family, length: row.key.len() }),
        None => Ok(()),
    }
}

impl EntryData {
    /// A barrier.
    pub fn barrier(chain: ChainLink) -> Self {
        Self { chain, change: EntryChange::Barrier }
    }

    /// A batch of rows, applied in order.
    pub fn batch(chain: ChainLink, rows: Vec<RowChange>) -> Result<Self, EntryError> {
        check(&rows)?;
        Ok(Self { chain, change: EntryChange::Batch(Arc::new(rows)) })
    }

    /// The entry's position in the chain.
    pub fn chain(&self) -> ChainLink {
        self.chain
    }

    /// The change that the entry makes.
    pub fn change(&self) -> &EntryChange {
        &self.change
    }

    /// The total size of the entry's rows, in bytes; see [`RowChange::size_bytes`].
    pub fn size_bytes(&self) -> u64 {
        match &self.change {
            EntryChange::Barrier => 0,
            EntryChange::Batch(rows) => rows.iter().map(RowChange::size_bytes).sum(),
        }
    }
}

impl fmt::Display for EntryData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.change {
            EntryChange::Barrier => write!(f, "barrier {}", self.chain),
            EntryChange::Batch(rows) => write!(f, "batch {} of {} rows", self.chain, rows.len()),
        }
    }
}

/// The result of applying a committed entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[must_use = "an entry that was refused changed nothing"]
pub enum ApplyOutcome {
    /// The entry's rows are now part of the state.
    Applied,
    /// The entry did not continue the chain, and changed nothing.
    ChainRefused {
        /// The link that a batch would have needed. It is also the lowest link that a barrier may have.
        expected: ChainLink,
        /// The link that the entry had.
        got: ChainLink,
    },
}
