//! Turns of a cell's sites: when each is surveyed, and which one moves next.

use std::time::Duration;

use super::rule::PlacementHistory;
use crate::limits::{NEW_SITE_SURVEYS, SURVEY_INTERVAL};

/// Is it time for a site's next survey, `age` after the last of `asked`? A new site is surveyed at each look, for as long as that may lead to a verdict.
pub(crate) fn is_survey_due(standing: PlacementHistory, asked: u32, age: Duration) -> bool {
    standing == PlacementHistory::New && asked < 10 * NEW_SITE_SURVEYS || age >= SURVEY_INTERVAL
}

/// Chooses the requests of one look from all that the rule wants, each with the time of its last try: the move that has waited longest, then all
/// sites that stay.
pub(crate) fn requests_of_look<T>(wanted: Vec<(Duration, T)>, stays: impl Fn(&T) -> bool) -> Vec<T> {
    let (stay, go): (Vec<_>, Vec<_>) = wanted.into_iter().partition(|(_, request)| stays(request));
    let next = go.into_iter().min_by_key(|(tried_at, _)| *tried_at);
    next.into_iter().chain(stay).map(|(_, request)| request).collect()
}
