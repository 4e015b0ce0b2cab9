//! The routes of the API, in one module for each feature.

pub(crate) mod access;
pub(crate) mod automation;
pub(crate) mod bulk;
pub(crate) mod changes;
pub(crate) mod cluster;
pub(crate) mod console;
pub(crate) mod content;
pub(crate) mod fleet;
pub(crate) mod monitoring;
pub(crate) mod people;
pub(crate) mod sites;
pub(crate) mod twins;

use std::sync::LazyLock;

use crate::declaration::Route;
use crate::openapi;

/// All routes.
pub(crate) static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    [
        twins::routes(),
        bulk::routes(),
        sites::routes(),
        changes::routes(),
        automation::routes(),
        content::routes(),
        fleet::routes(),
        cluster::routes(),
        access::routes(),
        people::routes(),
        console::routes(),
        monitoring::routes(),
        openapi::pages::routes(),
    ]
    .concat()
});
