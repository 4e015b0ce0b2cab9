//! Bulk operations on twins: batches, imports and exports.

pub(crate) mod batch;
pub(crate) mod exports;

use crate::declaration::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [batch::routes(), exports::routes()].concat()
}
