//! Measures a [`site_move`] between cells. `operator` makes cells and places sites, and `lines` delay a store's packets.

pub(crate) mod args;
pub(crate) mod lines;
pub(crate) mod operator;
mod readings;
pub(crate) mod site_move;
