//! The health of all cells.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;

use super::handle::RegistryHandle;
use crate::FIRST_CELL;
use crate::cell::CellHandle;
use crate::cell::gateways::GatewaysSummary;
use crate::limits::CELL_HEALTH_TIMEOUT;
use crate::node::member_request;
use crate::node::membership::overview::ClusterView;
use crate::registry::directory::CellRow;

/// A further cell's health, as its leader sees it.
#[derive(Serialize, Deserialize)]
pub(crate) struct CellHealth {
    leader: String,
    /// The nodes without which the cell could not accept writes.
    needed: Vec<String>,
    /// The number of voters that can be lost before the cell stops accepting writes.
    losses_survived: usize,
    /// The cell's gateways that have sessions.
    gateways: GatewaysSummary,
}

impl RegistryHandle {
    /// The cluster overview, combined over all cells: a node is needed if any cell needs it, and the cluster tolerates
    /// only as many node failures as its least tolerant cell. Must be called on the first cell's leader.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]: this node does not lead the first cell.
    #[boxed_future]
    pub async fn overview_of_all_cells(&self) -> Result<ClusterView, Refusal> {
        let mut view = self.node.first_cell().proven_overview().await?;
        if !self.has_further_cells() {
            return Ok(view);
        }

        let rows: Vec<CellRow> = self.node.registry.cells()?.into_iter().filter(|row| row.cell != FIRST_CELL).collect();
        let asked = rows.iter().map(async |row: &CellRow| match self.node.cell(row.cell) {
            Some(part) if part.role().is_active() => self.health_of_cell(row.cell),
            _ if self.node.is_cell_down(row.cell) => Err(owner_changed()),
            _ => {
                let asked =
                    timeout(CELL_HEALTH_TIMEOUT, self.node.ask_leader(row.cell, member_request::Health(row.cell)))
                        .await;
                asked.unwrap_or_else(|_| Err(owner_changed()))
            }
        });
        let answers: Vec<Result<CellHealth, Refusal>> = join_all(asked).await;

        let all_answer = answers.iter().all(Result::is_ok);
        let members = self.node.registry.node_table().members()?;
        for (row, health) in rows.iter().zip(answers) {
            // If no leader of the cell responds, all of its voters count as needed.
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
            // Only leaders have gateway sessions, so report zero gateways for every other node.
            node.gateways.get_or_insert_default();
        }
        Ok(view)
    }

    /// Returns a cell's health, on the node that leads the cell.
    pub(crate) fn health_of_cell(&self, cell: CellId) -> Result<CellHealth, Refusal> {
        let part = self.node.cell(cell).filter(CellHandle::is_ready).ok_or_else(owner_changed)?;
        let view = part.overview()?;
        let needed = view.nodes.iter().filter(|node| node.needed == Some(true)).map(|node| node.name.clone());
        Ok(CellHealth {
            leader: self.node.this_node().name,
            needed: needed.collect(),
            losses_survived: view.losses_survived.ok_or_else(owner_changed)?,
            gateways: part.gateways_summary(),
        })
    }
}
