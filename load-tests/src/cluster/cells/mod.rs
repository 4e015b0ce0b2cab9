//! Measures a [`site_move`] between cells. The `operator` module creates cells and places sites.

pub(crate) mod args;
pub(crate) mod operator;
mod readings;
pub(crate) mod site_move;
