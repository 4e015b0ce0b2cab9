//! `POST /api/v1/backup` with several cells. The rows of all cells are merged as if from one, so that the backup
//! restores into the first cell of a new cluster.
//!
//! The first cell's leader is the [`coordinator`]. It drives each cell's leader through the steps of its [`part`], and
//! the [`assembler`] merges the rows into one file:
//!
//! 1. The cells are copied one after the other. Each keeps track of the rows that change afterwards.
//! 2. All cells pause their transfers of devices and messages between sites, and the first cell pauses claims of twin
//!    ids (the *holds*). Each cell fixes the point in time that the backup shows (its *point*), the first cell last.
//!    Then the holds end.
//! 3. Each cell sends the rows that changed between its copy and its point.
//! 4. The rows that one cell has deleted are read from the other cells' points, since their twin may have moved there.
//!
//! **Invariant:** no device, twin id or message passes between cells from the first point to the last. So each is in
//! exactly one part. A site's move cannot be paused so briefly, and fails the backup instead.
//!
//! **Invariant:** the registry in the backup is never older than another cell's part.
//!
//! **Invariant:** no hold waits for the client.

mod assembler;
mod coordinator;
mod part;

pub(crate) use coordinator::back_up_all_cells;
pub(crate) use part::{OpenParts, PartRequest, continues_backup};
