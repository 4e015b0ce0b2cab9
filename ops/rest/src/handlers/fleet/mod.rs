//! Routes for the enrolment of boxes, and for tunnels to them.

pub(crate) mod enrolment;
pub(crate) mod tunnels;

use crate::declaration::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [enrolment::routes(), tunnels::routes()].concat()
}
