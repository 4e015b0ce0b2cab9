//! Scheduling for a cell's sites: when each site is surveyed, and which site moves next.

use std::time::Duration;

use super::rule::PlacementHistory;
use crate::limits::{NEW_SITE_SURVEYS, SURVEY_INTERVAL};

/// Whether a site's next survey is due. `asked` is the number of surveys sent so far, and `age` is the time since the
/// last survey. A new site is surveyed in every round until `asked` reaches a limit; otherwise, surveys are
/// `SURVEY_INTERVAL` apart.
pub(crate) fn is_survey_due(standing: PlacementHistory, asked: u32, age: Duration) -> bool {
    standing == PlacementHistory::New && asked < 10 * NEW_SITE_SURVEYS || age >= SURVEY_INTERVAL
}

/// Chooses one round's requests from `wanted`, which pairs each request with the time of its last attempt. Returns the
/// move that has waited longest, followed by all requests that keep a site in its current cell.
pub(crate) fn requests_of_round<T>(wanted: Vec<(Duration, T)>, stays: impl Fn(&T) -> bool) -> Vec<T> {
    let (stay, go): (Vec<_>, Vec<_>) = wanted.into_iter().partition(|(_, request)| stays(request));
    let next = go.into_iter().min_by_key(|(tried_at, _)| *tried_at);
    next.into_iter().chain(stay).map(|(_, request)| request).collect()
}
