//! `/api/v1/changes`: bulk changes of many twins, each with its own stored progress.
//!
//! [`plan`] parses a change's plan, [`list`] and [`list_file`] receive uploaded lists of twins, [`view`] renders its
//! progress, and [`control`] has the other handlers.

pub(crate) mod control;
pub(crate) mod list;
pub(crate) mod list_file;
mod method;
mod plan;
pub(crate) mod preview;
mod view;

use crate::declaration::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [control::routes(), list::routes(), list_file::routes(), preview::routes()].concat()
}
