//! The encoding of rows in a backup: family (1 byte), key length (2), value length (4; all bits set for a deleted row),
//! key, value. Numbers are big-endian.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::BackupError;
use crate::families::Family;
use crate::limits::KEY_BYTES_MAX;

/// The value length that marks a deleted row.
const GONE: u32 = u32::MAX;
/// Size of the header that precedes a row's key and value.
const HEAD_BYTES: usize = 7;

/// A row in a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupRow {
    /// The key family.
    pub family: Family,
    /// The key, without the group.
    pub key: Bytes,
    /// The value; `None` deletes any earlier occurrence of the row.
    pub value: Option<Bytes>,
}

/// A chunk of rows encoded for a backup.
#[derive(Debug, Default)]
pub(super) struct RowsChunk {
    pub(super) count: u32,
    pub(super) bytes: BytesMut,
}

impl RowsChunk {
    pub(super) fn put(&mut self, family: Family, key: &[u8], value: Option<&[u8]>) {
        self.bytes.reserve(HEAD_BYTES + key.len() + value.map_or(0, <[u8]>::len));
        self.bytes.put_u8(family.number());
        self.bytes.put_u16(key.len() as u16);
        self.bytes.put_u32(value.map_or(GONE, |value| value.len() as u32));
        self.bytes.put_slice(key);
        self.bytes.put_slice(value.unwrap_or_default());
        self.count += 1;
    }
}

/// Bytes that a row takes in a backup.
pub(super) fn row_bytes(key: usize, value: usize) -> u64 {
    (HEAD_BYTES + key + value) as u64
}

/// Encodes rows for a [`super::BackupChunk::Rows`]. Lengths are not checked: the caller must keep keys within
/// `KEY_BYTES_MAX`, and values below `u32::MAX` bytes.
pub fn write_rows(rows: &[BackupRow]) -> Bytes {
    let mut chunk = RowsChunk::default();
    for BackupRow { family, key, value } in rows {
        chunk.put(*family, key, value.as_deref());
    }
    chunk.bytes.freeze()
}

/// Reads the rows of a [`super::BackupChunk::Rows`] back.
pub fn read_rows(mut bytes: Bytes) -> Result<Vec<BackupRow>, BackupError> {
    let malformed = |why: &'static str| BackupError::Malformed(why);
    let mut rows = Vec::new();
    while bytes.has_remaining() {
        if bytes.remaining() < HEAD_BYTES {
            return Err(malformed("a row is truncated"));
        }
        let number = bytes.get_u8();
        let family = Family::from_number(number).ok_or(BackupError::Family(number))?;
        let key = usize::from(bytes.get_u16());
        let value = bytes.get_u32();
        let value_bytes = if value == GONE { 0 } else { value as usize };
        if key == 0 || key > KEY_BYTES_MAX || bytes.remaining() < key.saturating_add(value_bytes) {
            return Err(malformed("a row has an invalid length"));
        }
        let key = bytes.split_to(key);
        let content = bytes.split_to(value_bytes);
        rows.push(BackupRow { family, key, value: (value != GONE).then_some(content) });
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_round_trip_and_truncated_rows_are_refused() {
        let mut chunk = RowsChunk::default();
        chunk.put(Family::TwinHot, b"label-1", Some(b"hot"));
        chunk.put(Family::Home, b"label-2", None);
        chunk.put(Family::Site, b"s", Some(b""));
        assert_eq!(chunk.count, 3);
        let bytes = chunk.bytes.freeze();
        let rows = read_rows(bytes.clone()).expect("just written");
        assert_eq!(rows.len(), 3);
        assert_eq!((rows[0].key.as_ref(), rows[0].value.as_deref()), (&b"label-1"[..], Some(&b"hot"[..])));
        assert_eq!((rows[1].family, &rows[1].value), (Family::Home, &None));
        assert_eq!(rows[2].value.as_deref(), Some(&b""[..]));
        assert_eq!(write_rows(&rows), bytes);
        let whole_rows = [7 + 7 + 3, 2 * 14 + 3, bytes.len()];
        for at in (1..bytes.len()).filter(|at| !whole_rows.contains(at)) {
            assert!(read_rows(bytes.slice(..at)).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn unknown_family_error_names_its_number() {
        let refused = read_rows(Bytes::from_static(&[99, 0, 1, 0, 0, 0, 0, b'x'])).expect_err("nobody knows it");
        assert!(refused.to_string().contains("99"), "{refused}");
    }
}
