//! Routes for people and their sign-in. Roles and the sign-in settings are
//! [definitions](super::automation::definitions).

mod list;
pub(crate) mod sign_in;

use crate::declaration::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [list::routes(), sign_in::routes()].concat()
}
