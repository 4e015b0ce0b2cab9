//! Delivers the items of one sink: at least once, and in order for each site.
//!
//! `schedule` decides, without I/O, which site sends what and when. `actor` runs its turns, and `outlet` removes the handled items.
//!
//! **Invariants**
//! - Only applied items are sent, and only after this node has proven that it leads.
//! - An item leaves its queue after the receiver has accepted it, or it is counted in a `gap`.

mod actor;
mod alerts;
mod outlet;
mod schedule;
mod turn;

pub(crate) use actor::run;
