//! The console: its files, sign-in codes and sessions.

pub(crate) mod codes;
pub(crate) mod files;
pub(crate) mod sessions;

use crate::declaration::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [codes::routes(), files::routes(), sessions::routes()].concat()
}
