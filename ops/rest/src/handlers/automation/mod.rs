//! Routes for rules, filters, series, sinks, behaviours, alarms, mutes, reminders and reports.

mod alarm_page;
mod alarm_test;
pub(crate) mod alarms;
pub(crate) mod behaviours;
mod calls;
mod config_test;
mod coverage;
pub(crate) mod definitions;
pub(crate) mod edits;
pub(crate) mod losses;
mod mutes;
mod readings;
pub(crate) mod reminders;
mod report;
mod report_csv;
pub(crate) mod rule_test;
pub(crate) mod series;
pub(crate) mod sinks;
mod templates;
mod vocabulary;
mod warnings;

use utoipa::openapi::RefOr;
use utoipa::openapi::path::ParameterIn;

use crate::declaration::Route;
use crate::openapi::description::text_parameter;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    let named = [
        behaviours::routes(),
        calls::routes(),
        coverage::routes(),
        definitions::routes(),
        edits::routes(),
        mutes::routes(),
        readings::routes(),
        reminders::routes(),
        report::routes(),
        rule_test::routes(),
        series::routes(),
        sinks::routes(),
        templates::routes(),
        vocabulary::routes(),
        config_test::routes(),
    ];

    named
        .into_iter()
        .flatten()
        .map(with_name_parameter)
        .chain(alarms::routes())
        .chain(alarm_page::routes())
        .chain(alarm_test::routes())
        .collect()
}

/// Adds the OpenAPI description of the path parameter `name`, if the route's path has that parameter.
fn with_name_parameter(mut route: Route) -> Route {
    if route.path.contains("{name}") {
        route.extensions.push(|operation| {
            let what = "The name of the definition, reminder, message or call";
            let name = text_parameter("name", ParameterIn::Path, what, (1, 64, r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$"));
            operation.parameters.get_or_insert_default().push(RefOr::T(name));
        });
    }
    route
}
