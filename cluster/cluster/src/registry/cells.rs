//! Listing, adding and removing cells.

use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::timeout;
use twin_consensus::refusals::owner_changed;
use twin_core::refusal::Refusal;
use twin_storage::consensus::ReplicaId;

use super::cell_recovery::ReplicaStanding;
use super::handle::RegistryHandle;
use crate::FIRST_CELL;
use crate::limits::{CELL_NAME_BYTES_MAX, CELLS_CHECK_INTERVAL, HANDOVER_STEP_TIMEOUT, VOTERS_MAX};
use crate::node::membership::changes::NodeChangeError;
use crate::node::membership::overview::{NodeState, NodeView};
use crate::node::routing::NodeRole;
use crate::node::voter_rule::{VoterCandidate, critical_zone, fill_voters};
use crate::node::zones::{Zone, is_within};
use crate::registry::directory::{CellChangeError, CellRow};

/// A cell, as operators see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CellView {
    /// Name of the cell.
    pub name: String,
    /// The name of the cell's leader, if known.
    pub leader: Option<String>,
    /// The cell's voters. For the first cell, all nodes, including learners.
    pub voters: Vec<String>,
    /// The cell's nodes that do not respond to the first cell's leader.
    pub away: Vec<String>,
    /// The node whose replica the cell is being recovered from.
    pub recovering_from: Option<String>,
    /// The zone in which the cell's leader should be, if any.
    pub zone: Option<String>,
    /// The zone that all of the cell's replicas must stay within, if any.
    pub within: Option<String>,
    /// The number of the cell's sites.
    pub sites: usize,
    /// The replica state that each node of a further cell reports; `None` for a node that does not respond.
    pub replicas: Vec<(String, Option<ReplicaStanding>)>,
    /// For how long a further cell has had no leader; `None` if it has one.
    pub leaderless: Option<Duration>,
    /// Whether the responding nodes of a further cell are unable to elect a leader.
    pub has_lost_majority: bool,
    /// For a further cell without a leader, the responding node with the most recent replica.
    pub survivor: Option<String>,
    /// The narrowest zone whose loss would stop the cell; `None` if no two voters share a zone, or if that zone
    /// contains every node that may hold a replica of the cell.
    pub critical_zone: Option<String>,
}

fn zone_of(node: &NodeView) -> &str {
    node.zone.as_deref().unwrap_or_default()
}

impl RegistryHandle {
    /// Lists all cells. Must be called on the first cell's leader.
    #[twin_consensus::boxed_future]
    pub async fn cells(&self) -> Result<Vec<CellView>, Refusal> {
        self.node.first_cell().committed_before().await?;

        let registry = &self.node.registry;
        let members = registry.node_table().members()?;
        let sites = registry.sites_by_cell()?;
        let name = |replica: ReplicaId| members.iter().find(|member| member.replica == replica).map(|m| m.name.clone());
        let away = self.offline_nodes()?;
        let nodes = self.node.first_cell().overview()?.nodes;

        let view = async |row: CellRow| {
            let standing = self.standing_of(&row, &away).await?;
            let is_leaderless = row.cell != FIRST_CELL && !standing.is_led();

            let leader = match self.node.role_in(row.cell) {
                NodeRole::Active => Some(self.node.this_node().name),
                NodeRole::Standby { active } => active.map(|active| active.name),
                NodeRole::TakingOver => None,
            };
            // A replica still reports a dead node as the leader until another leader is elected.
            let leader = leader.filter(|leader| !away.contains(leader) && row.recovery.is_none());
            let leader = leader.filter(|_| !(is_leaderless && self.node.is_cell_down(row.cell)));
            let recovering_from = row.recovery.and_then(|recovery| name(recovery.from));

            let voters: Vec<String> = if row.cell == FIRST_CELL {
                members.iter().map(|member| member.name.clone()).collect()
            } else {
                // A fourth entry in `voters` is the target of a replica move, so leave it out.
                row.voters.iter().take(VOTERS_MAX).filter_map(|voter| name(*voter)).collect()
            };
            let sites = sites.get(&row.cell).copied().unwrap_or_default();
            let away = voters.iter().filter(|voter| away.contains(voter)).cloned().collect();

            let zones: Vec<&str> = nodes
                .iter()
                .filter(|node| if row.cell == FIRST_CELL { node.voter } else { voters.contains(&node.name) })
                .map(zone_of)
                .collect();
            let possible: Vec<&str> = nodes.iter().map(zone_of).filter(|zone| is_within(zone, &row.within)).collect();

            Ok::<_, Refusal>(CellView {
                critical_zone: critical_zone(&zones, &possible),
                name: row.display_name().to_owned(),
                leaderless: is_leaderless.then(|| self.node.cell_silence(row.cell)),
                has_lost_majority: is_leaderless && standing.has_lost_majority(),
                survivor: standing.survivor,
                replicas: standing.replicas.into_iter().map(|(member, standing)| (member.name, standing)).collect(),
                leader,
                voters,
                away,
                recovering_from,
                zone: Some(row.zone).filter(|zone| !zone.is_empty()),
                within: Some(row.within).filter(|zone| !zone.is_empty()),
                sites,
            })
        };

        try_join_all(registry.cells()?.into_iter().map(view)).await
    }

    /// Adds a further cell with three voters. Its leader is the node `near`, or else the node that leads the fewest
    /// cells. With `within`, only nodes in that zone ever get a replica. Must be called on the first cell's leader.
    /// Resolves when the cell has a leader, or after a timeout.
    pub async fn add_cell(
        &self,
        name: &str,
        near: Option<&str>,
        within: Option<&Zone>,
    ) -> Result<CellView, NodeChangeError> {
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
        if name.is_empty() || name.len() > CELL_NAME_BYTES_MAX || !name.bytes().all(is_name) {
            let message = format!(
                "invalid cell name {name:?}: use 1 to {CELL_NAME_BYTES_MAX} letters, digits, dots, dashes and underscores"
            );
            return Err(Refusal::Invalid { message }.into());
        }

        let within = within.map_or("", Zone::as_str);
        let voters = self.voters_near(near, within).await?;
        let row = self.node.registry.add_cell(name.to_owned(), voters, within.to_owned()).await?;
        let is_led = || matches!(self.node.role_in(row.cell), NodeRole::Active | NodeRole::Standby { active: Some(_) });
        let led = async { while !is_led() && self.node.first_cell().pause(CELLS_CHECK_INTERVAL / 10).await {} };
        let _led_or_late = timeout(HANDOVER_STEP_TIMEOUT * 2, led).await;

        let added = self.cells().await?.into_iter().find(|cell| cell.name == name);
        added.ok_or_else(|| owner_changed().into())
    }

    /// Chooses a new cell's three voters: first its leader, which is `near` or the node that leads the fewest cells,
    /// and then two more by zone. Fails if any node is offline.
    async fn voters_near(&self, near: Option<&str>, within: &str) -> Result<Vec<ReplicaId>, NodeChangeError> {
        let view = self.node.first_cell().proven_overview().await?;
        let cells = self.node.registry.cells()?;
        let members = self.node.registry.node_table().members()?;

        if let Some(name) = near
            && members.iter().all(|member| member.name != name)
        {
            return Err(NodeChangeError::NotFound { name: name.to_owned() });
        }
        if let Some(away) = view.nodes.iter().find(|node| node.state == NodeState::Away) {
            let message = format!("node {} is not responding, and all nodes must be online to add a cell", away.name);
            return Err(NodeChangeError::Needed(message));
        }
        if members.len() < VOTERS_MAX {
            let message = format!("an additional cell needs {VOTERS_MAX} nodes, but the cluster has {}", members.len());
            return Err(NodeChangeError::Needed(message));
        }

        let (names, candidates): (Vec<String>, Vec<VoterCandidate>) =
            self.candidates(within).await?.into_iter().unzip();
        if names.len() < VOTERS_MAX {
            return Err(NodeChangeError::Needed(format!(
                "a cell within {within} needs {VOTERS_MAX} nodes in that zone, which has {}: start more with `twind serve --zone`",
                names.len()
            )));
        }
        if let Some(near) = near.filter(|near| names.iter().all(|name| name != near)) {
            return Err(NodeChangeError::Needed(format!(
                "node {near} is not in zone {within}: name one of {}",
                names.join(", ")
            )));
        }

        let leader = names.iter().zip(&candidates).min_by_key(|(name, candidate)| {
            let founded = cells.iter().filter(|cell| cell.voters.first() == Some(&candidate.replica)).count();
            let leads = founded + usize::from(view.active.as_ref() == Some(*name));
            (near.is_some_and(|near| near != *name), leads, candidate.votes)
        });
        let (_, leader) = leader.ok_or_else(owner_changed)?;
        Ok(fill_voters(vec![leader.replica], &leader.zone, &candidates))
    }

    /// Removes a further cell. Must be called on the first cell's leader.
    ///
    /// # Errors
    /// [`CellChangeError::NotEmpty`]: the cell has sites, a site is moving to or from it, or it is the first cell.
    pub async fn remove_cell(&self, name: &str) -> Result<(), CellChangeError> {
        self.node.registry.remove_cell(name).await
    }

    /// Lists the nodes within a zone, with their names, as candidates to become voters of a further cell.
    pub(crate) async fn candidates(&self, within: &str) -> Result<Vec<(String, VoterCandidate)>, Refusal> {
        let mut profiles = self.node.profiles().await?;
        let cells = self.node.registry.cells()?;
        let nodes = self.node.registry.node_table().nodes()?;
        let candidates = nodes.into_iter().filter(|(_, row)| is_within(&row.zone, within)).map(|(_, row)| {
            let votes = cells.iter().filter(|cell| cell.voters.contains(&row.replica)).count();
            let distances = profiles.remove(&row.replica).unwrap_or_default().distances;
            (row.name, VoterCandidate { replica: row.replica, zone: row.zone, distances, votes })
        });
        Ok(candidates.collect())
    }
}
