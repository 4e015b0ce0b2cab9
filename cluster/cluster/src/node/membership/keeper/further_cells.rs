//! Reconciles a further cell's Raft membership with its row in the registry.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver as _;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::consensus::{LogId, NodeId, Raft, RaftMetrics, ReplicaId};

use super::{MembershipStep, RaftMembers, VoterAbsences, change_members, members, next_step};
use crate::limits::{CAUGHT_UP_WITHIN, HANDOVER_STEP_TIMEOUT};
use crate::node::membership::{Membership, SuccessorRequirement};
use crate::registry::directory::NodeRow;

fn matched(metrics: &RaftMetrics, replica: ReplicaId) -> Option<LogId> {
    *metrics.replication.as_ref()?.get(&replica)?
}

/// Reads a further cell's membership from Raft's metrics. A member counts as caught up only once it has the latest
/// membership entry. This ensures that a rejoining replica's log has passed its fence (see `cell_departure`) before the
/// replica becomes a voter.
fn cell_members(metrics: &RaftMetrics) -> RaftMembers {
    let mut members = members(metrics, &mut VoterAbsences::default(), &BTreeSet::new(), Duration::ZERO);
    members
        .current
        .retain(|replica| *replica == metrics.id || matched(metrics, *replica) >= *metrics.membership_config.log_id());
    members
}

/// Returns the voters of a cell that this node leads, and the members that have caught up. The set of voters is empty
/// during a membership change.
pub(crate) fn voters_and_current(raft: &Raft) -> (BTreeSet<ReplicaId>, BTreeSet<ReplicaId>) {
    let RaftMembers { voters, current, changes, unfinished, .. } = cell_members(&raft.metrics().borrow_watched());
    (if changes || unfinished.is_some() { BTreeSet::new() } else { voters }, current)
}

impl Membership {
    /// Takes one step towards making a further cell's Raft voters match the cell's row in the registry. This node must
    /// lead the cell. Old voters keep their votes until a new voter has caught up.
    pub(crate) async fn reconcile_cell_voters(&self, id: CellId, raft: &Raft) -> Result<(), Refusal> {
        let changing = self.changing_voters.lock().await;
        let Some(cell) = self.directory.cell_row(id)? else { return Ok(()) };
        self.lags.sample(cell.cell, raft, self.clock.monotonic());

        let wanted = cell.wanted_voters();
        let nodes = self.directory.node_table().nodes()?.into_iter().filter(|(_, row)| wanted.contains(&row.replica));
        let nodes: Vec<(NodeId, NodeRow)> =
            nodes.map(|(id, row)| (id, NodeRow { replaces: None, is_leaving: false, ..row })).collect();
        let metrics = raft.metrics().borrow_watched().clone();
        let members = cell_members(&metrics);
        if let Some(peers) = &self.own.peers {
            // Forget which log entries former members have acknowledged. A node that rejoins the cell has deleted those
            // entries on purpose, and its disk must not count as rolled back.
            peers.of_group(cell.cell).retain_acknowledged(|replica| {
                members.voters.contains(&replica) || matched(&metrics, replica).is_some()
            });
        }

        if members.unfinished.is_none() {
            // Change nothing while an intended voter has no node row, or while the local registry is stale. An outdated
            // cell row could undo a replica move.
            if self.route.staleness().is_none_or(|age| age > CAUGHT_UP_WITHIN) || nodes.len() != wanted.len() {
                return Ok(());
            }
            // The replica move was cancelled after its target had already become a voter. Change nothing: the
            // controller will finish the move.
            if cell.leaving == cell.target() && cell.leaving.is_some_and(|target| members.voters.contains(&target)) {
                return Ok(());
            }
            if !wanted.contains(&members.me) {
                drop(changing);
                return self.hand_over_to(raft, SuccessorRequirement::Voter).await;
            }
        }

        // Keep a leaving replica as a learner while the cell's row names it. The replica must keep receiving the log,
        // because its node still uses the replica to route requests.
        let is_due = |step: &MembershipStep| cell.leaving.is_none() || !matches!(step, MembershipStep::Forget(_));
        let Some(step) = next_step(&nodes, &members).filter(is_due) else { return Ok(()) };
        tracing::info!(
            "changing the member nodes of a cell (Raft group): {}",
            step.describe(&self.directory.node_table().nodes()?)
        );

        let change = async {
            match step {
                // There is no need to call `others_may_lead`, since other nodes can always lead a further cell.
                // Besides, this node might not be the registry's leader.
                MembershipStep::Voters(voters) => change_members(raft, ChangeMembers::ReplaceAllVoters(voters)).await,
                step => self.take_step(raft, &nodes, step).await,
            }
        };
        // Use a timeout: without a majority the change hangs, and this node's other cells would wait for the
        // `changing_voters` lock.
        tokio::time::timeout(HANDOVER_STEP_TIMEOUT, change).await.map_err(|_| Refusal::OutcomeUnknown)?
    }
}
