//! The rows of one twin, as returned to readers and as packed in memory.

use std::borrow::Borrow;
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use twin_core::rows::TwinRows;

use crate::families::RowType;
use crate::limits::PACKED_COLD_BYTES_MAX;

/// The row types that make up a twin. Each row's key is its type's prefix and the twin's id.
pub(super) const ROW_TYPES: [RowType; 7] = [
    RowType::TWIN_HOT,
    RowType::HOME,
    RowType::TWIN_HEAD,
    RowType::TWIN_DESIRED,
    RowType::TWIN_MARKS,
    RowType::TWIN_ALARMS,
    RowType::AGENDA,
];
pub(super) const HOT: usize = 0;
pub(super) const HOME: usize = 1;
const HEADER_BYTES: usize = ROW_TYPES.len() * size_of::<u16>();

/// A value for each of [`ROW_TYPES`].
pub(super) type Rows<T> = [Option<T>; ROW_TYPES.len()];

/// A twin's rows at one entry boundary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredTwin {
    /// The twin's own rows.
    pub rows: TwinRows,
    /// The twin's automation row: its reminders, rule states and alarms.
    pub agenda: Option<Bytes>,
    /// Whether the twin has stayed packed since an earlier load, so that its rows are known to be readable.
    pub is_reloaded: bool,
}

impl StoredTwin {
    pub(super) fn new([hot, home, head, desired, marks, alarms, agenda]: Rows<Bytes>, is_reloaded: bool) -> Self {
        Self { rows: TwinRows { home, hot, head, desired, marks, alarms }, agenda, is_reloaded }
    }
}

/// A twin's id and all its rows except the hot row, in one allocation. A header holds each row's end offset, and the id
/// takes the hot row's position. Equality and hashing use only the id.
pub(super) struct ColdRows(Box<[u8]>);

impl ColdRows {
    /// Packs the rows. Returns `None` if the twin does not exist or is too large, or if a row is empty, which this
    /// encoding would read as absent.
    pub(super) fn new<'a>(id: &'a [u8], mut rows: Rows<&'a [u8]>) -> Option<Self> {
        rows[HOME]?;
        rows[HOT] = Some(id);
        let size = HEADER_BYTES + rows.iter().flatten().map(|row| row.len()).sum::<usize>();
        if size > usize::from(PACKED_COLD_BYTES_MAX) || rows.iter().flatten().any(|row| row.is_empty()) {
            return None;
        }
        let mut bytes = Vec::with_capacity(size);
        bytes.resize(HEADER_BYTES, 0);
        for (at, row) in rows.into_iter().enumerate() {
            bytes.extend_from_slice(row.unwrap_or_default());
            let end = bytes.len() as u16;
            bytes.as_chunks_mut().0[at] = end.to_ne_bytes();
        }
        Some(Self(bytes.into()))
    }

    /// Returns a copy in which the row at index `changed` is replaced; `None` if the result cannot be packed, as in
    /// `Self::new`.
    pub(super) fn with(&self, changed: usize, row: Option<&[u8]>) -> Option<Self> {
        Self::new(self.id(), std::array::from_fn(|at| if at == changed { row } else { self.row(at) }))
    }

    pub(super) fn unpack(&self, hot: &Bytes) -> Rows<Bytes> {
        std::array::from_fn(|at| if at == HOT { Some(hot.clone()) } else { self.row(at).map(Bytes::copy_from_slice) })
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.0.len()
    }

    pub(super) fn id(&self) -> &[u8] {
        self.row(HOT).unwrap_or_default()
    }

    fn row(&self, at: usize) -> Option<&[u8]> {
        let end = |at: usize| usize::from(u16::from_ne_bytes(self.0.as_chunks().0[at]));
        Some(&self.0[at.checked_sub(1).map_or(HEADER_BYTES, end)..end(at)]).filter(|row| !row.is_empty())
    }
}

impl Borrow<[u8]> for ColdRows {
    fn borrow(&self) -> &[u8] {
        self.id()
    }
}

impl Hash for ColdRows {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.id().hash(state);
    }
}

impl PartialEq for ColdRows {
    fn eq(&self, other: &Self) -> bool {
        self.id() == other.id()
    }
}

impl Eq for ColdRows {}
