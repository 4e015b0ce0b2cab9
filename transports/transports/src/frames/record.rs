//! Records read by hand: arrays that only ever grow at the end, see [`twin_core::wire`].

use twin_core::msgpack::{MalformedMsgpack, MsgpackReader};

/// A record cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadRecord {
    #[error("{0}")]
    Malformed(#[from] MalformedMsgpack),
    #[error("malformed frame: {0} record is missing a field")]
    Short(&'static str),
}

/// Begins a record of which `known` fields are known; says how many it has.
pub(super) fn fields(reader: &mut MsgpackReader<'_>, known: usize, what: &'static str) -> Result<usize, BadRecord> {
    let fields = reader.array()?;
    if fields < known { Err(BadRecord::Short(what)) } else { Ok(fields) }
}

/// Passes over what a newer release put at its end.
pub(super) fn skip(reader: &mut MsgpackReader<'_>, values: usize) -> Result<(), MalformedMsgpack> {
    (0..values).try_for_each(|_| reader.raw().map(|_| ()))
}
