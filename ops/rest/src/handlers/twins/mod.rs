//! Routes for twins: documents, sections, alarms, history, methods, events, device swaps, queries and transactions.

pub(crate) mod alarms;
pub(crate) mod delta;
pub(crate) mod documents;
pub(crate) mod events;
pub(crate) mod events_filter;
pub(crate) mod history;
pub(crate) mod methods;
pub(crate) mod queries;
mod release;
pub(crate) mod sections;
pub(crate) mod steer;
pub(crate) mod swaps;
pub(crate) mod transactions;
pub(crate) mod twin_formats;
pub(crate) mod wait;

use crate::declaration::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [
        documents::routes(),
        alarms::routes(),
        delta::routes(),
        events::routes(),
        history::routes(),
        methods::routes(),
        queries::routes(),
        release::routes(),
        sections::routes(),
        swaps::routes(),
        transactions::routes(),
    ]
    .concat()
}
