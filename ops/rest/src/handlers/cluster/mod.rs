//! Routes for nodes, cells, certificates and backups.

pub(crate) mod backup;
pub(crate) mod cells;
pub(crate) mod certificates;
pub(crate) mod last_backup;
pub(crate) mod nodes;
pub(crate) mod round_trips;

use crate::declaration::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [backup::routes(), cells::routes(), certificates::routes(), nodes::routes(), round_trips::routes()].concat()
}
