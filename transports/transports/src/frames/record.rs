//! Helpers for decoding records without serde. A record is an array that only ever grows at the end, see
//! [`twin_core::wire`].

use twin_core::msgpack::{MalformedMsgpack, MsgpackReader};

/// An error in decoding a record.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadRecord {
    #[error("{0}")]
    Malformed(#[from] MalformedMsgpack),
    #[error("malformed frame: {0} record is missing a field")]
    Short(&'static str),
}

/// Reads a record's array header, and returns the number of fields. Fails if there are fewer than `known`.
pub(super) fn fields(reader: &mut MsgpackReader<'_>, known: usize, what: &'static str) -> Result<usize, BadRecord> {
    let fields = reader.array()?;
    if fields < known { Err(BadRecord::Short(what)) } else { Ok(fields) }
}

/// Skips the fields that a newer release appended to a record.
pub(super) fn skip(reader: &mut MsgpackReader<'_>, values: usize) -> Result<(), MalformedMsgpack> {
    (0..values).try_for_each(|_| reader.raw().map(|_| ()))
}
