//! A file whose writes wait for room on the disk, so that redb, which ends with the first error, never sees one that passes.
//!
//! [`SpaceWaitingFile`] is the backend that redb is given, [`FreeSpace`] watches the disk and says whether to wait, and [`WriteWaitSwitch`] is how it waits.
//! Nodes and gateways keep their data in such files. [`hand_on_locks`] is for whatever else stands in front of a file.

mod file;
mod locks;
mod patience;

pub use file::{FreeSpace, SpaceWaitingFile};
pub use patience::WriteWaitSwitch;
#[doc(hidden)]
pub use redb;
