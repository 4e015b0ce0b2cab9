//! The rule by which a site goes to its nearest cell: plain functions over measurements and the monotonic clock.
//!
//! A report is acknowledged after two round trips: from the store to the cell's leader, and from there to the nearest other voter. Their sum is the
//! site's **distance** to the cell.
//!
//! **Invariant:** a site that has found its place moves only to a cell that every survey of [`NEARER_FOR`](crate::limits::NEARER_FOR) found nearer by
//! the margin, and at most once in [`REST_AFTER_MOVE`](crate::limits::REST_AFTER_MOVE). A new leader knows no surveys, and so waits anew.

mod redirects;
mod rule;
#[cfg(test)]
mod spread_tests;
#[cfg(test)]
mod tests;
mod turns;

pub(crate) use redirects::RedirectStreak;
pub(crate) use rule::{CellRoundTrips, PlacementDecision, PlacementHistory, SurveyTrend};
pub(crate) use turns::{is_survey_due, requests_of_look};
