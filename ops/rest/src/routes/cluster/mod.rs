//! Nodes, cells, certificates and backups.

pub(crate) mod backup;
pub(crate) mod cells;
pub(crate) mod certificates;
pub(crate) mod nodes;
pub(crate) mod round_trips;
