//! Health checks and metrics.

pub(crate) mod health;
pub(crate) mod metrics;

use crate::declaration::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [health::routes(), metrics::routes()].concat()
}
