//! Device swaps: replacing a device with another, and moving a device to another site.
//!
//! Each swap is a sequence of ordinary conditional writes, implemented in [`replacement`] and [`relocation`]. Both
//! access twins through [`store`], which [`cluster_store`] implements for a request.
//!
//! **Invariant:** a swap's progress is recorded only in the twins, so any node can finish an interrupted swap when the
//! request is retried.

mod cluster_store;
pub(crate) mod handlers;
mod relocation;
mod replacement;
mod store;
#[cfg(test)]
mod tests;

use crate::declaration::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    handlers::routes()
}
