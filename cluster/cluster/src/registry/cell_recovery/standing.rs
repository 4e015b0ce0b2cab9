//! The actual state of a further cell's replicas, as reported by their nodes.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver as _;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_consensus::refusals::owner_changed;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::consensus::{LogId, ReplicaId};

use super::recovery::CellRecovery;
use crate::FIRST_CELL;
use crate::limits::{CELL_HEALTH_TIMEOUT, VOTERS_MAX};
use crate::node::member_request;
use crate::node::membership::ClusterMember;
use crate::registry::RegistryHandle;
use crate::registry::directory::CellRow;

/// The state of a node's replica of a further cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaStanding {
    /// The node has no rows of the group.
    NoCopy,
    /// The node has the group's rows, but is not a voter.
    Copy,
    /// The node has the group's rows, and is a voter.
    Votes,
    /// The node leads the group, with a majority.
    Leads,
}

/// The newest Raft membership in a replica's log, and the replica's progress.
#[derive(Serialize, Deserialize)]
pub(crate) struct NewestVoters {
    entry: Option<LogId>,
    /// The voter sets. There are two during a membership change, and an election then needs a majority of each.
    sets: Vec<BTreeSet<ReplicaId>>,
    last_applied: Option<LogId>,
    last_log_index: Option<u64>,
}

impl CellRecovery {
    pub(crate) fn newest_voters(&self, group: CellId) -> Result<NewestVoters, Refusal> {
        let raft = self.node.further_cell(group).ok_or_else(owner_changed)?.raft()?;
        let metrics = raft.metrics().borrow_watched().clone();
        Ok(NewestVoters {
            entry: *metrics.membership_config.log_id(),
            sets: metrics.membership_config.membership().get_joint_config().clone(),
            last_applied: metrics.last_applied,
            last_log_index: metrics.last_log_index,
        })
    }
}

/// The replica state of each of a cell's nodes; `None` for a node that does not respond.
pub(crate) struct CellStanding {
    pub(crate) replicas: Vec<(ClusterMember, Option<ReplicaStanding>)>,
    majority: usize,
    /// Whether the available voters lack a majority of Raft's own membership. During a membership change, that
    /// membership includes voters that are no longer in the cell's row.
    lacks_raft_majority: bool,
    /// For a cell without a leader, the responding node with the most recent replica.
    pub(crate) survivor: Option<String>,
}

impl CellStanding {
    fn nodes(&self, is_wanted: fn(ReplicaStanding) -> bool) -> Vec<&str> {
        let found = self.replicas.iter().filter(|(_, standing)| standing.is_some_and(is_wanted));
        found.map(|(member, _)| &*member.name).collect()
    }

    /// The responding nodes that are voters.
    pub(crate) fn voting(&self) -> Vec<&str> {
        self.nodes(|standing| matches!(standing, ReplicaStanding::Votes | ReplicaStanding::Leads))
    }

    /// The responding nodes from which the cell could be recovered.
    pub(crate) fn copies(&self) -> Vec<&str> {
        self.nodes(|standing| standing != ReplicaStanding::NoCopy)
    }

    /// Whether the cell has a leader.
    pub(crate) fn is_led(&self) -> bool {
        !self.nodes(|standing| standing == ReplicaStanding::Leads).is_empty()
    }

    /// Whether the cell has no leader, and the responding nodes cannot elect one.
    pub(crate) fn has_lost_majority(&self) -> bool {
        !self.is_led() && (self.voting().len() < self.majority || self.lacks_raft_majority)
    }
}

/// A replica from which a cell could be recovered. `P` orders replicas by how recent they are.
struct Candidate<'a, P> {
    name: &'a str,
    is_voter: bool,
    /// The replica's progress; `None` if the node did not report it.
    progress: Option<P>,
}

/// Chooses the most recent replica. If any candidate's progress is unknown, prefers voters, since a learner may still
/// be copying the cell's data.
fn best_survivor<'a, P: Ord>(candidates: &[Candidate<'a, P>]) -> Option<&'a str> {
    let is_any_unknown = candidates.iter().any(|candidate| candidate.progress.is_none());
    let best = candidates.iter().max_by_key(|one| (is_any_unknown && one.is_voter, &one.progress, one.is_voter));
    best.map(|candidate| candidate.name)
}

impl RegistryHandle {
    /// Queries the state of a cell's replicas, skipping the nodes in `offline`.
    pub(crate) async fn standing_of(&self, row: &CellRow, offline: &[String]) -> Result<CellStanding, Refusal> {
        let node = &self.node;
        let ask = async |member: ClusterMember| {
            let standing = if member.replica == node.membership.own.replica {
                Some(node.cell_recovery().standing(row.cell))
            } else if offline.contains(&member.name) {
                None
            } else {
                timeout(CELL_HEALTH_TIMEOUT, node.ask_node(member.replica, member_request::Standing(row.cell)))
                    .await
                    .ok()
                    .and_then(Result::ok)
            };
            (member, standing)
        };

        let members = node.registry.node_table().members()?;
        let asked = members.iter().filter(|member| row.voters.contains(&member.replica)).cloned();
        let replicas = join_all(asked.map(ask)).await;
        let majority = row.voters.len().min(VOTERS_MAX) / 2 + 1;
        let mut standing = CellStanding { replicas, majority, lacks_raft_majority: false, survivor: None };
        if standing.is_led() || row.cell == FIRST_CELL {
            return Ok(standing);
        }

        // A member that was not queried is assumed to be available, so that an uncertain result does not recommend a
        // recovery.
        let copies = standing.copies();
        let may_vote = |member: &&ClusterMember| {
            copies.contains(&&*member.name) || !row.voters.contains(&member.replica) && !offline.contains(&member.name)
        };
        let present: BTreeSet<ReplicaId> = members.iter().filter(may_vote).map(|member| member.replica).collect();
        let answers = self.newest_voters_of(row.cell, &present).await;

        let voting = standing.voting();
        let candidates = members.iter().filter(|member| copies.contains(&&*member.name)).map(|member| Candidate {
            name: &member.name,
            is_voter: voting.contains(&&*member.name),
            progress: answers.get(&member.replica).map(|answer| (answer.last_applied, answer.last_log_index)),
        });
        standing.survivor = best_survivor(&candidates.collect::<Vec<_>>()).map(str::to_owned);

        let newest = answers.values().max_by_key(|answer| answer.entry);
        let mut sets = newest.iter().flat_map(|answer| &answer.sets);
        standing.lacks_raft_majority = sets.any(|set| 2 * set.intersection(&present).count() <= set.len());
        Ok(standing)
    }

    /// Queries `nodes` for the cell's newest Raft membership. Omits nodes that do not respond.
    async fn newest_voters_of(&self, cell: CellId, nodes: &BTreeSet<ReplicaId>) -> BTreeMap<ReplicaId, NewestVoters> {
        let node = &self.node;
        let ask = async |replica: &ReplicaId| -> Option<NewestVoters> {
            if *replica == node.membership.own.replica {
                return node.cell_recovery().newest_voters(cell).ok();
            }
            timeout(CELL_HEALTH_TIMEOUT, node.ask_node(*replica, member_request::Voters(cell))).await.ok()?.ok()
        };

        let answers = join_all(nodes.iter().map(ask)).await;
        nodes.iter().zip(answers).filter_map(|(replica, answer)| Some((*replica, answer?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_survivor_is_the_most_recent_replica_or_a_voter_when_in_doubt() {
        let best = |voter: Option<u64>, learner: Option<u64>| {
            best_survivor(&[
                Candidate { name: "voter", is_voter: true, progress: voter },
                Candidate { name: "learner", is_voter: false, progress: learner },
            ])
        };

        assert_eq!(best(Some(7), Some(9)), Some("learner"));
        assert_eq!(best(Some(9), Some(7)), Some("voter"));
        assert_eq!(best(Some(9), Some(9)), Some("voter"));
        assert_eq!(best(None, Some(9)), Some("voter"));
        assert_eq!(best(None, None), Some("voter"));
        assert_eq!(best_survivor::<u64>(&[]), None);
    }
}
