//! `/api/v1/changes`: changes of many twins, each with a state of its own.
//!
//! [`plan`] reads what is to be done, [`list`] takes the twins where each has values of its own, [`view`] shows how far it is, and [`routes`] are the handlers.

pub(crate) mod list;
mod method;
mod plan;
pub(crate) mod preview;
pub(crate) mod routes;
mod view;
