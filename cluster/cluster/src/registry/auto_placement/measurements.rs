//! The loop that measures the distances of a cell's sites, and moves the sites.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval};
use twin_consensus::boxed_future;
use twin_core::ids::{GatewayId, SiteId};
use twin_core::numbers::CellId;

use super::surveys::SiteSurveys;
use crate::FIRST_CELL;
use crate::cell::CellHandle;
use crate::limits::{NEARNESS_CHECK_INTERVAL, NEW_SITE_MARGIN};
use crate::registry::auto_placement::nearness::{PlacementHistory, RedirectStreak};
use crate::registry::directory::moves::{MoveRow, PlacedBy};

/// The distance measurements that a cell's leader keeps in memory.
#[derive(Debug, Default)]
pub(crate) struct DistanceMeasurements {
    /// The surveys of each site that has or recently had gateways connected to this node.
    pub(super) sites: Mutex<HashMap<SiteId, SiteSurveys>>,
    /// Recent samples of the round-trip time to the nearest other voter, newest first. Empty if no voter responds.
    pub(super) to_voter: Mutex<VecDeque<Duration>>,
    /// Gateways that were redirected to this node, but have not connected. Only authenticated gateways are listed,
    /// which bounds the map's size.
    pub(super) redirects: Mutex<HashMap<GatewayId, RedirectStreak>>,
}

impl DistanceMeasurements {
    /// The further cells whose distance from the site is within `NEW_SITE_MARGIN` of the nearest further cell's
    /// distance, according to the site's latest survey.
    pub(crate) fn near_cells(&self, site: &SiteId) -> Option<Vec<CellId>> {
        let sites = self.sites.lock();
        let further = sites.get(site)?.latest.as_ref()?.distances.iter().filter(|distance| distance.cell != FIRST_CELL);
        let totals = further.filter_map(|distance| Some((distance.total()?, distance.cell)));
        let (least, percent) = NEW_SITE_MARGIN;
        let bound = totals.clone().min().map(|(nearest, _)| nearest + least.max(nearest * percent / 100));
        Some(totals.filter(|(total, _)| Some(*total) < bound).map(|(_, cell)| cell).collect())
    }

    /// Drops the measurements of a deleted site.
    pub(crate) fn forget(&self, site: &SiteId) {
        self.sites.lock().remove(site);
    }
}

/// The automatic placement of one cell's sites. Cheap to clone.
#[derive(Clone)]
pub struct AutoPlacement {
    pub(crate) cell: CellHandle,
}

impl CellHandle {
    /// The automatic placement of the cell's sites.
    pub fn auto_placement(&self) -> AutoPlacement {
        AutoPlacement { cell: self.clone() }
    }
}

impl AutoPlacement {
    /// Surveys and moves this cell's sites while this node leads it. Runs until the node stops.
    #[boxed_future]
    pub(crate) async fn run(self) {
        let mut checks = interval(NEARNESS_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let checking = async {
            loop {
                checks.tick().await;
                if self.cell.registry().has_further_cells() && self.cell.is_ready() {
                    self.measure_voters();
                    self.survey_sites().await;
                    self.request_moves().await;
                    self.move_blocked_site().await;
                } else {
                    self.cell.nearness.sites.lock().clear();
                    self.cell.nearness.to_voter.lock().clear();
                    self.cell.nearness.redirects.lock().clear();
                }
            }
        };
        self.cell.node.stop.run_until_cancelled(checking).await;
    }

    /// Classifies a site of this cell by its latest move row.
    pub(super) fn placement_history(&self, row: Option<&MoveRow>) -> PlacementHistory {
        match row.map(|row| (row.by, row.number)) {
            // A site in the first cell without a move row was created before any other cell, or was restored. It is
            // already in use, so it counts as settled, and is moved less readily than a new site.
            None if self.cell.id == FIRST_CELL => PlacementHistory::Settled,
            None | Some((PlacedBy::Default, _)) => PlacementHistory::New,
            Some((PlacedBy::Pinned, _)) => PlacementHistory::Pinned,
            Some((PlacedBy::Nearest, 0)) => PlacementHistory::Settled,
            Some((PlacedBy::Nearest, _)) => PlacementHistory::Moved,
        }
    }
}
