//! Routes for admin tokens and the audit log.

pub(crate) mod audit;
pub(crate) mod tokens;

use crate::declaration::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [audit::routes(), tokens::routes()].concat()
}
