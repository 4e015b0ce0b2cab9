//! The keeper, which reconciles Raft's membership with the registry's nodes. Runs on the leader, so that each leader
//! finishes the changes that its predecessor began.
//!
//! - There are one or three voters. A two-node cluster has one voter and a learner, since with two voters the failure
//!   of either would stop writes.
//! - Only a learner that has caught up becomes a voter, and the step from one voter to three is a single change.
//! - **The number of voters never falls**, except after an operator has removed a node and fewer than three nodes
//!   remain.
//! - A replacement node gains its vote in the same membership change in which the replaced node loses its vote.
//! - Likewise, a spare node (a learner) takes over the vote of a voter that has been offline for a long time. If that
//!   voter returns, it becomes a spare. A spare also takes over a vote from a node that is leaving, or when that
//!   spreads the voters over more zones.

mod further_cells;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver as _;
use twin_consensus::peers::PeerLinks;
use twin_core::refusal::Refusal;
use twin_storage::consensus::{LogId, NodeId, Peer, Raft, RaftMetrics, ReplicaId};

pub(crate) use self::further_cells::voters_and_current;
use super::overview::answers;
use super::participant::Membership;
use super::voters::VoterSets;
use crate::FIRST_CELL;
use crate::limits::{CAUGHT_UP_ENTRIES, DRAIN_LIFE, KEEPER_INTERVAL, VOTE_MOVES_AFTER, VOTERS_MAX};
use crate::node::voter_rule::{Distances, Replacement, VoterRule, is_slower};
use crate::registry::directory::NodeRow;

/// The membership as Raft reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct RaftMembers {
    me: ReplicaId,
    voters: BTreeSet<ReplicaId>,
    learners: BTreeSet<ReplicaId>,
    /// Members that respond, and whose logs have caught up with the leader's.
    current: BTreeSet<ReplicaId>,
    /// Whether an uncommitted membership change is in the log.
    changes: bool,
    /// The target voters of a joint configuration that a previous leader left unfinished.
    unfinished: Option<BTreeSet<ReplicaId>>,
    /// Voters that have been offline long enough to lose their vote.
    lost: BTreeSet<ReplicaId>,
    drained: BTreeSet<ReplicaId>,
    /// The node that an operator has chosen to lead.
    preferred: Option<ReplicaId>,
    /// The round-trip time from this leader to each zone.
    distances: Distances,
}

/// For each offline voter, the monotonic time since which it has not responded to this leader.
#[derive(Debug, Default)]
struct VoterAbsences(BTreeMap<ReplicaId, Duration>);

impl VoterAbsences {
    /// Updates the absences, and returns the voters that have been offline for [`VOTE_MOVES_AFTER`]. A drained voter is
    /// under maintenance, so it is returned only after `DRAIN_LIFE`. Call on each round of the keeper.
    fn update(
        &mut self,
        away: &BTreeSet<ReplicaId>,
        drained: &BTreeSet<ReplicaId>,
        now: Duration,
    ) -> BTreeSet<ReplicaId> {
        self.0.retain(|replica, _| away.contains(replica));
        for replica in away {
            self.0.entry(*replica).or_insert(now);
        }
        let is_lost = |(replica, since): &(&ReplicaId, &Duration)| {
            now.saturating_sub(**since) >= if drained.contains(*replica) { DRAIN_LIFE } else { VOTE_MOVES_AFTER }
        };
        self.0.iter().filter(is_lost).map(|(replica, _)| *replica).collect()
    }
}

/// One step that brings Raft's membership closer to the nodes listed in the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
enum MembershipStep {
    /// Add these replicas as learners.
    Learners(BTreeSet<ReplicaId>),
    /// Make exactly these replicas the voters.
    Voters(BTreeSet<ReplicaId>),
    /// Remove these learners from the membership.
    Forget(BTreeSet<ReplicaId>),
    /// Delete the row of this replaced node: its replacement has caught up, and has taken over its vote, if any.
    Replaced(NodeId),
    /// Transfer leadership first, because this leader is leaving the cluster, or is a node that was being replaced and
    /// has come back online.
    TransferLeadership,
}

impl MembershipStep {
    fn describe(&self, nodes: &[(NodeId, NodeRow)]) -> String {
        let names = |replicas: &BTreeSet<ReplicaId>| {
            let name = |replica: &ReplicaId| nodes.iter().find(|(_, row)| row.replica == *replica);
            let names: Vec<&str> =
                replicas.iter().map(|replica| name(replica).map_or("a removed node", |(_, row)| &row.name)).collect();
            names.join(", ")
        };
        match self {
            Self::Learners(new) => format!("adding {} as learner", names(new)),
            Self::Voters(voters) => format!("setting voters to {}", names(voters)),
            Self::Forget(gone) => format!("removing {}", names(gone)),
            Self::Replaced(node) => {
                let name = nodes.iter().find(|(id, _)| id == node).map_or("a node", |(_, row)| &row.name);
                format!("removing replaced node {name}")
            }
            Self::TransferLeadership => "transferring leadership before this node is removed".to_owned(),
        }
    }
}

/// Picks the next step; `None` if Raft's membership already matches the desired state, or the keeper must wait.
fn next_step(nodes: &[(NodeId, NodeRow)], raft: &RaftMembers) -> Option<MembershipStep> {
    if raft.changes {
        return None;
    }
    if let Some(voters) = &raft.unfinished {
        return Some(MembershipStep::Voters(voters.clone()));
    }

    let wanted: BTreeSet<ReplicaId> = nodes.iter().map(|(_, row)| row.replica).collect();
    let members: BTreeSet<ReplicaId> = raft.voters.union(&raft.learners).copied().collect();
    let new: BTreeSet<ReplicaId> = wanted.difference(&members).copied().collect();
    if !new.is_empty() {
        return Some(MembershipStep::Learners(new));
    }

    let replacement = |id: NodeId| {
        nodes.iter().find(|(_, row)| row.replaces == Some(id.get()) && raft.current.contains(&row.replica))
    };
    if let Some((old, row, (_, new))) = nodes.iter().find_map(|(id, row)| Some((*id, row, replacement(*id)?))) {
        if row.replica == raft.me {
            return Some(MembershipStep::TransferLeadership);
        }
        if !raft.voters.contains(&row.replica) {
            return Some(MembershipStep::Replaced(old));
        }
        let others = raft.voters.iter().copied().filter(|voter| *voter != row.replica);
        return Some(MembershipStep::Voters(others.chain([new.replica]).collect()));
    }

    // Existing voters keep their votes, and learners that have caught up become voters, up to `VOTERS_MAX`.
    let mut voters: BTreeSet<ReplicaId> = raft.voters.intersection(&wanted).copied().collect();
    let is_due = |row: &&NodeRow| raft.current.contains(&row.replica) && row.replaces.is_none();
    let mut due: Vec<&NodeRow> = nodes.iter().map(|(_, row)| row).filter(is_due).collect();
    due.sort_by_key(|row| row.is_leaving);
    for row in &due {
        if voters.len() < VOTERS_MAX {
            voters.insert(row.replica);
        }
    }
    if voters.len() < VOTERS_MAX {
        // Too few nodes are ready to vote. With fewer than three nodes, the leader is the only voter. With three or
        // more, the voters stay unchanged, even if one is a removed node, until three nodes are ready.
        let are_few = nodes.iter().filter(|(_, row)| row.replaces.is_none()).count() < VOTERS_MAX;
        voters = if are_few || raft.voters.len() <= 1 { BTreeSet::from([raft.me]) } else { raft.voters.clone() };
    }

    let spare = due.iter().find(|row| !voters.contains(&row.replica));
    let is_leaving = |replica: ReplicaId| nodes.iter().any(|(_, row)| row.replica == replica && row.is_leaving);
    let may_leave = |voter: &&ReplicaId| {
        **voter != raft.me
            && is_leaving(**voter)
            && spare.is_some_and(|spare| !spare.is_leaving)
            && voters.iter().all(|other| other == *voter || raft.current.contains(other))
    };
    let lost = voters.intersection(&raft.lost).next().or_else(|| voters.iter().find(may_leave)).copied();
    if voters == raft.voters
        && let (Some(spare), Some(lost)) = (spare, lost)
    {
        voters.remove(&lost);
        voters.insert(spare.replica);
    }
    if let Some(voters) = if voters == raft.voters { spread_voters(&due, raft) } else { Some(voters) } {
        return Some(MembershipStep::Voters(voters));
    }

    let gone: BTreeSet<ReplicaId> = raft.learners.difference(&wanted).copied().collect();
    if !gone.is_empty() {
        return Some(MembershipStep::Forget(gone));
    }
    (is_leaving(raft.me) && due.iter().any(|row| !row.is_leaving)).then_some(MembershipStep::TransferLeadership)
}

/// Returns the voters after moving one follower's vote to a spare node, or `None` if no such move spreads the voters
/// better across zones according to `VoterRule`. `due` lists the nodes that have caught up.
fn spread_voters(due: &[&NodeRow], raft: &RaftMembers) -> Option<BTreeSet<ReplicaId>> {
    let fit = || due.iter().copied().filter(|row| !row.is_leaving && !raft.drained.contains(&row.replica));
    let home = &fit().find(|row| row.replica == raft.me)?.zone;
    let rule = VoterRule::new(home, fit().map(|row| (row.zone.as_str(), &raft.distances)));
    let (followers, spares): (Vec<_>, Vec<_>) =
        fit().filter(|row| row.replica != raft.me).partition(|row| raft.voters.contains(&row.replica));
    let [one, other] = followers[..] else { return None };

    let mut swaps = Vec::new();
    for (from, stays) in [(one, other), (other, one)] {
        // The remaining follower may become the next leader, so the swap must not slow down commits under that leader
        // either.
        let is_near = raft.distances.get(&stays.zone).is_some_and(|time| !is_slower(*time, Duration::ZERO));
        let is_dispensable = is_near || from.zone == *home || raft.preferred == Some(raft.me);
        for to in spares.iter().filter(|_| is_dispensable && raft.preferred != Some(from.replica)) {
            let Replacement { rank, slows, .. } = rule.replacement(&[home, &stays.zone], &from.zone, &to.zone);
            // Swap only if it spreads the voters further, so that leader changes cannot cause endless swaps.
            let spreads = rule.replacement(&[home, &stays.zone], &to.zone, &from.zone).crowds;
            swaps.extend((spreads && !slows).then_some((rank, [raft.me, stays.replica, to.replica])));
        }
    }
    swaps.into_iter().min().map(|(_, voters)| voters.into())
}

fn members(
    metrics: &RaftMetrics,
    absences: &mut VoterAbsences,
    drained: &BTreeSet<ReplicaId>,
    now: Duration,
) -> RaftMembers {
    let config = metrics.membership_config.membership();
    let last = metrics.last_log_index.unwrap_or_default();
    let matched = metrics.replication.iter().flatten();
    let current = matched.filter(|(replica, matched)| {
        let is_whole = |matched: &LogId| matched.index.saturating_add(CAUGHT_UP_ENTRIES) >= last;
        matched.as_ref().is_some_and(is_whole) && answers(metrics, **replica)
    });

    let voters: BTreeSet<ReplicaId> = config.voter_ids().collect();
    let away = voters.iter().copied().filter(|voter| *voter != metrics.id && !answers(metrics, *voter)).collect();

    RaftMembers {
        me: metrics.id,
        lost: absences.update(&away, drained, now),
        drained: drained.clone(),
        preferred: None,
        distances: Distances::new(),
        voters,
        learners: config.non_write_voter_ids().collect(),
        current: current.map(|(replica, _)| *replica).chain([metrics.id]).collect(),
        changes: metrics.membership_config != metrics.committed_membership_config,
        unfinished: VoterSets::of(metrics).unfinished().cloned(),
    }
}

impl Membership {
    /// Runs the keeper until the node stops. `is_ready` returns whether this node leads the first cell.
    pub(crate) async fn keep(self: Arc<Self>, raft: Raft, is_ready: impl Fn() -> bool + Send + Sync) {
        let mut checks = tokio::time::interval(KEEPER_INTERVAL);
        let mut absences = VoterAbsences::default();

        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                _ = checks.tick() => {}
                () = self.changed.notified() => {}
            }

            if !is_ready() {
                // Only a leader sees which voters respond, so reset the offline times whenever this node is not the
                // leader.
                absences = VoterAbsences::default();
                continue;
            }

            self.lags.sample(FIRST_CELL, &raft, self.clock.monotonic());
            let nodes = match self.directory.node_table().nodes() {
                Ok(nodes) if !nodes.is_empty() => nodes,
                _ => continue,
            };

            let _changing = self.changing_voters.lock().await;
            let drained = self.own.peers.as_ref().map_or_default(PeerLinks::drained);
            let now = self.clock.monotonic();
            let Ok(cluster) = self.directory.cluster() else { continue };
            let members = RaftMembers {
                preferred: cluster.preferred,
                distances: self.distances(&nodes),
                ..members(&raft.metrics().borrow_watched(), &mut absences, &drained, now)
            };
            let Some(step) = next_step(&nodes, &members) else { continue };

            tracing::info!("changing cluster membership: {}", step.describe(&nodes));
            if let Err(error) = self.take_step(&raft, &nodes, step).await {
                tracing::warn!("failed to change cluster membership; retrying");
                tracing::debug!(%error, "membership change failed");
            }
        }
    }

    async fn take_step(&self, raft: &Raft, nodes: &[(NodeId, NodeRow)], step: MembershipStep) -> Result<(), Refusal> {
        let change = match step {
            MembershipStep::Learners(new) => {
                let peer = |replica: ReplicaId| {
                    let id = nodes.iter().find(|(_, row)| row.replica == replica).map(|(id, _)| *id);
                    Peer { node: id.unwrap_or_default(), address: String::new() }
                };
                let new: BTreeMap<ReplicaId, Peer> = new.into_iter().map(|replica| (replica, peer(replica))).collect();
                ChangeMembers::AddNodes(new)
            }
            MembershipStep::Voters(voters) => {
                // Once the membership change reaches any log, another node may become leader. So reads must start
                // confirming leadership before the change is proposed.
                self.directory.node_table().others_may_lead()?;
                ChangeMembers::ReplaceAllVoters(voters)
            }
            MembershipStep::Forget(gone) => ChangeMembers::RemoveNodes(gone),
            MembershipStep::Replaced(node) => {
                let writing = self.directory.writing().await?;
                return writing.commit(self.directory.node_table().erasure(node)?).await;
            }
            MembershipStep::TransferLeadership => {
                self.route.set_drained(true);
                return Ok(());
            }
        };

        change_members(raft, change).await
    }
}

/// Changes the membership. The outcome also shows in Raft's metrics, which the keeper reads on its next round.
async fn change_members(raft: &Raft, change: ChangeMembers<ReplicaId, Peer>) -> Result<(), Refusal> {
    raft.change_membership(change, true).await.map(drop).map_err(|error| Refusal::Unavailable {
        message: format!("failed to change membership: {error}"),
        retry_after_ms: 1000,
    })
}
