//! Cheap upper bounds on encoded sizes, and the size that each interned entry is charged against the intern tables'
//! limit.

use twin_core::ids::TwinId;
use twin_core::path::Path;

/// MessagePack's longest length prefix.
const PREFIX_BYTES: usize = 5;
/// Upper bound on the size of a state or event message without its body: index, stay, sequence numbers, provenance, and
/// array and map prefixes.
pub(super) const MESSAGE_BYTES: usize = 64;
/// Upper bound on the size of a batch without its lists' elements: frame header, batch number, list prefixes and trace
/// context.
pub(super) const BATCH_BYTES: usize = 256;

fn text_bytes_max(text: &str) -> usize {
    PREFIX_BYTES + text.len()
}

/// Returns the bytes that sender and receiver both charge against [`crate::limits::INTERNED_BYTES_MAX`] for an interned
/// twin id; at least its encoded size.
pub(super) fn twin_weight_bytes(twin: &TwinId) -> usize {
    PREFIX_BYTES + twin.as_str().len()
}

/// Returns the bytes charged against [`crate::limits::INTERNED_BYTES_MAX`] for an interned path; at least its encoded
/// size.
pub fn path_weight_bytes(path: &Path) -> usize {
    PREFIX_BYTES + path.keys().iter().map(|key| text_bytes_max(key)).sum::<usize>()
}
