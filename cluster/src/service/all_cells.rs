//! The list of all cells, and their health.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until, timeout};
use twin_consensus::refusals::owner_changed;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;

use super::cluster::Cluster;
use super::questions::MemberRequest;
use crate::FIRST_CELL;
use crate::directory::CellRow;
use crate::gateways::GatewaysSummary;
use crate::limits::{CELL_HEALTH_TIMEOUT, QUESTION_TIMEOUT, REGISTRY_LOOK_INTERVAL};
use crate::membership::overview::ClusterView;

/// A further cell, as the node sees it that leads it.
#[derive(Serialize, Deserialize)]
pub(super) struct CellHealth {
    leader: String,
    /// Nodes without which the cell would take no writes.
    needed: Vec<String>,
    /// The number of voters that may be lost before the cell takes no writes.
    losses_survived: usize,
    /// The cell's gateways that have sessions.
    gateways: GatewaysSummary,
}

impl Cluster {
    /// Ids of all cells, as this node knows them.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]: the registry's copy cannot be read.
    pub fn cell_ids(&self) -> Result<Vec<CellId>, Refusal> {
        Ok(self.inner.node.registry.cells()?.into_iter().map(|row| row.cell).collect())
    }

    /// Has this node a copy of a cell?
    pub fn has_part_in(&self, cell: CellId) -> bool {
        self.part_of(cell).is_some()
    }

    /// Resolves once this node's copy of the registry has all that was committed there before the call. At once on the node that leads it, which has to
    /// prove that.
    pub(super) async fn registry_is_current(&self) -> Result<(), Refusal> {
        let first = self.part_of(FIRST_CELL).ok_or_else(owner_changed)?;
        if first.role().is_active() {
            return Ok(());
        }
        let begun = Instant::now();
        while first.staleness().is_none_or(|age| age > begun.elapsed()) {
            if begun.elapsed() > QUESTION_TIMEOUT {
                return Err(owner_changed());
            }
            sleep_until(Instant::now() + REGISTRY_LOOK_INTERVAL).await;
        }
        Ok(())
    }

    /// Number of moves by which sites have changed their cell, as this node knows it; `None`: one is doing so. Where it is the same before all cells
    /// were asked and, [proven](Self::proven_placement), after that, no site was missed on its way.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]: the registry's copy cannot be read.
    pub fn placement(&self) -> Result<Option<u64>, Refusal> {
        self.inner.node.registry.placement()
    }

    /// Returns `placement` so that it reflects all commits made before the call, by asking whichever node leads the
    /// registry.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]: none is known to.
    pub async fn proven_placement(&self) -> Result<Option<u64>, Refusal> {
        if self.role_in(FIRST_CELL).is_active() {
            return self.placement_here().await;
        }
        self.ask_leader(FIRST_CELL, &MemberRequest::Placement).await
    }

    /// Answers `proven_placement` on the node that leads the registry.
    pub(super) async fn placement_here(&self) -> Result<Option<u64>, Refusal> {
        self.part_of(FIRST_CELL).ok_or_else(owner_changed)?.committed_before().await?;
        self.placement()
    }

    /// This node's part of each cell that it has a copy of, with the cell's name.
    pub fn parts(&self) -> Vec<(String, Self)> {
        let further = self.inner.node.further_cells.lock().clone();
        let first = self.part_of(FIRST_CELL).map(|first| (FIRST_CELL, first));
        let name = |cell| self.name_of_cell(cell).unwrap_or_else(|_| cell.to_string());
        // The replica of a cell that was just removed is about to stop.
        let further =
            further.into_iter().filter(|(cell, _)| matches!(self.inner.node.registry.cell_row(*cell), Ok(Some(_))));
        first.into_iter().chain(further).map(|(cell, part)| (name(cell), part)).collect()
    }

    /// The nodes with what each cell needs of them: a node is needed where any cell needs it, and so many losses are survived as the weakest cell
    /// survives. To be asked of the leader of the first cell.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]: this node does not lead the first cell.
    pub async fn overview_of_all_cells(&self) -> Result<ClusterView, Refusal> {
        let mut view = self.proven_overview().await?;
        if !self.has_further_cells() {
            return Ok(view);
        }
        let rows: Vec<CellRow> =
            self.inner.node.registry.cells()?.into_iter().filter(|row| row.cell != FIRST_CELL).collect();
        let asked = rows.iter().map(async |row: &CellRow| match self.part_of(row.cell) {
            Some(part) if part.role().is_active() => self.health_of_cell(row.cell),
            _ => {
                let question = MemberRequest::Health(row.cell);
                let asked = timeout(CELL_HEALTH_TIMEOUT, self.ask_leader(row.cell, &question)).await;
                asked.unwrap_or_else(|_| Err(owner_changed()))
            }
        });
        let answers: Vec<Result<CellHealth, Refusal>> = join_all(asked).await;
        let all_answer = answers.iter().all(Result::is_ok);
        let members = self.inner.node.registry.members()?;
        for (row, health) in rows.iter().zip(answers) {
            // Nobody leads it: each of its voters is needed.
            let voters = members.iter().filter(|member| row.voters.contains(&member.replica));
            let health = health.unwrap_or_else(|_| CellHealth {
                leader: String::new(),
                needed: voters.map(|member| member.name.clone()).collect(),
                losses_survived: 0,
                gateways: GatewaysSummary::default(),
            });
            view.losses_survived = view.losses_survived.map(|losses| losses.min(health.losses_survived));
            for node in &mut view.nodes {
                node.needed = node.needed.map(|needed| needed || health.needed.contains(&node.name));
                if node.name == health.leader {
                    node.gateways = Some(node.gateways.unwrap_or_default().and(health.gateways));
                }
            }
        }
        for node in view.nodes.iter_mut().filter(|_| all_answer) {
            // Gateways have sessions with leaders only.
            node.gateways.get_or_insert_default();
        }
        Ok(view)
    }

    /// Returns a cell's health, on the node that leads the cell.
    pub(super) fn health_of_cell(&self, cell: CellId) -> Result<CellHealth, Refusal> {
        let part = self.part_of(cell).filter(Self::is_ready).ok_or_else(owner_changed)?;
        let view = part.overview()?;
        let needed = view.nodes.iter().filter(|node| node.needed == Some(true)).map(|node| node.name.clone());
        Ok(CellHealth {
            leader: self.this_node().name,
            needed: needed.collect(),
            losses_survived: view.losses_survived.ok_or_else(owner_changed)?,
            gateways: part.gateways_summary(),
        })
    }
}
