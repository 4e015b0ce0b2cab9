//! Delivers the items of one sink: at least once, and in order for each site.
//!
//! `schedule` decides, without I/O, which site sends which items and when. `actor` runs the schedule's turns, and
//! `outlet` removes the handled items.
//!
//! **Invariants**
//! - Only applied items are sent, and only after this node has confirmed its leadership.
//! - An item leaves its queue only after the receiver has accepted it, or as a dropped item that a `gap` message
//!   counts.

mod actor;
mod alerts;
mod outlet;
mod schedule;
mod turn;

pub(crate) use actor::run;
