//! Explains to an operator why a site is in its cell.

use std::time::Duration;

use twin_core::ids::{GatewayName, SiteId};
use twin_core::numbers::{CellId, WallTime};
use twin_core::refusal::Refusal;

use super::measurements::AutoPlacement;
use super::surveys::SiteSurveys;
use crate::cell::sites::PlacementView;
use crate::limits::NEARER_MARGIN;
use crate::registry::auto_placement::nearness::{CellRoundTrips, PlacementDecision, PlacementHistory};

/// The explanation for a site whose surveys do not cover all cells yet.
const NOT_MEASURED_YET: &str = "the nearest cell is not known yet: the site's round-trip time to every cell must be measured first, which \
    needs a leader and a second voter in each cell. This takes a few minutes after `twinctl cell add`";

/// The case of the placement rule that currently applies to a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlacementReason {
    /// The cluster has one cell.
    OneCell,
    /// An operator has pinned the site to its cell, or the site is the default site, which cannot move.
    Pinned,
    /// There are too few measurements.
    Unmeasured,
    /// No other cell is nearer by at least the margin that a move requires.
    Nearest,
    /// Another cell is nearer, but has not been nearer for long enough yet.
    Waiting,
    /// The site should move, but the move was deferred. If the cause was an unstable cluster, the measurements have
    /// also restarted.
    Held,
    /// The site is moving, or is about to move.
    Moving,
}

/// A site's distance to one cell. A round-trip time is `None` if it was not measured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CellDistance {
    /// Name of the cell.
    pub cell: String,
    /// The name of the cell's leader at the time of the measurement.
    pub leader: Option<String>,
    /// The round-trip time from the site to the leader.
    pub to_leader: Option<Duration>,
    /// The round-trip time from the leader to its nearest other voter.
    pub to_voter: Option<Duration>,
}

/// Explains why a site is in its cell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementExplanation {
    /// The site's placement; `None` if the cluster has one cell.
    pub place: Option<PlacementView>,
    /// The case of the placement rule that applies to the site.
    pub rule: PlacementReason,
    /// A one-sentence explanation of the decision.
    pub detail: String,
    /// The gateway that answered the latest survey, and when.
    pub measured: Option<(GatewayName, WallTime)>,
    /// The distances from the latest survey. If there is no survey, lists only the site's own cell, with the lowest
    /// round-trip time of the site's connected gateways.
    pub distances: Vec<CellDistance>,
}

impl AutoPlacement {
    /// Explains the placement of a site of this cell, which this node must lead.
    ///
    /// # Errors
    /// There is no such site, or this node does not lead its cell.
    pub async fn explain_site(&self, site: &SiteId) -> Result<PlacementExplanation, Refusal> {
        let view = self.cell.sites().site(site).await?;
        let Some(place) = view.place else {
            let detail = "the cluster has only one cell; `twinctl cell add` creates another".to_owned();
            return Ok(PlacementExplanation {
                place: None,
                rule: PlacementReason::OneCell,
                detail,
                measured: None,
                distances: Vec::new(),
            });
        };

        let row = self.cell.directory.latest_move(site)?;
        let is_connected = view.gateways.iter().any(|gateway| gateway.connected);
        let mut sites = self.cell.nearness.sites.lock();
        if let Some(surveys) = sites.get_mut(site) {
            surveys.follow(row.clone(), self.cell.node.clock.monotonic());
        }
        let surveys = sites.get(site);
        let (rule, mut detail) = match &place.moving {
            Some(cell) => (PlacementReason::Moving, format!("the site is moving to cell {cell}")),
            None if *site == SiteId::default_site() => {
                (PlacementReason::Pinned, format!("site {site} cannot be moved to another cell"))
            }
            None => self.describe_rule(site, self.placement_history(row.as_ref()), surveys, is_connected)?,
        };
        let latest = surveys.and_then(|surveys| surveys.latest.clone());
        drop(sites);

        let blocked =
            view.gateways.iter().find_map(|gateway| Some((&gateway.name, gateway.unreachable_address.as_ref()?)));
        if let Some((gateway, address)) = blocked {
            detail = format!("{detail}; gateway {gateway} cannot reach the cell's leader at {address}");
        }

        let mut distances = Vec::new();
        if let Some(latest) = &latest {
            for ((cell, reach), distance) in latest.cells.iter().zip(&latest.distances) {
                let leader = reach.as_ref().map(|reach| reach.leader.clone());
                distances.push(CellDistance {
                    cell: self.cell.registry().name_of_cell(*cell)?,
                    leader,
                    to_leader: distance.to_leader,
                    to_voter: distance.to_voter,
                });
            }
        } else {
            let links = view.gateways.iter().filter(|gateway| gateway.connected);
            let to_leader = links
                .filter_map(|gateway| gateway.status?.health.round_trip_us)
                .min()
                .map(|us| Duration::from_micros(us.into()));
            let to_voter = self.reach_of(self.cell.id)?.to_voter;
            distances.push(CellDistance { cell: place.cell.clone(), leader: place.node.clone(), to_leader, to_voter });
        }

        Ok(PlacementExplanation {
            place: Some(place),
            rule,
            detail,
            measured: latest.map(|latest| (latest.gateway, latest.at)),
            distances,
        })
    }

    fn describe_rule(
        &self,
        site: &SiteId,
        standing: PlacementHistory,
        surveys: Option<&SiteSurveys>,
        is_connected: bool,
    ) -> Result<(PlacementReason, String), Refusal> {
        let verdict = match surveys {
            Some(surveys) => surveys.trend.verdict(standing, self.cell.node.clock.monotonic()),
            None if standing == PlacementHistory::Pinned => PlacementDecision::Pinned,
            None => PlacementDecision::Unmeasured,
        };
        let held = surveys.and_then(|surveys| surveys.held.as_deref());
        let cells = self.cell.registry().cell_ids()?;
        let is_early = match surveys {
            Some(SiteSurveys { latest: Some(latest), unanswered: 0, .. }) => lacks_a_cell(&latest.distances, &cells),
            Some(_) => false,
            None => is_connected,
        };

        Ok(match (verdict, held) {
            (PlacementDecision::Stay, _) | (PlacementDecision::Unmeasured, None) if is_early => {
                (PlacementReason::Unmeasured, NOT_MEASURED_YET.to_owned())
            }
            (PlacementDecision::Pinned, _) => (
                PlacementReason::Pinned,
                format!(
                    "an operator pinned the site to its cell; `twinctl site move {site} --auto` restores automatic placement"
                ),
            ),
            (PlacementDecision::Move(cell), Some(held)) => (
                PlacementReason::Held,
                format!("cell {} is nearer, but {held}", self.cell.registry().name_of_cell(cell)?),
            ),
            (PlacementDecision::Move(cell), None) => (
                PlacementReason::Moving,
                format!("the site is about to move to cell {}", self.cell.registry().name_of_cell(cell)?),
            ),
            (PlacementDecision::Wait(cell, left), _) => {
                let cell = self.cell.registry().name_of_cell(cell)?;
                let minutes = left.as_secs().div_ceil(60).max(1);
                (
                    PlacementReason::Waiting,
                    format!(
                        "cell {cell} is nearer; the site moves there if it stays nearer for {minutes} more minutes"
                    ),
                )
            }
            (PlacementDecision::Stay, _) => {
                let ms = NEARER_MARGIN.0.as_millis();
                let percent = NEARER_MARGIN.1;
                (
                    PlacementReason::Nearest,
                    format!("no other cell's round-trip time is lower by at least {ms} ms and {percent} %"),
                )
            }
            (PlacementDecision::Unmeasured, Some(held)) => {
                (PlacementReason::Held, format!("round-trip time measurement restarted because {held}"))
            }
            (PlacementDecision::Unmeasured, None) => {
                (PlacementReason::Unmeasured, unmeasured_explanation(surveys).to_owned())
            }
        })
    }
}

/// Returns true if a survey lacks the leader-to-voter round-trip time for any of `cells`, because that cell did not
/// exist yet, had no leader, or its leader had not measured another voter.
fn lacks_a_cell(distances: &[CellRoundTrips], cells: &[CellId]) -> bool {
    !cells.iter().all(|cell| distances.iter().any(|distance| distance.cell == *cell && distance.to_voter.is_some()))
}

fn unmeasured_explanation(surveys: Option<&SiteSurveys>) -> &'static str {
    match surveys {
        None => "no gateway of the site is connected, so round-trip times cannot be measured",
        Some(surveys) if surveys.unanswered > 0 => {
            "the site's gateways do not report round-trip times, as with an older SDK: the site stays in its cell"
        }
        Some(SiteSurveys { latest: Some(latest), .. })
            if latest.distances.iter().any(|distance| distance.total().is_none()) =>
        {
            "cannot measure the round-trip time to a cell: its leader is offline, advertises no address, or is unreachable from the site"
        }
        Some(_) => "round-trip times to the cells are being measured",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survey_is_incomplete_for_a_new_cell_but_not_for_an_unreachable_one() {
        let (cells, measured) = ([CellId::new(1), CellId::new(2)], Some(Duration::from_millis(3)));
        let first = CellRoundTrips { cell: cells[0], to_leader: measured, to_voter: measured };
        let second = |to_leader, to_voter| CellRoundTrips { cell: cells[1], to_leader, to_voter };
        assert!(lacks_a_cell(&[first], &cells));
        assert!(lacks_a_cell(&[first, second(None, None)], &cells));
        assert!(lacks_a_cell(&[first, second(measured, None)], &cells));
        assert!(!lacks_a_cell(&[first, second(None, measured)], &cells));
    }
}
