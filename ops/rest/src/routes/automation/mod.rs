//! Routes for rules, filters, series, sinks, behaviours, alarms, mutes, reminders and reports.

mod alarm_page;
mod alarm_test;
pub(crate) mod alarms;
pub(crate) mod behaviours;
mod calls;
mod config_test;
mod coverage;
pub(crate) mod definitions;
mod description;
pub(crate) mod edits;
mod mutes;
mod people_description;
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

use crate::route::Route;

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
        .map(description::with_name_parameter)
        .chain(alarms::routes())
        .chain(alarm_page::routes())
        .chain(alarm_test::routes())
        .collect()
}
