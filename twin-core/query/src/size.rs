//! Counts the bytes of a result before they are allocated.
//!
//! **Invariant:** each size here is an upper bound on both the memory and the JSON length. A query can select one value
//! hundreds of times, so each copy is counted before it is kept. The only memory not counted is the one field that is
//! currently being read.

use twin_core::value::{Members, Value};

use crate::error::QueryResultError;
use crate::limits::ANSWER_BYTES_MAX;

/// The allocator's overhead per allocation.
const ALLOCATION_BYTES: usize = 16;
/// The capacity of a `BTreeMap` node. In a map with several nodes, each is at least half full.
const NODE_MEMBERS: usize = 11;
const NODE_BYTES: usize = ALLOCATION_BYTES + 16 + NODE_MEMBERS * size_of::<(Box<str>, Value)>();

/// The bytes counted so far for a result, or for one of its rows.
#[derive(Debug, Default)]
pub(crate) struct ByteBudget {
    used: usize,
}

impl ByteBudget {
    /// Counts bytes that are about to be allocated.
    ///
    /// # Errors
    /// [`QueryResultError::Bytes`] if the total exceeds [`ANSWER_BYTES_MAX`].
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), QueryResultError> {
        self.used = self.used.saturating_add(bytes);
        if self.used > ANSWER_BYTES_MAX { Err(QueryResultError::Bytes) } else { Ok(()) }
    }

    /// Returns previously charged bytes to the budget after they are freed.
    pub(crate) fn refund(&mut self, bytes: usize) {
        self.used -= bytes;
    }
}

/// An upper bound on the size of a row of selected fields, both in memory and as JSON, in bytes.
pub fn row_bytes(row: &Members) -> usize {
    map_bytes(row.len()) + row.iter().map(|(name, value)| name_bytes(name) + value_bytes(value)).sum::<usize>()
}

/// Size of a row with this many columns, without their names and values.
pub(crate) fn map_bytes(columns: usize) -> usize {
    let nodes = if columns <= NODE_MEMBERS { 1 } else { 1 + columns / (NODE_MEMBERS / 2) };
    nodes * NODE_BYTES
}

/// Size of a column's name, which every row repeats.
pub(crate) fn name_bytes(name: &str) -> usize {
    ALLOCATION_BYTES + name.len() + escape_bytes(name)
}

/// Size of a value's heap data in bytes, plus the bytes that escapes add to its JSON.
pub fn value_bytes(value: &Value) -> usize {
    value.heap_bytes() + escapes_in(value)
}

fn escapes_in(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => escape_bytes(text),
        Value::Array(items) => items.iter().map(escapes_in).sum(),
        Value::Object(members) => members.iter().map(|(name, member)| escape_bytes(name) + escapes_in(member)).sum(),
    }
}

/// Bytes that JSON's escapes add to a text.
fn escape_bytes(text: &str) -> usize {
    let added = |byte| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 1,
        0..0x20 => 5,
        _ => 0,
    };
    text.bytes().map(added).sum()
}
