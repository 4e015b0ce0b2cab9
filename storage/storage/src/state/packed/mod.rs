//! Packed twins: a write-through cache of twins' rows, from which a leader activates a twin without reading the file.
//!
//! **Invariant:** a packed twin equals the twin's applied rows. It is inserted and changed under the lock under which entries are applied, so
//! it does not matter who wrote a row, or whether a chain broke.

mod load;
mod table;
mod twin;

pub(super) use table::PackedTwins;
pub use twin::StoredTwin;
