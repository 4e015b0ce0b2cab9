//! Encodes a twin as rows, and loads it from them.

use std::sync::LazyLock;

use super::Twin;
use super::incarnation::{ExistingTwin, RowSizes};
use crate::alarm::Alarms;
use crate::delta::Desired;
use crate::ids::TwinId;
use crate::limits::{DECODED_BYTES_PER_ROW_BYTE, TWIN_OVERHEAD_BYTES};
use crate::mark::HighWaterMarks;
use crate::msgpack::MsgpackReader;
use crate::numbers::{Version, WallTime};
use crate::packed::Packed;
use crate::rows::{
    ChangedRows, FORMAT, HeadRow, HomeRow, HotRow, RowError, RowImages, RowKind, TwinRows, decode, encode,
};
use crate::section::validity::is_certainly_valid;
use crate::section::{Section, SectionKind, Tags, Versioned};
use bytes::Bytes;

impl Twin {
    /// Loads a twin from its rows. The twin exists only if it has a home row.
    pub fn load(id: TwinId, rows: TwinRows) -> Result<Self, RowError> {
        Self::decode(id, &rows, false)
    }

    /// Loads a twin from rows that [`Self::load`] has accepted before, or that a twin has encoded. The sections stay
    /// packed and are not validated, so their first use panics if they are corrupt.
    pub fn reload(id: TwinId, rows: TwinRows) -> Result<Self, RowError> {
        Self::decode(id, &rows, true)
    }

    fn decode(id: TwinId, rows: &TwinRows, is_checked: bool) -> Result<Self, RowError> {
        let Some(home) = rows.get(RowKind::Home) else {
            return Ok(Self::absent(id));
        };

        let home: HomeRow = decode(RowKind::Home, home)?;
        let row = |kind| rows.get(kind).ok_or(RowError::Missing { row: kind });
        let head = row(RowKind::Head)?;
        let head = head_with_packed_tags(head, is_checked).map_or_else(|| decode(RowKind::Head, head), Ok)?;
        if home.incarnation != head.incarnation || head.incarnation.get() == 0 {
            return Err(RowError::Torn { home: home.incarnation, head: head.incarnation });
        }

        let existing = ExistingTwin {
            hot: HotRow::decode_with(row(RowKind::Hot)?, is_checked)?,
            head,
            desired: match &row(RowKind::Desired)?[..] {
                [FORMAT, record @ ..] if is_checked || is_desired_valid(record) => Packed::from_checked(record),
                desired => decode(RowKind::Desired, desired)?,
            },
            marks: match rows.get(RowKind::Marks) {
                Some(marks) => decode(RowKind::Marks, marks)?,
                None => HighWaterMarks::default(),
            },
            alarms: match rows.get(RowKind::Alarms) {
                Some(alarms) => decode(RowKind::Alarms, alarms)?,
                None => Alarms::default(),
            },
            row_sizes: RowSizes(RowKind::ALL.map(|kind| size(rows.get(kind)))),
        };
        Ok(Self { id, existing: Some(Box::new(existing)), hook_row: None })
    }

    /// Sets the twin's stored automation row, for
    /// [`HookedTurn::take_automation_row`](super::HookedTurn::take_automation_row).
    pub fn with_hook_row(self, row: Option<Bytes>) -> Self {
        Self { hook_row: row.map(Box::new), ..self }
    }

    /// The automation row as it was loaded, or `None` if there is none or a turn has taken it.
    pub fn hook_row(&self) -> Option<&Bytes> {
        self.hook_row.as_deref()
    }

    /// Encodes the after-images of the given rows; `None` deletes the row.
    pub fn encode(&mut self, changed: ChangedRows) -> RowImages {
        let mut row = |kind| {
            let existing = self.existing.as_deref_mut()?;
            let row = existing.row(kind);
            existing.row_sizes.0[kind as usize] = size(row.as_ref());
            row
        };
        changed.iter().map(|kind| (kind, row(kind))).collect()
    }

    /// Frees the decoded trees of `tags` and `desired`, which are decoded again when a command needs them. Returns an
    /// estimate of the twin's memory, in bytes.
    pub(crate) fn pack(&mut self) -> usize {
        let own_bytes = self.id.as_str().len() + self.hook_row.as_ref().map_or(0, |row| row.len());
        let Some(existing) = self.existing.as_deref_mut() else { return own_bytes };
        let tags = existing.head.tags.pack();
        let desired = existing.desired.pack();
        let row = |kind: RowKind| existing.row_sizes.0[kind as usize] as usize;
        let decoded = row(RowKind::Head).saturating_sub(tags) + row(RowKind::Marks) + row(RowKind::Alarms);
        let rows = row(RowKind::Hot) + tags + desired + decoded * DECODED_BYTES_PER_ROW_BYTE;
        own_bytes + size_of::<ExistingTwin>() + TWIN_OVERHEAD_BYTES + rows
    }
}

/// Decodes a head row, but leaves its tags (the third field) packed. Returns `None` if a full decode is needed to
/// determine whether the row is valid.
fn head_with_packed_tags(row: &[u8], is_checked: bool) -> Option<HeadRow> {
    static NO_TAGS: LazyLock<Bytes> =
        LazyLock::new(|| encode(&Tags::new(Version::default(), WallTime::default())).slice(1..));
    let mut reader = MsgpackReader::new(row);
    reader.pass(&[FORMAT]);
    reader.array().and_then(|_| reader.raw()).and_then(|_| reader.raw()).ok()?;
    let before = &row[..reader.at()];
    let tags = reader.raw().ok().filter(|tags| is_checked || is_certainly_valid(tags, SectionKind::Tags))?;
    let tags = Packed::from_checked(tags);
    Some(HeadRow { tags, ..decode(RowKind::Head, &[before, &NO_TAGS, reader.rest()].concat()).ok()? })
}

/// Returns whether the record is certain to decode as [`Desired`]. Validates the bytes of its section (the first
/// field), then decodes the record with an empty section substituted to check the other fields.
fn is_desired_valid(record: &[u8]) -> bool {
    static EMPTY: LazyLock<Bytes> =
        LazyLock::new(|| encode(&Section::<Versioned>::new(Version::default(), WallTime::default())).slice(1..));
    let mut reader = MsgpackReader::new(record);
    let Ok(before) = reader.array().map(|_| &record[..reader.at()]) else { return false };

    reader.raw().is_ok_and(|section| is_certainly_valid(section, SectionKind::Desired))
        && decode::<Desired>(RowKind::Desired, &[&[FORMAT], before, &EMPTY, reader.rest()].concat()).is_ok()
}

fn size(row: Option<&Bytes>) -> u32 {
    row.map_or(0, |row| row.len() as u32)
}

impl ExistingTwin {
    fn row(&mut self, kind: RowKind) -> Option<Bytes> {
        Some(match kind {
            RowKind::Home => encode(&HomeRow { site: self.head.site.clone(), incarnation: self.head.incarnation }),
            RowKind::Hot => self.hot.encode(),
            RowKind::Head => encode(&self.head),
            RowKind::Desired => encode(&self.desired),
            RowKind::Marks if self.marks.is_empty() => return None,
            RowKind::Marks => encode(&self.marks),
            RowKind::Alarms if self.alarms.is_empty() => return None,
            RowKind::Alarms => encode(&self.alarms),
        })
    }
}
