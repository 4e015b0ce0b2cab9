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

use twin_core::loss::LossKind;

use crate::declaration::{Route, RouteTrait, Scope};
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

/// Each writing route that needs a token, such as `PUT /twins/{id}`, with the losses that it declares. The routes for
/// Azure's SDKs begin with `azure`. Tests build their table of losses from this list.
pub fn writing_routes() -> Vec<(String, &'static [LossKind])> {
    let azure = crate::azure::routes();
    let all = ROUTES.iter().map(|route| ("", route)).chain(azure.iter().map(|route| ("azure ", route)));
    all.filter(|(_, route)| !route.method.is_safe() && route.scope != Scope::Public && !route.has(RouteTrait::Query))
        .map(|(api, route)| (format!("{api}{} {}", route.method, route.template("")), route.loses))
        .collect()
}
