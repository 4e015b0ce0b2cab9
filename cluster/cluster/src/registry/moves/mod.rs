//! A site moves from one cell to another, with its twins, gateways and lists, and all that lets its MQTT devices in.
//!
//! The leader of the first cell drives it, by the [rules](crate::registry::directory::moves) and the registry's row, which says how far a move is; a new
//! leader goes on from there. It asks the leaders of both cells for one thing after the other, each of which may be asked for twice:
//!
//! 1. The new cell copies the blocks of series (`blocks`). Then the old cell answers `busy` for the site from now on, waits for what is under way, and commits a seal (`old_cell`).
//! 2. The new cell copies the rows, part by part, into rows that nobody reads, and raises its floors (`new_cell`).
//! 3. The registry gives the site to the new cell, at a higher epoch. Until then the move can be cancelled.
//! 4. The new cell puts the rows in their places, the site's own last, and serves it.
//! 5. The old cell sends the site's gateways on, and deletes its rows once all nodes of the new one have them. No observer hears of that: the twins live on.
//!
//! **Invariant:** what was acknowledged is in the copy. The seal stands behind all of it in the old cell's log, and the copy is read behind the
//! seal.
//!
//! The site is closed to writes while it is copied, because a copy under writes would lose some of them or revive deleted twins. Only series blocks,
//! which can outweigh all other rows, are copied earlier.

mod blocks;
mod driver;
mod holds;
mod new_cell;
mod old_cell;
mod parts;
mod requests;
mod tasks;

pub(crate) use blocks::BlockWatches;
pub use driver::MoveBreakpoint;
pub(crate) use driver::{MoveSignals, drive_moves};
pub use holds::SiteHold;
pub(crate) use tasks::{MoveTask, SiteMoveLocks};
