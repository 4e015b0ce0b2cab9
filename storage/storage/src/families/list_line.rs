//! The lines of price lists that select twins by tags. The lines stay in the registry until the list's bulk change has
//! resolved them to twins.
//!
//! Key: the change's number, eight bytes, big-endian, then the line's value in each key column, prefixed by one length
//! byte. Key format version 1.

use bytes::Bytes;

use super::Family;

/// The key family that this module describes.
pub const FAMILY: Family = Family::ListLine;

/// The key of a line's row. `cells` are the line's values in the key columns, each of at most 255 bytes.
pub fn key<'a>(change: u64, cells: impl IntoIterator<Item = &'a str>) -> Bytes {
    let mut key = change.to_be_bytes().to_vec();
    for cell in cells {
        key.push(cell.len() as u8);
        key.extend_from_slice(cell.as_bytes());
    }
    key.into()
}

/// The prefix of the keys of a change's lines.
pub fn prefix(change: u64) -> Bytes {
    key(change, [])
}
