//! Starts and stops this node's replicas of further cells, as its replica of the registry changes.

use tokio::time::{MissedTickBehavior, interval, timeout};
use twin_consensus::boxed_future;
use twin_core::numbers::CellId;
use twin_storage::consensus::ReplicaId;

use super::handle::NodeHandle;
use super::peer_requests::member_request;
use crate::FIRST_CELL;
use crate::cell::CellHandle;
use crate::limits::{CELLS_CHECK_INTERVAL, VOTERS_MAX};
use crate::node::membership::lineages::check_lineage;
use crate::node::routing::NodeRole;
use crate::registry::cell_recovery::CellRecoveries;
use crate::registry::directory::CellRow;

impl NodeHandle {
    /// The leader of a further cell, according to this node's replica of that cell.
    pub(crate) fn known_leader(&self, cell: CellId) -> Option<ReplicaId> {
        match self.further_cell(cell)?.role() {
            NodeRole::Active => Some(self.membership.own.replica),
            NodeRole::Standby { active } => active.map(|active| active.replica),
            NodeRole::TakingOver => None,
        }
    }

    /// Starts and stops this node's replicas of further cells according to the local registry, and tracks the leaders
    /// of the other cells. Runs until the node stops.
    #[boxed_future]
    pub(crate) async fn reconcile_cells(self) {
        let mut checks = interval(CELLS_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_ready = false;
        let mut turn = 0;
        let mut recoveries = CellRecoveries::default();

        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                _ = checks.tick() => {}
            }

            let registry = &self.registry;
            registry.refresh_has_further_cells();
            if !registry.has_further_cells() {
                continue;
            }

            if !is_ready {
                // Check the lineage first: if the cluster was recovered without this node, the node is about to be
                // stopped, and must not start any cell.
                let is_lineage_valid = match &self.peers {
                    Some(peers) => check_lineage(peers, registry).await.is_ok(),
                    None => true,
                };
                is_ready = is_lineage_valid && registry.missing_features().is_ok_and(|missing| missing.is_empty());
                if !is_ready {
                    continue;
                }
                self.redirects_gateways.send_replace(true);
            }

            turn += 1;
            self.check_leaders_of_replicas();
            let cells = registry.cells().unwrap_or_default();
            for row in cells.into_iter().filter(|row| row.cell != FIRST_CELL) {
                if !self.cell_recovery().reconcile_recovery(&row, &mut recoveries).await {
                    self.reconcile_cell(row, turn, &mut recoveries).await;
                }
            }

            let known: Vec<CellId> = self.leaders.lock().keys().copied().collect();
            for group in self.stored_groups().into_iter().chain(known) {
                if registry.is_retired(group) == Ok(true)
                    && !recoveries.uses(group)
                    && let Err(refusal) = self.drop_cell(group).await
                {
                    tracing::warn!(%group, %refusal, "failed to delete the files of a removed cell (Raft group); retrying");
                }
            }
        }
    }

    #[boxed_future]
    pub(crate) async fn reconcile_cell(&self, row: CellRow, turn: usize, recoveries: &mut CellRecoveries) {
        if let Ok(raft) = self.led_cell(row.cell).and_then(|cell| cell.raft())
            && let Err(refusal) = self.membership.reconcile_cell_voters(row.cell, &raft).await
        {
            tracing::debug!(cell = row.name, %refusal, "failed to update the voting nodes of a cell (Raft group)");
        }

        let me = self.membership.own.replica;
        if let Some(peers) = self.peers.as_ref().filter(|_| self.further_cell(row.cell).is_some()) {
            peers.of_group(row.cell).retain_acknowledged(|replica| row.voters.contains(&replica));
        }

        if row.voters.contains(&me) {
            if self.further_cell(row.cell).is_none() && self.cell_recovery().may_start(row.cell, recoveries).await {
                // Make the local registry durable before starting a new replica. Otherwise a power cut could lose the
                // row that assigns the replica to this node, and the node would not restart the replica, whose vote may
                // be needed.
                if row.has_other_voters
                    && !self.stored_groups().contains(&row.cell)
                    && self.make_registry_durable().await.is_err()
                {
                    return;
                }

                let founds = row.voters.first() == Some(&me) && !row.has_other_voters;
                let founders = founds.then(|| row.voters.iter().copied().collect());
                if let Err(error) = self.start_cell(row.cell, founders, row.voters.clone()).await {
                    tracing::error!(cell = row.name, %error, "failed to start this node's replica of a cell (Raft group); retrying");
                }
            }

            if row.target() == Some(me) && self.further_cell(row.cell).is_none_or(|cell| cell.staleness().is_none()) {
                self.find_leader(&row, turn).await;
            } else {
                self.leaders.lock().remove(&row.cell);
            }
            return;
        }

        self.find_leader(&row, turn).await;
        if self.stored_groups().contains(&row.cell)
            && let Err(refusal) = self.leave_cell(row.cell).await
        {
            tracing::debug!(cell = row.name, %refusal, "cannot delete this node's former replica of a cell (Raft group) yet");
        }
    }

    /// Finds the leader of a cell that has no usable replica on this node, by asking one of the cell's voters. `turn`
    /// selects the voter round-robin.
    async fn find_leader(&self, row: &CellRow, turn: usize) {
        let Some(voter) = row.voters.get(turn % row.voters.len().clamp(1, VOTERS_MAX)) else { return };
        let asked = timeout(CELLS_CHECK_INTERVAL, self.ask_node(*voter, member_request::Leader(row.cell)));
        let answer = asked.await;
        // Only a response from the leader itself counts, because followers keep naming a leader that is dead.
        self.note_leader_check(row.cell, matches!(answer, Ok(Ok(Some(leader))) if leader == *voter));
        if let Ok(Ok(leader)) = answer {
            let leader = leader.and_then(|leader| self.membership.by_replica(leader));
            let mut leaders = self.leaders.lock();
            match leader {
                Some(leader) => drop(leaders.insert(row.cell, leader)),
                None => drop(leaders.remove(&row.cell)),
            }
        }
    }

    /// Recomputes and publishes whether this node leads any further cell.
    pub(crate) fn update_leads_further_cell(&self) {
        self.leads_further_cell.send_if_modified(|before| {
            let leads = self.further_cells.lock().values().any(|part| part.role().is_active());
            std::mem::replace(before, leads) != leads
        });
    }
}

impl CellHandle {
    /// Updates the node's `leads_further_cell` flag on each role change in this cell. The flag makes the node serve
    /// gateways. Runs until the node stops.
    pub(crate) async fn publish_leadership(self) {
        let mut roles = self.roles();
        loop {
            let _now = roles.borrow_and_update().is_active();
            self.node().update_leads_further_cell();
            tokio::select! {
                () = self.node.stop.cancelled() => return,
                changed = roles.changed() => if changed.is_err() { return },
            }
        }
    }
}
