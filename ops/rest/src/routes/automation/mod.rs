//! Rules, filters, series, sinks, behaviours, alarms, mutes, reminders and reports.

pub(crate) mod alarms;
pub(crate) mod behaviours;
pub(crate) mod definitions;
mod description;
pub(crate) mod edits;
mod mutes;
pub(crate) mod reminders;
mod report;
mod report_csv;
pub(crate) mod rule_test;
pub(crate) mod series;
pub(crate) mod sinks;
mod warnings;

use crate::route::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    let named = [
        behaviours::routes(),
        definitions::routes(),
        edits::routes(),
        mutes::routes(),
        reminders::routes(),
        report::routes(),
        rule_test::routes(),
        series::routes(),
        sinks::routes(),
    ];
    named.into_iter().flatten().map(description::with_name_parameter).chain(alarms::routes()).collect()
}
