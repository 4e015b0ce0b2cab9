//! Measurements of clusters with several cells. Each command has a file: [`site_move`], [`failover`], [`load`], [`idle`], [`distance`], [`nearest`].
//! `operator` makes cells and places sites, and `lines` delay a store's packets.

pub(crate) mod args;
pub(crate) mod distance;
pub(crate) mod failover;
pub(crate) mod idle;
pub(crate) mod lines;
pub(crate) mod load;
pub(crate) mod nearest;
pub(crate) mod operator;
mod readings;
pub(crate) mod site_move;
