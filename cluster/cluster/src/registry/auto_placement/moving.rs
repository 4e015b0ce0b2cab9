//! Requests and grants automatic site moves. A cell's leader requests the moves that the placement rule chooses, and
//! the registry's leader grants them while the cluster is stable.

use serde::{Deserialize, Serialize};
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;

use super::measurements::AutoPlacement;
use super::surveys::SiteSurveys;
use crate::FIRST_CELL;
use crate::node::member_request;
use crate::node::membership::overview::NodeState;
use crate::registry::auto_placement::nearness::requests_of_round;
use crate::registry::controller::fetch_report;
use crate::registry::directory::moves::MoveRow;

/// A move that the placement rule has chosen. If `from` equals `to`, the request marks a new site as settled in its
/// cell.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AutoMoveRequest {
    pub(super) site: SiteId,
    /// The site's move row on which the decision was based.
    pub(super) seen: Option<MoveRow>,
    pub(super) from: CellId,
    pub(super) to: CellId,
    /// A human-readable reason.
    pub(super) reason: String,
}

/// The registry's answer to an [`AutoMoveRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AutoMoveAnswer {
    Begun,
    /// The move is deferred, for this reason.
    Later(String),
    /// The move is deferred because the cluster is unstable, which also invalidates the measurements.
    Troubled(String),
}

impl AutoPlacement {
    /// Asks the registry to mark new sites that stay in this cell as settled. Also requests one move, for the site that
    /// has waited longest.
    pub(super) async fn request_moves(&self) {
        let now = self.cell.node.clock.monotonic();
        let wanted = |(site, surveys): (&SiteId, &SiteSurveys)| {
            let standing = self.placement_history(surveys.row.as_ref());
            let to =
                surveys.trend.wanted_cell(self.cell.id, standing, now).filter(|_| *site != SiteId::default_site())?;
            let reason = self.describe_gain(surveys, to).unwrap_or_default();
            Some((
                surveys.tried_at,
                AutoMoveRequest { site: site.clone(), seen: surveys.row.clone(), from: self.cell.id, to, reason },
            ))
        };
        let all: Vec<_> = self.cell.nearness.sites.lock().iter().filter_map(wanted).collect();

        for wanted in requests_of_round(all, |wanted| wanted.to == wanted.from) {
            let site = wanted.site.clone();
            let granted = self.request_auto_move(wanted).await;

            let mut sites = self.cell.nearness.sites.lock();
            let Some(surveys) = sites.get_mut(&site) else { continue };
            surveys.tried_at = now;
            if matches!(granted, Ok(AutoMoveAnswer::Begun | AutoMoveAnswer::Troubled(_))) {
                surveys.trend.forget();
            }
            surveys.held = match &granted {
                Ok(AutoMoveAnswer::Begun) => None,
                Ok(AutoMoveAnswer::Later(why) | AutoMoveAnswer::Troubled(why)) => Some(why.clone()),
                Err(refusal) => Some(refusal.to_string()),
            };

            if granted.is_err_and(|refusal| refusal.retry_after().is_some()) {
                // The registry is unavailable, so each remaining request would only wait and fail too.
                return;
            }
        }
    }

    fn describe_gain(&self, surveys: &SiteSurveys, to: CellId) -> Option<String> {
        let distances = &surveys.latest.as_ref()?.distances;
        let ms = |cell| Some(distances.iter().find(|distance| distance.cell == cell)?.total()?.as_millis());
        Some(format!(
            "{} ms away; the previous cell {} was {} ms away",
            ms(to)?,
            self.cell.registry().name_of_cell(self.cell.id).ok()?,
            ms(self.cell.id)?
        ))
    }

    #[boxed_future]
    pub(super) async fn request_auto_move(&self, wanted: AutoMoveRequest) -> Result<AutoMoveAnswer, Refusal> {
        match self.cell.node().cell(FIRST_CELL).filter(|first| first.role().is_active()) {
            Some(first) => first.auto_placement().grant_nearer_move(wanted).await,
            None => self.cell.node().ask_leader(FIRST_CELL, member_request::MoveNearer(wanted)).await,
        }
    }

    /// Begins the move, unless it must be deferred. Runs on the first cell's leader.
    pub(crate) async fn grant_nearer_move(&self, wanted: AutoMoveRequest) -> Result<AutoMoveAnswer, Refusal> {
        let AutoMoveRequest { site, seen, from, to, reason } = wanted;
        self.cell.directory.lead()?;

        if let Some(trouble) = self.instability().await? {
            return Ok(AutoMoveAnswer::Troubled(trouble));
        }
        if from != to && self.cell.node.moves.holds.is_held() {
            return Ok(AutoMoveAnswer::Later("a backup or another read of all cells is in progress".to_owned()));
        }
        if from != to
            && let Some(loss) = self.lost_ability(&site, from, to).await?
        {
            return Ok(AutoMoveAnswer::Later(loss));
        }

        if !self.cell.directory.begin_auto_move(&site, seen.as_ref(), (from, to), reason).await? {
            return Ok(AutoMoveAnswer::Later(
                "another site is moving, and a cell handles one move at a time".to_owned(),
            ));
        }

        if from != to {
            tracing::info!(%site, cell = self.cell.registry().name_of_cell(to)?, "moving site to a cell (Raft group) with lower latency");
            self.cell.node.moves.wake.notify_one();
        }
        Ok(AutoMoveAnswer::Begun)
    }

    /// Describes a node capability that the site uses and would lose by moving to the cell `to`; `None` if it would
    /// lose none.
    async fn lost_ability(&self, site: &SiteId, from: CellId, to: CellId) -> Result<Option<String>, Refusal> {
        let node = self.cell.node();
        let profiles = node.profiles().await?;
        let leader_of = async |cell| profiles.get(&fetch_report(node, cell, false).await?.leader);
        if profiles.len() > node.other_nodes().len() && profiles.values().all(|profile| profile.lacks.is_empty()) {
            return Ok(None);
        }

        let (old, new) = leader_of(from).await.zip(leader_of(to).await).ok_or_else(owner_changed)?;
        let uses_mqtt = node.mqtt_sites(from).await.ok().is_none_or(|sites| sites.contains(site));
        Ok(old.lost_on(new, uses_mqtt).map(|ability| format!("the leader of the nearer cell runs without {ability}")))
    }

    /// Returns why the cluster is unstable, if it is: a node is offline or drained, or a cell lacks its leader or a
    /// voter. Cells may then have temporary leaders, so measured distances are unreliable.
    async fn instability(&self) -> Result<Option<String>, Refusal> {
        let view = self.cell.registry().overview_of_all_cells().await?;
        let absent = view.nodes.iter().find_map(|node| match node.state {
            NodeState::Away => Some(format!("node {} is not responding", node.name)),
            _ => (node.draining == Some(true)).then(|| format!("node {} is being drained", node.name)),
        });
        Ok(absent.or_else(|| {
            (view.losses_survived == Some(0))
                .then(|| "a cell has no leader, or one of its voting nodes is missing".to_owned())
        }))
    }
}
