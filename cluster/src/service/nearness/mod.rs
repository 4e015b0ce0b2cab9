//! Sites go to their nearest cell by themselves.
//!
//! The leader of each cell has one gateway of each of its sites measure the way to all leaders (`surveys`), who say how far their nearest other voter is
//! (`reach`). It applies the [rule](crate::nearness), and asks the leader of the registry for the move (`moving`). `explain` shows it all to operators.
//! Measurements live in the leader's memory only; the registry keeps by whom a site is placed.

mod explain;
mod moving;
mod reach;
mod surveys;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval};
use twin_core::ids::SiteId;

use super::cluster::Cluster;
use crate::FIRST_CELL;
use crate::directory::moves::{MoveRow, PlacedBy};
use crate::limits::NEARNESS_LOOK_INTERVAL;
use crate::nearness::PlacementHistory;

pub use explain::{CellDistance, PlacementExplanation, PlacementReason};
pub use moving::AutoMovePauseGuard;
pub(super) use moving::AutoMoveRequest;
use surveys::SiteSurveys;

/// Measurements of a cell's leader.
#[derive(Debug, Default)]
pub(super) struct DistanceMeasurements {
    /// By site, of those that have gateways here or had lately.
    sites: Mutex<HashMap<SiteId, SiteSurveys>>,
    /// Round trips to the nearest other voter at the latest looks; empty: none answers.
    to_voter: Mutex<VecDeque<Duration>>,
    /// Cloned by each [`AutoMovePauseGuard`].
    holds: Arc<()>,
}

impl Cluster {
    /// Surveys and moves this cell's sites while this node leads it. Runs until the node stops.
    pub(super) async fn keep_sites_near(self) {
        let mut looks = interval(NEARNESS_LOOK_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let looking = async {
            loop {
                looks.tick().await;
                if self.has_further_cells() && self.is_ready() {
                    self.look_at_voters();
                    self.survey_sites().await;
                    self.move_a_site().await;
                } else {
                    self.inner.nearness.sites.lock().clear();
                    self.inner.nearness.to_voter.lock().clear();
                }
            }
        };
        self.inner.node.stop.run_until_cancelled(looking).await;
    }

    /// The standing of a site of this cell whose row of moves this is.
    fn site_standing(&self, row: Option<&MoveRow>) -> PlacementHistory {
        match row.map(|row| (row.by, row.number)) {
            // Older than the further cells, or restored: it is in use, and in no hurry.
            None if self.inner.id == FIRST_CELL => PlacementHistory::Settled,
            None | Some((PlacedBy::Default, _)) => PlacementHistory::New,
            Some((PlacedBy::Pinned, _)) => PlacementHistory::Pinned,
            Some((PlacedBy::Nearest, 0)) => PlacementHistory::Settled,
            Some((PlacedBy::Nearest, _)) => PlacementHistory::Moved,
        }
    }
}
