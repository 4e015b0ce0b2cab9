//! Further cells: how they are made, and which node leads them.

use tokio::time::{MissedTickBehavior, interval, timeout};
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::Storage;
use twin_storage::consensus::{Raft, ReplicaId};

use super::cell_recovery::CellRecoveries;
use super::cell_zones::OutOfZoneLeads;
use super::cluster::Cluster;
use super::questions::MemberRequest;
use crate::FIRST_CELL;
use crate::directory::{CellRow, FIRST_CELL_NAME};
use crate::limits::{CELL_NAME_BYTES_MAX, CELLS_LOOK_INTERVAL, HANDOVER_STEP_TIMEOUT, PLACING_COUNT_LIFE, VOTERS_MAX};
use crate::membership::changes::NodeChangeError;
use crate::membership::lineages::may_stand;
use crate::membership::overview::NodeState;
use crate::membership::{ClusterMember, SuccessorRequirement};
use crate::routing::NodeRole;
use crate::zones::{VoterCandidate, fill_voters};

/// A cell, as operators see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CellView {
    /// Name of the cell.
    pub name: String,
    /// The node that leads it, if one is known to.
    pub leader: Option<String>,
    /// The nodes that have a copy of it and vote; of the first cell all that have a copy.
    pub voters: Vec<String>,
    /// The nodes of the cell that do not answer the leader of the first cell.
    pub away: Vec<String>,
    /// The node from whose copy it is being recovered.
    pub recovering_from: Option<String>,
    /// The zone that it is to be led from, if there is one.
    pub zone: Option<String>,
    /// The number of the cell's sites.
    pub sites: usize,
}

impl Cluster {
    /// Are there further cells, or were there any, as far as this node knows?
    pub fn has_further_cells(&self) -> bool {
        self.inner.node.registry.has_further_cells()
    }

    /// The cell that this handle is of.
    pub fn id(&self) -> CellId {
        self.inner.id
    }

    /// This node's part of a further cell, if it has one.
    pub fn further_cell(&self, cell: CellId) -> Option<Self> {
        self.inner.node.further_cells.lock().get(&cell).cloned()
    }

    /// This node's part of any cell, if it has one.
    pub(super) fn part_of(&self, cell: CellId) -> Option<Self> {
        match cell {
            cell if cell == self.inner.id => Some(self.clone()),
            FIRST_CELL => self.inner.node.first_cell.get()?.upgrade().map(Self::of),
            cell => self.further_cell(cell),
        }
    }

    /// Role of this node in a cell. Where it has no part in the cell, the role names the node that led it a moment ago.
    pub fn role_in(&self, cell: CellId) -> NodeRole {
        if cell == self.inner.id {
            return self.role();
        }
        if cell == FIRST_CELL {
            return self.inner.node.membership.role();
        }
        match self.further_cell(cell) {
            Some(part) => part.role(),
            None => NodeRole::Standby { active: self.inner.node.leaders.lock().get(&cell).cloned() },
        }
    }

    /// The cell of this name, as this node knows it.
    pub fn cell_named(&self, name: &str) -> Result<Option<CellId>, Refusal> {
        let is_named = |cell: &CellRow| cell.name == name || cell.cell == FIRST_CELL && name == FIRST_CELL_NAME;
        Ok(self.inner.node.registry.cells()?.into_iter().find(is_named).map(|cell| cell.cell))
    }

    /// The name of a cell.
    pub fn name_of_cell(&self, cell: CellId) -> Result<String, Refusal> {
        let row = self.inner.node.registry.cells()?.into_iter().find(|row| row.cell == cell);
        Ok(row.map(|row| row.name).filter(|name| !name.is_empty()).unwrap_or_else(|| FIRST_CELL_NAME.to_owned()))
    }

    /// The cell that has the site, as this node knows it; `None`: it knows of no such site.
    pub fn cell_of_site(&self, site: &SiteId) -> Result<Option<CellId>, Refusal> {
        Ok(self.inner.node.registry.placed(site)?.map(|row| row.cell))
    }

    /// The cell for a new site where none is asked for: the further one with the fewest sites, so that the first cell has the registry to itself.
    pub fn cell_for_new_site(&self) -> Result<CellId, Refusal> {
        let registry = &self.inner.node.registry;
        if !registry.has_further_cells() {
            return Ok(FIRST_CELL);
        }
        let now = self.inner.node.clock.monotonic();
        let mut counted = self.inner.node.sites_by_cell.lock();
        if counted.as_ref().is_none_or(|(at, _)| now.saturating_sub(*at) > PLACING_COUNT_LIFE) {
            *counted = Some((now, registry.sites_by_cell()?));
        }
        let Some((_, sites)) = &mut *counted else { return Ok(FIRST_CELL) };
        let further = registry.cells()?.into_iter().map(|row| row.cell).filter(|cell| *cell != FIRST_CELL);
        let fewest = further.min_by_key(|cell| sites.get(cell).copied().unwrap_or_default()).unwrap_or(FIRST_CELL);
        *sites.entry(fewest).or_default() += 1;
        Ok(fewest)
    }

    /// The cell that has or may have a twin of this id, as this node knows it.
    pub fn cell_of_twin(&self, twin: &TwinId) -> Result<CellId, Refusal> {
        match self.inner.node.registry.claim(twin)? {
            Some(claim) => Ok(self.cell_of_site(&claim.site)?.unwrap_or(FIRST_CELL)),
            None => Ok(FIRST_CELL),
        }
    }

    /// The cell that has the site, where this node leads it.
    pub(super) fn leads_site(&self, site: &SiteId) -> Option<Self> {
        let cell = self.cell_of_site(site).ok()?.unwrap_or(FIRST_CELL);
        self.part_of(cell).filter(|part| part.role().is_active())
    }

    /// All cells. To be asked of the leader of the first one.
    pub async fn cells(&self) -> Result<Vec<CellView>, Refusal> {
        self.committed_before().await?;
        let registry = &self.inner.node.registry;
        let (members, sites) = (registry.members()?, registry.sites_by_cell()?);
        let name = |replica: ReplicaId| members.iter().find(|member| member.replica == replica).map(|m| m.name.clone());
        let away = self.nodes_away()?;
        let view = |row: CellRow| {
            let leader = match self.role_in(row.cell) {
                NodeRole::Active => Some(self.this_node().name),
                NodeRole::Standby { active } => active.map(|active| active.name),
                NodeRole::TakingOver => None,
            };
            // A replica goes on naming a leader that is lost until there is another.
            let leader = leader.filter(|leader| !away.contains(leader) && row.recovery.is_none());
            let recovering_from = row.recovery.and_then(|recovery| name(recovery.from));
            let voters: Vec<String> = if row.cell == FIRST_CELL {
                members.iter().map(|member| member.name.clone()).collect()
            } else {
                row.voters.iter().filter_map(|voter| name(*voter)).collect()
            };
            let sites = sites.get(&row.cell).copied().unwrap_or_default();
            let name = if row.cell == FIRST_CELL { FIRST_CELL_NAME.to_owned() } else { row.name };
            let away = voters.iter().filter(|voter| away.contains(voter)).cloned().collect();
            CellView {
                name,
                leader,
                voters,
                away,
                recovering_from,
                zone: Some(row.zone).filter(|zone| !zone.is_empty()),
                sites,
            }
        };
        Ok(registry.cells()?.into_iter().map(view).collect())
    }

    /// Names of the nodes that do not answer this one, which leads the first cell.
    pub(super) fn nodes_away(&self) -> Result<Vec<String>, Refusal> {
        let nodes = self.overview()?.nodes.into_iter();
        Ok(nodes.filter(|node| node.state == NodeState::Away).map(|node| node.name).collect())
    }

    /// Makes a further cell with three voters, led from the node `near`, or from one that leads none. To be asked of the leader of the first
    /// one. Resolves when a node leads it, or a while later.
    ///
    /// **Invariant:** no earlier release opens the files of any node from then on. It would lead the first cell without a look at claims.
    pub async fn add_cell(&self, name: &str, near: Option<&str>) -> Result<CellView, NodeChangeError> {
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
        if name.is_empty() || name.len() > CELL_NAME_BYTES_MAX || !name.bytes().all(is_name) {
            let message = format!(
                "a cell's name has 1 to {CELL_NAME_BYTES_MAX} letters, digits, dots, dashes and underscores, which {name:?} has not"
            );
            return Err(Refusal::Invalid { message }.into());
        }
        let voters = self.voters_near(near).await?;
        // Before the step that cannot be undone: a cell that is refused leaves the way back to the earlier release open.
        self.inner.node.registry.new_cell(name.to_owned(), voters.clone())?;
        let others = self.other_nodes();
        self.raise_format().await?;
        for ClusterMember { name, replica, .. } in &others {
            let raised: Result<(), Refusal> = self.ask_node(*replica, &MemberRequest::RaiseFormat).await;
            raised.map_err(|refusal| {
                let message = format!(
                    "node {name} does not say that it can have further cells, and all nodes must: bring it back, or upgrade it ({refusal})"
                );
                NodeChangeError::Needed(message)
            })?;
        }
        let row = self.inner.node.registry.add_cell(name.to_owned(), voters).await?;
        let is_led = || matches!(self.role_in(row.cell), NodeRole::Active | NodeRole::Standby { active: Some(_) });
        let led = async { while !is_led() && self.pause(CELLS_LOOK_INTERVAL / 10).await {} };
        let _led_or_late = timeout(HANDOVER_STEP_TIMEOUT * 2, led).await;
        let added = self.cells().await?.into_iter().find(|cell| cell.name == name);
        added.ok_or_else(|| owner_changed().into())
    }

    /// Three nodes that answer: the one that is named, or leads least, and two more by their zones.
    async fn voters_near(&self, near: Option<&str>) -> Result<Vec<ReplicaId>, NodeChangeError> {
        let view = self.proven_overview().await?;
        let cells = self.inner.node.registry.cells()?;
        let members = self.inner.node.registry.members()?;
        if let Some(name) = near
            && members.iter().all(|member| member.name != name)
        {
            return Err(NodeChangeError::NotFound { name: name.to_owned() });
        }
        if let Some(away) = view.nodes.iter().find(|node| node.state == NodeState::Away) {
            let message = format!("node {} does not answer, and all nodes must when a cell is added", away.name);
            return Err(NodeChangeError::Needed(message));
        }
        if members.len() < VOTERS_MAX {
            let message = format!("a further cell needs {VOTERS_MAX} nodes, and there are {}", members.len());
            return Err(NodeChangeError::Needed(message));
        }
        let (names, candidates): (Vec<String>, Vec<VoterCandidate>) = self.candidates()?.into_iter().unzip();
        let leader = names.iter().zip(&candidates).min_by_key(|(name, candidate)| {
            let founded = cells.iter().filter(|cell| cell.voters.first() == Some(&candidate.replica)).count();
            let leads = founded + usize::from(view.active.as_ref() == Some(*name));
            (near.is_some_and(|near| near != *name), leads, candidate.votes)
        });
        let (_, leader) = leader.ok_or_else(owner_changed)?;
        Ok(fill_voters(vec![leader.replica], &leader.zone, &candidates))
    }

    /// Has earlier releases refuse this node's files.
    pub(super) async fn raise_format(&self) -> Result<(), Refusal> {
        let raised =
            self.inner.node.storage.lock().as_ref().map(Storage::raise_format_for_cells).ok_or_else(owner_changed)?;
        raised.await.map_err(|failure| Refusal::Unavailable { message: failure.to_string(), retry_after_ms: 10_000 })
    }

    /// Replica that leads a further cell in which this node votes.
    pub(super) fn leader_seen_here(&self, cell: CellId) -> Option<ReplicaId> {
        match self.further_cell(cell)?.role() {
            NodeRole::Active => Some(self.inner.node.membership.own.replica),
            NodeRole::Standby { active } => active.map(|active| active.replica),
            NodeRole::TakingOver => None,
        }
    }

    /// Runs this node's part in further cells as soon as its copy of the registry has them, and learns who leads the others, until the node stops.
    pub(super) async fn keep_cells(self) {
        let mut looks = interval(CELLS_LOOK_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut is_ready, mut turn, mut abroad) = (false, 0, OutOfZoneLeads::new());
        let mut recoveries = CellRecoveries::default();
        loop {
            tokio::select! {
                () = self.inner.node.stop.cancelled() => return,
                _ = looks.tick() => {}
            }
            let registry = &self.inner.node.registry;
            registry.look_for_cells();
            if !registry.has_further_cells() {
                continue;
            }
            if !is_ready {
                // A node that joined since the first of them was made. And one whose cluster goes on elsewhere is about to hear of it.
                let may_stand = match &self.inner.node.peers {
                    Some(peers) => may_stand(peers, registry).await.is_ok(),
                    None => true,
                };
                is_ready = may_stand && self.raise_format().await.is_ok();
                if !is_ready {
                    continue;
                }
                self.inner.node.redirects_gateways.send_replace(true);
            }
            turn += 1;
            let cells = registry.cells().unwrap_or_default();
            for row in cells.into_iter().filter(|row| row.cell != FIRST_CELL) {
                if !self.keep_recovery(&row, &mut recoveries).await {
                    self.return_lead(&row, &mut abroad).await;
                    self.keep_cell(row, turn, &mut recoveries).await;
                }
            }
            let known: Vec<CellId> = self.inner.node.leaders.lock().keys().copied().collect();
            for group in self.stored_groups().into_iter().chain(known) {
                if registry.is_retired(group) == Ok(true)
                    && !recoveries.uses(group)
                    && let Err(refusal) = self.drop_cell(group).await
                {
                    tracing::warn!(%group, %refusal, "the files of a cell that is no more stay; trying again");
                }
            }
        }
    }

    async fn keep_cell(&self, row: CellRow, turn: usize, recoveries: &mut CellRecoveries) {
        if let Err(refusal) = self.keep_voters(&row).await {
            tracing::debug!(cell = row.name, %refusal, "the voters of a cell are not as they shall be yet");
        }
        let me = self.inner.node.membership.own.replica;
        if row.voters.contains(&me) {
            if self.further_cell(row.cell).is_none() && self.may_start(row.cell, recoveries).await {
                let founds = row.voters.first() == Some(&me) && !row.has_other_voters;
                let founders = founds.then(|| row.voters.iter().copied().collect());
                if let Err(error) = self.start_cell(row.cell, founders, row.voters.clone()).await {
                    tracing::error!(cell = row.name, %error, "this node's part of a cell does not start; trying again");
                }
            }
            return;
        }
        let Some(voter) = row.voters.get(turn % row.voters.len().max(1)) else { return };
        let question = MemberRequest::Leader(row.cell);
        let asked = timeout(CELLS_LOOK_INTERVAL, self.ask_node::<Option<ReplicaId>>(*voter, &question));
        if let Ok(Ok(leader)) = asked.await {
            let leader = leader.and_then(|leader| self.inner.node.membership.by_replica(leader));
            let mut leaders = self.inner.node.leaders.lock();
            match leader {
                Some(leader) => drop(leaders.insert(row.cell, leader)),
                None => drop(leaders.remove(&row.cell)),
            }
        }
    }

    /// Says to the node whether it leads a further cell, and so serves gateways. Until it stops.
    pub(super) async fn tell_of_lead(self) {
        let mut roles = self.roles();
        loop {
            let _now = roles.borrow_and_update().is_active();
            self.note_leads();
            tokio::select! {
                () = self.inner.node.stop.cancelled() => return,
                changed = roles.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Tells the node whether it leads a further cell now.
    pub(super) fn note_leads(&self) {
        self.inner.node.leads_further_cell.send_if_modified(|before| {
            let leads = self.inner.node.further_cells.lock().values().any(|part| part.role().is_active());
            std::mem::replace(before, leads) != leads
        });
    }

    /// Gives the leads of further cells that are here to other nodes.
    pub(super) async fn hand_over_further_cells(&self, successor: SuccessorRequirement) -> Result<(), Refusal> {
        let parts: Vec<Self> = self.inner.node.further_cells.lock().values().cloned().collect();
        let mut handed_over = Ok(());
        for part in parts.iter().filter(|part| part.role().is_active()) {
            let raft: Raft = part.raft()?;
            let given = self.inner.node.membership.hand_over_to(&raft, successor).await;
            handed_over = handed_over.and(given);
        }
        handed_over
    }

    /// Turns to `true` while this node leads a further cell.
    pub fn leads_further_cell(&self) -> tokio::sync::watch::Receiver<bool> {
        self.inner.node.leads_further_cell.subscribe()
    }

    /// Turns to `true`, for good, once this node knows of further cells: it then tells any gateway where its site is served.
    pub fn redirects_gateways(&self) -> tokio::sync::watch::Receiver<bool> {
        self.inner.node.redirects_gateways.subscribe()
    }
}
