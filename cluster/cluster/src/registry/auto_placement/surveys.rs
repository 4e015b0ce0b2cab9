//! The first part of a site's distance to a cell: one of the site's gateways measures the round-trip time to each
//! cell's leader.
//!
//! The measurement is not authenticated. A host on the path can influence the choice of a site's cell, as it could
//! anyway by delaying packets. A site whose gateways answer no survey stays in its cell: their links show the distance
//! to the site's own leader, but not which cell is nearer.

use std::sync::Arc;
use std::time::Duration;

use twin_core::ids::{GatewayId, GatewayName, SiteId};
use twin_core::numbers::{CellId, WallTime};
use twin_transports::frames::survey::{Survey, SurveyAnswer};

use super::measurements::AutoPlacement;
use super::reach::CellLeaderInfo;
use crate::limits::{FIRST_SURVEY_ATTEMPTS, SURVEY_INTERVAL, SURVEY_TIMEOUT};
use crate::registry::auto_placement::nearness::{CellRoundTrips, PlacementHistory, SurveyTrend, is_survey_due};
use crate::registry::directory::moves::MoveRow;

/// Each cell's leader information at the time of a survey, shared by all sites that were surveyed at that time.
type SurveyedCells = Arc<[(CellId, Option<CellLeaderInfo>)]>;

/// A survey that has not been answered yet.
#[derive(Debug)]
struct PendingSurvey {
    number: u64,
    gateway: GatewayName,
    cells: SurveyedCells,
}

/// A survey that was answered.
#[derive(Clone, Debug)]
pub(super) struct AnsweredSurvey {
    pub(super) gateway: GatewayName,
    /// When the answer arrived. Only for display.
    pub(super) at: WallTime,
    pub(super) cells: SurveyedCells,
    /// The distance to each cell, in the same order as `cells`.
    pub(super) distances: Vec<CellRoundTrips>,
}

/// The surveys of one site. Times are monotonic.
#[derive(Debug)]
pub(super) struct SiteSurveys {
    /// The site's move row to which the trend applies.
    pub(super) row: Option<MoveRow>,
    pub(super) trend: SurveyTrend,
    pub(super) latest: Option<AnsweredSurvey>,
    /// Why the move that the placement rule chose has not begun.
    pub(super) held: Option<String>,
    /// When the registry was last asked for that move.
    pub(super) tried_at: Duration,
    /// The number of consecutive unanswered surveys. After
    /// each timeout, the next survey goes to the site's next gateway.
    pub(super) unanswered: u32,
    /// The number of surveys sent since `row` changed.
    asked: u32,
    turn: usize,
    asked_at: Option<Duration>,
    seen_at: Duration,
    pending: Option<PendingSurvey>,
}

impl SiteSurveys {
    fn new(row: Option<MoveRow>, now: Duration) -> Self {
        Self {
            row,
            trend: SurveyTrend::new(now),
            latest: None,
            held: None,
            tried_at: Duration::ZERO,
            unanswered: 0,
            asked: 0,
            turn: 0,
            asked_at: None,
            seen_at: now,
            pending: None,
        }
    }

    /// Resets the state if the site's move row has changed. Keeps the latest survey only if the site has not moved
    /// since.
    pub(super) fn follow(&mut self, row: Option<MoveRow>, now: Duration) {
        if self.row != row {
            let number = |row: &Option<MoveRow>| row.as_ref().map_or(0, |row| row.number);
            let latest = self.latest.take().filter(|_| number(&self.row) == number(&row));
            *self = Self { latest, turn: self.turn, ..Self::new(row, now) };
        }
    }

    /// Whether the next survey is due. Abandons a pending survey that has timed out.
    fn is_due(&mut self, standing: PlacementHistory, now: Duration) -> bool {
        let Some(age) = self.asked_at.map(|at| now.saturating_sub(at)) else { return true };
        if self.pending.is_some() {
            if age < SURVEY_TIMEOUT {
                return false;
            }
            (self.pending, self.unanswered, self.turn) = (None, self.unanswered.saturating_add(1), self.turn + 1);
        }
        let is_retry = self.latest.is_none() && self.asked < FIRST_SURVEY_ATTEMPTS && age >= SURVEY_TIMEOUT;
        is_retry || is_survey_due(standing, self.asked, age)
    }
}

impl AutoPlacement {
    /// Sends a survey to one gateway of each site that is due for one.
    pub(super) async fn survey_sites(&self) {
        let now = self.cell.node.clock.monotonic();
        let mut due = Vec::new();
        for (site, gateways) in self.cell.sessions.with_own_links() {
            let Ok(row) = self.cell.directory.latest_move(&site) else { continue };
            let standing = self.placement_history(row.as_ref());
            let mut sites = self.cell.nearness.sites.lock();
            let surveys = sites.entry(site.clone()).or_insert_with(|| SiteSurveys::new(row.clone(), now));
            surveys.follow(row, now);
            surveys.seen_at = now;
            if surveys.is_due(standing, now) {
                due.push((site, gateways));
            }
        }

        self.cell.nearness.sites.lock().retain(|_, surveys| now.saturating_sub(surveys.seen_at) < 2 * SURVEY_INTERVAL);
        if due.is_empty() {
            return;
        }

        let cells: SurveyedCells = self.leader_info_of_cells().await.into();
        let nodes = cells.iter().filter_map(|(_, reach)| reach.as_ref()?.address.clone()).collect();
        let survey = Survey { number: u64::try_from(now.as_millis()).unwrap_or_default(), nodes };
        for (site, gateways) in due {
            self.survey_site(site, gateways, &survey, &cells);
        }
    }

    fn survey_site(&self, site: SiteId, mut gateways: Vec<GatewayName>, survey: &Survey, cells: &SurveyedCells) {
        let mut sites = self.cell.nearness.sites.lock();
        let Some(surveys) = sites.get_mut(&site) else { return };
        gateways.sort();
        let turn = surveys.turn % gateways.len().max(1);
        gateways.rotate_left(turn);
        let asks = |name: &GatewayName| {
            self.cell.sessions.survey(&GatewayId { site: site.clone(), name: name.clone() }, survey.clone())
        };
        surveys.pending = gateways.into_iter().find(asks).map(|gateway| PendingSurvey {
            number: survey.number,
            gateway,
            cells: cells.clone(),
        });
        (surveys.asked_at, surveys.asked) = (Some(self.cell.node.clock.monotonic()), surveys.asked.saturating_add(1));
    }

    /// Records a gateway's answer to a survey. Ignores an answer that does not match the pending survey and its
    /// gateway.
    pub(crate) fn record_survey_answer(&self, gateway: &GatewayId, answer: &SurveyAnswer) {
        let mut sites = self.cell.nearness.sites.lock();
        let Some(surveys) = sites.get_mut(&gateway.site) else { return };
        let is_awaited =
            |pending: &mut PendingSurvey| pending.number == answer.number && pending.gateway == gateway.name;
        let Some(PendingSurvey { gateway, cells, .. }) = surveys.pending.take_if(is_awaited) else { return };
        let mut round_trips = answer.round_trips_us.iter().map(|us| us.map(|us| Duration::from_micros(us.into())));
        let distance = |(cell, reach): &(CellId, Option<CellLeaderInfo>)| CellRoundTrips {
            cell: *cell,
            to_leader: reach
                .as_ref()
                .and_then(|reach| reach.address.as_ref())
                .and_then(|_| round_trips.next().flatten()),
            to_voter: reach.as_ref().and_then(|reach| reach.to_voter),
        };
        let distances: Vec<CellRoundTrips> = cells.iter().map(distance).collect();
        let clock = &self.cell.node.clock;
        let standing = self.placement_history(surveys.row.as_ref());
        surveys.trend.add(self.cell.id, &distances, standing, clock.monotonic());
        (surveys.latest, surveys.unanswered) =
            (Some(AnsweredSurvey { gateway, at: clock.wall(), cells, distances }), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unanswered_first_latency_survey_is_retried_a_few_times_then_at_the_regular_interval() {
        let is_due = |asked, latest, age| {
            let new = SiteSurveys::new(None, Duration::ZERO);
            SiteSurveys { asked, latest, asked_at: Some(Duration::ZERO), ..new }.is_due(PlacementHistory::Pinned, age)
        };
        assert!(is_due(1, None, SURVEY_TIMEOUT));
        assert!(!is_due(1, None, SURVEY_TIMEOUT / 2));
        assert!(!is_due(FIRST_SURVEY_ATTEMPTS, None, SURVEY_TIMEOUT));
        assert!(is_due(FIRST_SURVEY_ATTEMPTS, None, SURVEY_INTERVAL));
        let gateway = GatewayName::new("g").unwrap();
        let answered = AnsweredSurvey { gateway, at: WallTime::default(), cells: [].into(), distances: Vec::new() };
        assert!(!is_due(1, Some(answered), SURVEY_TIMEOUT));
    }
}
