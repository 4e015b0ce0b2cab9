//! Zero-copy decoding: byte strings become slices of the record that contains them.
//!
//! Startup replays every entry since the last checkpoint, and most of their rows are overwritten by later entries
//! before they are read. So decoding an entry does not allocate buffers for a row's key and value; a caller that keeps
//! a key or value must copy it.

use std::cell::RefCell;
use std::fmt;
use std::mem::DropGuard;

use bytes::Bytes;
use serde::de::{Deserializer, Visitor};
use serde::{Deserialize, Serialize};

thread_local! {
    /// The record that this thread decodes.
    static RECORD: RefCell<Option<Bytes>> = const { RefCell::new(None) };
}

/// Runs `decode`, during which [`bytes()`] returns slices of `record` instead of copies.
pub(crate) fn within<T>(record: &Bytes, decode: impl FnOnce() -> T) -> T {
    let _reset = DropGuard::new((), |()| RECORD.set(None));
    RECORD.set(Some(record.clone()));
    decode()
}

/// Returns the bytes as a slice of the current record, if they lie within it.
fn shared(bytes: &[u8]) -> Option<Bytes> {
    RECORD.with_borrow(|record| {
        let record = record.as_ref()?;
        let from = bytes.as_ptr().addr().checked_sub(record.as_ptr().addr())?;
        let to = from.checked_add(bytes.len())?;
        (to <= record.len()).then(|| record.slice(from..to))
    })
}

struct SharedBytesVisitor;

impl<'de> Visitor<'de> for SharedBytesVisitor {
    type Value = Bytes;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("byte string")
    }

    fn visit_borrowed_bytes<E>(self, bytes: &'de [u8]) -> Result<Bytes, E> {
        Ok(shared(bytes).unwrap_or_else(|| Bytes::copy_from_slice(bytes)))
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Bytes, E> {
        Ok(Bytes::copy_from_slice(bytes))
    }

    fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Bytes, E> {
        Ok(bytes.into())
    }
}

/// Deserializes a byte string, for `deserialize_with`.
pub(crate) fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    deserializer.deserialize_bytes(SharedBytesVisitor)
}

/// Deserializes an optional byte string, for `deserialize_with`.
pub(crate) fn optional_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Bytes>, D::Error> {
    #[derive(Deserialize, Serialize)]
    #[serde(transparent)]
    struct SharedBytes(#[serde(deserialize_with = "bytes")] Bytes);
    Ok(Option::<SharedBytes>::deserialize(deserializer)?.map(|inner| inner.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::entry::RowChange;
    use crate::families::Family;

    fn row() -> RowChange {
        RowChange::put(Family::TwinHot, Bytes::from_static(b"label-1"), Bytes::from(vec![7; 500]))
    }

    #[test]
    fn decoded_rows_share_the_record_buffer() {
        let rows = vec![row(), RowChange::delete(Family::Home, Bytes::from_static(b"label-2"))];
        let record = Bytes::from(codec::encode(&rows, 0).expect("rows encode"));
        let decode = || codec::decode::<Vec<RowChange>>(&record).expect("it was just written");
        let decoded = within(&record, decode);
        assert_eq!(decoded, rows);
        let value = decoded[0].value.as_ref().expect("it was put");
        assert!(record.as_ptr_range().contains(&value.as_ptr()), "not copied");
        assert!(record.as_ptr_range().contains(&decoded[1].key.as_ptr()), "not copied");
        assert_eq!(decode(), rows, "and by itself it is copied");
    }

    #[test]
    fn bytes_outside_the_shared_record_are_copied() {
        let (record, other) = (Bytes::from(vec![0; 64]), codec::encode(&row(), 0).expect("rows encode"));
        let decoded: RowChange = within(&record, || codec::decode(&other).expect("it was just written"));
        assert_eq!(decoded, row());
    }
}
