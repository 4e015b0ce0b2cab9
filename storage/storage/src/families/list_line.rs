//! The lines of price lists that select twins by tags, in the registry, until their changes have found the twins.
//!
//! Key: the change's number, eight bytes, big-endian, then each key cell, prefixed by one length byte. Key format
//! version 1.

use bytes::Bytes;

use super::Family;

/// The key family that this module describes.
pub const FAMILY: Family = Family::ListLine;

/// The row of a line. Each cell has at most 255 bytes.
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
