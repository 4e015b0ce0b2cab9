//! A file of redb's with a sum of each page, looked at whenever the page is read from the disk.
//!
//! redb has sums of its own, but looks at them only when it repairs a file. So a bit that flips at rest is a row that is gone, or another
//! value, without a word. [`ChecksummedFile`] stands between redb and the file: what is not as it was written is an error, [`ChecksumMismatch`].
//!
//! # Why a power cut is no damage
//!
//! A sum is in another place than its page, so a cut may leave one without the other. That is safe, because redb writes no page over that
//! its last durable commit leads to, and after a cut reads no other:
//!
//! - sums are written before the sync that makes their pages durable, so a durable commit leads to pages that have their sums;
//! - a block of sums is written over with the same bytes where its pages did not change, so however it is torn, those keep theirs;
//! - redb's header is the one thing that is written over in place: its sum is beside it, in the same line of the cache (`place`).
//!
//! The second condition is redb's two-phase commit, which quick-repair brings with it: **set it on each commit to such a file.**
//! With one phase redb finds out by reading which of two commits is whole, and may find the sum of a torn one wrong.

mod damage;
mod file;
mod place;
mod plain;
mod sums;

pub use damage::{ChecksumMismatch, FirstChecksumMismatch};
pub use file::ChecksummedFile;
pub use plain::{copy_plain, is_plain};
