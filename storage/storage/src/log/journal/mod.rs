//! The journal: the logs of all groups on disk, as frames appended to one file.
//!
//! `log.journal` has a header, followed by *slots* (segments) of equal size. Frames are appended to one slot at a time.
//! When a frame does not fit, writing continues in a slot without live entries, or in a new one at the end of the file.
//! So writes are sequential and mostly overwrite old space, and a durable round costs one write and one fsync. (A
//! B-tree commit needs several scattered writes, and takes ten times as long.)
//!
//! - A slot starts with a frame that holds the metadata of every group ([`LogMetadata`]). So recovery needs only the
//!   newest slot, and the other slots that hold unpurged entries.
//! - Frames are numbered. The log ends before the first frame that is missing or corrupt.
//! - **Invariant:** the loss of a durable frame is never mistaken for a torn write if a later frame vouches for it.
//!   Each frame records the last frame that was durable when it was written. If a frame past the apparent end records a
//!   missing frame as durable, the file is refused as corrupt.
//! - **Invariant:** frames that a crash left half-written are never mistaken for those written later in their place.
//!   Each *opening* of the file has a number, which is durable before its first frame, and opening numbers never
//!   decrease from frame to frame.
//! - **Invariant:** a slot is started only when all earlier frames are durable, and is reused only when its entries are
//!   durably purged, truncated or relocated.
//! - A slot's blocks are preallocated if the file system supports that, and one unused slot is kept as a spare. So an
//!   existing log has space for votes and barriers even on a full disk.
//! - Frames start at sector boundaries, so that no write touches a sector with durable data.
//!
//! **A tail that is missing entirely** cannot be detected from the file, because trailing zeros look like space that
//! was never written. So `state.redb` records the last durable frame at each checkpoint, and at least once a minute by
//! default. A journal that ends before that frame is refused, whether it is an older copy or its tail was overwritten.
//! A shutdown also records the frame in `log.redb`, to detect an older journal that comes with an equally old state
//! file.
//!
//! Writes acknowledged since that record (up to a minute's worth after a crash, none after a shutdown) are known only
//! to the journal. If just those are zeroed, or an older copy lacks just those, they are lost silently. Detecting that
//! would need a durable mark outside the file for each round, and so a second fsync.

mod file;
mod frame;
mod header;
mod place;
mod recovery;
mod roots;

pub(crate) use file::Journal;
pub(super) use frame::{JournalFrameBuilder, JournalItemKind};
pub(super) use place::EntryLocation;
pub(super) use recovery::OpenedJournal;
pub(super) use roots::LogMetadata;
