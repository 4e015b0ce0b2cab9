//! `/api/v1/changes`: changes of many twins, each with a state of its own.
//!
//! [`plan`] reads what is to be done, [`list`] and [`list_file`] take lists,
//! [`view`] shows how far it is, and [`control`] are the handlers.

pub(crate) mod control;
pub(crate) mod list;
pub(crate) mod list_file;
mod method;
mod plan;
pub(crate) mod preview;
mod view;

use crate::route::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [control::routes(), list::routes(), list_file::routes(), preview::routes()].concat()
}
