//! A redb file with a checksum for each page, verified whenever the page is read from disk.
//!
//! redb has its own checksums, but verifies them only when it repairs a file. A bit that flips at rest would therefore
//! silently lose a row or change a value. [`ChecksummedFile`] sits between redb and the file, and reports corruption as
//! a [`ChecksumMismatch`].
//!
//! The checksums are in separate blocks, because storing a checksum with its page would make the page span two disk
//! blocks.
//!
//! # Why a power failure does not look like corruption
//!
//! A checksum is stored apart from its page, so a power failure may persist one without the other. That is safe,
//! because redb never overwrites a page that is reachable from its last durable commit, and reads only such pages after
//! a crash:
//!
//! - checksums are written before the sync that makes their pages durable, so every page of a durable commit has its
//!   checksum;
//! - rewriting a block of checksums leaves the bytes for unchanged pages the same, so a torn write cannot damage their
//!   checksums;
//! - only redb's header is overwritten in place, and its checksum is stored next to it, in the same cache line (see the
//!   `place` module).
//!
//! This relies on redb's two-phase commit, which quick-repair implies: **enable quick-repair on every commit to such a
//! file.** With one-phase commit, redb reads both of the last two commits after a crash to find the complete one, and a
//! torn commit may fail its checksum.

mod damage;
mod file;
mod place;
mod plain;
mod sums;

pub use damage::{ChecksumMismatch, FirstChecksumMismatch};
pub use file::ChecksummedFile;
pub use plain::{copy_plain, is_plain};
