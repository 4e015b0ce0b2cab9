//! Measurements of clusters with several cells. Each command has a file: [`site_move`], [`failover`], [`load`], [`nearest`]; `operator` makes cells and
//! places sites.

pub(crate) mod args;
pub(crate) mod failover;
pub(crate) mod load;
pub(crate) mod nearest;
pub(crate) mod operator;
pub(crate) mod site_move;
