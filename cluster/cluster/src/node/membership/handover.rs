//! Leadership transfer.
//!
//! A sole voter has no other voter to hand over to. If a transfer is requested anyway, its vote first moves to another
//! node in one membership change, and then leadership follows. If the transfer fails, the keeper (the leader's
//! membership reconciler) moves the vote back. Likewise, a learner that an operator chooses as leader takes over
//! another node's vote, so the number of voters stays the same.
//!
//! **Invariant:** leadership is transferred only while no other change of the voters is in progress. During such a
//! change, the other voters may not form a majority without this node, which may be about to stop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::MutexGuard;
use tokio::time::timeout;
use twin_consensus::boxed_future;
use twin_consensus::peers::PeerLinks;
use twin_consensus::peers::wire::DiskCondition;
use twin_core::refusal::Refusal;
use twin_storage::consensus::{Raft, RaftMetrics, ReplicaId};

use super::overview::answers;
use super::participant::Membership;
use super::slow_disk::is_slow_compared_to;
use super::voters::VoterSets;
use crate::limits::{CAUGHT_UP_ENTRIES, HANDOVER_STEP_TIMEOUT};

/// The requirement for the node that takes over leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SuccessorRequirement {
    /// Any voter, preferably one that is not drained. Used by a stopping node, which must not promote a learner: if the
    /// whole cluster is stopping, the learner's temporary promotion to voter would not be undone.
    Voter,
    /// Any node that is not drained.
    NotDrained,
    /// Any node that is not drained, and has reported that its disk accepts writes.
    TakesWrites,
    /// Like `TakesWrites`, but the node's disk must not have been full recently, and its log write latency must be much
    /// lower than the given duration.
    IsFaster(Duration),
    /// This replica and no other.
    Is(ReplicaId),
    /// This replica, provided that it is already a voter.
    IsVoter(ReplicaId),
}

fn unavailable(message: String) -> Refusal {
    Refusal::Unavailable { message, retry_after_ms: 1000 }
}

fn voters_are_changing() -> Refusal {
    unavailable("cannot transfer leadership while the set of voters is changing".into())
}

/// Refuses while a change of the group's voters is under way.
pub(super) fn check_voters_settled(raft: &Raft) -> Result<(), Refusal> {
    let are_settled = VoterSets::of(&raft.metrics().borrow_watched()).are_settled();
    if are_settled { Ok(()) } else { Err(voters_are_changing()) }
}

impl Membership {
    /// Transfers leadership, and resolves when another node leads. Fails if no eligible node has caught up.
    #[boxed_future]
    pub(crate) async fn hand_over_to(&self, raft: &Raft, wanted: SuccessorRequirement) -> Result<(), Refusal> {
        let settled = timeout(HANDOVER_STEP_TIMEOUT, self.settled_voters(raft)).await;
        let _settled = settled.unwrap_or_else(|_| Err(voters_are_changing()))?;
        self.transfer_lead(raft, wanted).await
    }

    /// Transfers leadership of several cells concurrently, each as [`Self::hand_over_to`] does. Sequential transfers
    /// would be slow: a node whose disk hangs never learns that a transfer succeeded, so each transfer would wait for
    /// the previous one to time out.
    pub(super) async fn hand_over_all(&self, leads: &[(&Raft, SuccessorRequirement)]) -> Vec<Result<(), Refusal>> {
        let Ok(_guard) = timeout(HANDOVER_STEP_TIMEOUT, self.changing_voters.lock()).await else {
            return vec![Err(voters_are_changing()); leads.len()];
        };
        let hand_over = async |(raft, wanted): &(&Raft, SuccessorRequirement)| {
            check_voters_settled(raft)?;
            self.transfer_lead(raft, *wanted).await
        };
        join_all(leads.iter().map(hand_over)).await
    }

    /// Records a replica of the first cell as that cell's preferred leader, and waits until the replica has flushed the
    /// log entry.
    ///
    /// The wait proves that the replica can accept a leadership transfer. Recent heartbeats do not prove this, since
    /// they may be from before a restart, and in openraft the target accepts a transfer only if its flushed log matches
    /// the leader's. A transfer cannot be cancelled: if the target does not accept it, any node may win the election.
    pub(super) async fn record_preferred(&self, raft: &Raft, replica: ReplicaId) -> Result<(), Refusal> {
        self.successor(raft, SuccessorRequirement::Is(replica))?;
        let before = raft.metrics().borrow_watched().last_log_index;
        self.directory.edit_cluster(|cluster| cluster.preferred = Some(replica)).await?;
        let has_flushed = |metrics: &RaftMetrics| {
            let matched = metrics.replication.as_ref().and_then(|matched| matched.get(&replica).copied()).flatten();
            matched.map(|log_id| log_id.index) > before
        };
        let wait = raft.wait(Some(HANDOVER_STEP_TIMEOUT));
        wait.metrics(has_flushed, "the successor has flushed a new entry").await.map(drop).map_err(|_| {
            unavailable("cannot transfer leadership: the target node is not responding, or is still starting".into())
        })
    }

    /// Transfers leadership. The caller holds the `changing_voters` lock.
    #[boxed_future]
    async fn transfer_lead(&self, raft: &Raft, wanted: SuccessorRequirement) -> Result<(), Refusal> {
        let next = self.successor(raft, wanted)?;
        if !next.votes {
            self.give_vote_to(raft, next.replica).await?;
        }
        raft.trigger().transfer_leader(next.replica).await.map_err(|fatal| unavailable(fatal.to_string()))?;
        let wait = raft.wait(Some(HANDOVER_STEP_TIMEOUT));
        let led = wait
            .metrics(|metrics| metrics.current_leader.is_some_and(|leader| leader != metrics.id), "another node leads");
        let led = led.await.map_err(|error| {
            tracing::debug!(%error, "leadership transfer did not complete");
            unavailable("timed out waiting for the target node to confirm that it is the leader".into())
        })?;
        // A target that has just started or is stalled does not take over, and any other node may then win the
        // election.
        match (wanted, led.current_leader) {
            (SuccessorRequirement::Is(wanted) | SuccessorRequirement::IsVoter(wanted), Some(leader))
                if leader != wanted =>
            {
                let name = self.by_replica(leader).map_or_else(|| "another node".to_owned(), |member| member.name);
                Err(unavailable(format!("{name} became the leader because the target node was not ready: try again")))
            }
            _ => Ok(()),
        }
    }

    /// Whether the node's disk is so much slower than another node's that the node would give up the leadership again
    /// if it were made leader.
    pub(crate) fn has_slow_disk(&self, replica: ReplicaId) -> bool {
        let mut conditions = self.own.peers.as_ref().map_or_default(PeerLinks::conditions);
        conditions.insert(self.own.replica, self.condition.get());
        is_slow(&conditions, replica)
    }

    /// Chooses the node that would take over leadership.
    pub(super) fn successor(&self, raft: &Raft, wanted: SuccessorRequirement) -> Result<SuccessorCandidate, Refusal> {
        let drained = self.own.peers.as_ref().map_or_default(PeerLinks::drained);
        let conditions = self.own.peers.as_ref().map_or_default(PeerLinks::conditions);
        let next = successor(&raft.metrics().borrow_watched(), wanted, &drained, &conditions);

        next.ok_or_else(|| {
            unavailable(match wanted {
                SuccessorRequirement::NotDrained if !drained.is_empty() => {
                    "cannot transfer leadership: every other eligible node is lagging or being drained (`twinctl node \
                     resume NAME` ends a drain)"
                        .into()
                }
                SuccessorRequirement::Voter | SuccessorRequirement::NotDrained => {
                    "cannot transfer leadership: no other eligible node has caught up".into()
                }
                SuccessorRequirement::TakesWrites => {
                    "no other node can take over: all are lagging, drained or unable to write to disk".into()
                }
                SuccessorRequirement::IsFaster(_) => {
                    "no other node can take over: all are lagging, drained or not much faster at writing to disk".into()
                }
                SuccessorRequirement::Is(replica) if !answers(&raft.metrics().borrow_watched(), replica) => {
                    "cannot transfer leadership: the target node is not responding".into()
                }
                SuccessorRequirement::Is(_) | SuccessorRequirement::IsVoter(_) => {
                    "cannot transfer leadership: the target node has not caught up".into()
                }
            })
        })
    }

    /// Moves one node's vote to `replica`, in one membership change. If this node is the sole voter, it gives up its
    /// own vote, but remains the leader.
    async fn give_vote_to(&self, raft: &Raft, replica: ReplicaId) -> Result<(), Refusal> {
        // Once the membership change reaches any log, another node may become leader. So reads must start confirming
        // leadership before the change is proposed.
        self.directory.node_table().others_may_lead()?;
        let voters = ChangeMembers::ReplaceAllVoters(voters_with(&raft.metrics().borrow_watched(), replica));
        match timeout(HANDOVER_STEP_TIMEOUT, raft.change_membership(voters, true)).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) => tracing::debug!(%error, "failed to change the set of voting nodes"),
            Err(_) => {}
        }
        Err(unavailable("timed out promoting the target node to voter".into()))
    }

    /// Waits until no change of the voters is in progress. No change begins while the returned guard is held.
    async fn settled_voters(&self, raft: &Raft) -> Result<MutexGuard<'_, ()>, Refusal> {
        loop {
            let wait = raft.wait(Some(HANDOVER_STEP_TIMEOUT));
            let settled =
                wait.metrics(|metrics| VoterSets::of(metrics).are_settled(), "the set of voters is stable").await;
            settled.map_err(|_| voters_are_changing())?;
            let guard = self.changing_voters.lock().await;
            if VoterSets::of(&raft.metrics().borrow_watched()).are_settled() {
                return Ok(guard);
            }
        }
    }
}

/// Returns the voters after `replica` has replaced one of them. The replaced voter is an offline voter if there is one,
/// and otherwise the voter that lags most. This node is replaced only if it is the sole voter.
fn voters_with(metrics: &RaftMetrics, replica: ReplicaId) -> BTreeSet<ReplicaId> {
    let mut voters: BTreeSet<ReplicaId> = metrics.membership_config.voter_ids().collect();
    let matched = |voter: ReplicaId| {
        let log_id = metrics.replication.as_ref()?.get(&voter).copied().flatten();
        log_id.map(|log_id| log_id.index)
    };
    let worth = |voter: &ReplicaId| (*voter == metrics.id, answers(metrics, *voter), matched(*voter));
    if let Some(loses) = voters.iter().copied().min_by_key(worth) {
        voters.remove(&loses);
    }
    voters.insert(replica);
    voters
}

fn is_slow(conditions: &BTreeMap<ReplicaId, DiskCondition>, replica: ReplicaId) -> bool {
    let own = conditions.get(&replica).and_then(DiskCondition::log_round);
    let quickest = conditions.values().filter_map(DiskCondition::log_round).min();
    own.zip(quickest).is_some_and(|(own, quickest)| is_slow_compared_to(own, quickest))
}

/// A node that can take over leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SuccessorCandidate {
    replica: ReplicaId,
    /// Whether the node is a voter. A learner must be promoted first.
    votes: bool,
}

/// Chooses a successor among the nodes that respond, have caught up and meet `wanted`.
///
/// The preferences, in order of priority: the node is not drained; its disk accepts writes; its disk was not full
/// recently; its disk is not slow; it has the longest log. A learner is eligible only if `wanted` is `Is`, or if this
/// node is the sole voter and `wanted` is not `Voter`.
fn successor(
    metrics: &RaftMetrics,
    wanted: SuccessorRequirement,
    drained: &BTreeSet<ReplicaId>,
    conditions: &BTreeMap<ReplicaId, DiskCondition>,
) -> Option<SuccessorCandidate> {
    let has_room = |replica: &ReplicaId| conditions.get(replica).map(|condition| condition.has_room);
    let takes_writes = |replica: &ReplicaId| conditions.get(replica).map(DiskCondition::takes_writes);
    let log_round = |replica: &ReplicaId| conditions.get(replica).and_then(DiskCondition::log_round);

    let voters: BTreeSet<ReplicaId> = metrics.membership_config.voter_ids().collect();
    let votes_alone = voters.len() == 1 && voters.contains(&metrics.id) && wanted != SuccessorRequirement::Voter;
    let gets_vote = votes_alone || matches!(wanted, SuccessorRequirement::Is(_));
    let may = |replica: &ReplicaId| {
        *replica != metrics.id
            && (gets_vote || voters.contains(replica))
            && answers(metrics, *replica)
            && match wanted {
                SuccessorRequirement::Voter => true,
                SuccessorRequirement::NotDrained => !drained.contains(replica),
                SuccessorRequirement::TakesWrites => !drained.contains(replica) && takes_writes(replica) == Some(true),
                SuccessorRequirement::IsFaster(than) => {
                    !drained.contains(replica)
                        && has_room(replica) == Some(true)
                        && takes_writes(replica) == Some(true)
                        && log_round(replica).is_some_and(|its| is_slow_compared_to(than, its))
                }
                SuccessorRequirement::Is(wanted) | SuccessorRequirement::IsVoter(wanted) => wanted == *replica,
            }
    };

    let last = metrics.last_log_index?;
    let matched = metrics.replication.iter().flatten().filter(|(replica, _)| may(replica));
    let matched = matched.filter_map(|(replica, matched)| Some((*replica, matched.as_ref()?.index)));
    let current = matched.filter(|(_, matched)| last.saturating_sub(*matched) <= CAUGHT_UP_ENTRIES);
    let (replica, _) = current.max_by_key(|(replica, matched)| {
        // A node that has not reported its disk's condition counts as healthy.
        let is_well =
            (takes_writes(replica) != Some(false), has_room(replica) != Some(false), !is_slow(conditions, *replica));
        (!drained.contains(replica), is_well, *matched)
    })?;

    Some(SuccessorCandidate { replica, votes: voters.contains(&replica) })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::TokioInstant;
    use openraft::async_runtime::Instant as _;
    use twin_storage::consensus::{LogId, StoredMembership};

    use super::*;

    /// Builds the Raft metrics of leader 10 in a group with `voters` and the learner 40. The replica `away` does not
    /// respond.
    fn metrics(voters: &[ReplicaId], away: ReplicaId) -> RaftMetrics {
        let mut metrics = RaftMetrics::new_initial(10);
        let voters: BTreeSet<ReplicaId> = voters.iter().copied().collect();
        let members = twin_storage::consensus::Membership::new_with_defaults(vec![voters], [40]);
        metrics.membership_config = Arc::new(StoredMembership::new(None, members));
        let has = |index| Some(LogId::new_term_index(1, index));
        metrics.replication = Some([(20, has(7)), (30, has(5)), (40, has(7))].into());
        metrics.last_log_index = Some(7);
        let heard = |replica: ReplicaId| (replica, (replica != away).then(|| TokioInstant::now().into()));
        metrics.heartbeat = Some([heard(20), heard(30), heard(40)].into());
        metrics
    }

    #[test]
    fn learner_takes_the_vote_of_an_offline_voter_or_else_of_the_most_lagging() {
        assert_eq!(voters_with(&metrics(&[10, 20, 30], 20), 40), [10, 30, 40].into());
        assert_eq!(voters_with(&metrics(&[10, 20, 30], 0), 40), [10, 20, 40].into());
        assert_eq!(voters_with(&metrics(&[10], 0), 40), [40].into());
    }

    #[test]
    fn successor_must_take_writes_and_a_recently_full_disk_ranks_last() {
        let well = DiskCondition { has_room: true, log_round_us: None, has_room_now: Some(true), hangs: false };
        let was_full = DiskCondition { has_room: false, ..well };
        let full = DiskCondition { has_room_now: Some(false), ..was_full };
        let hangs = DiskCondition { hangs: true, ..well };
        let next = |second, third| {
            let conditions = [(20, second), (30, third)].into();
            let next =
                successor(&metrics(&[10, 20, 30], 0), SuccessorRequirement::TakesWrites, &BTreeSet::new(), &conditions);
            next.map(|next| next.replica)
        };
        assert_eq!(next(was_full, well), Some(30));
        assert_eq!(next(was_full, full), Some(20), "it has room now");
        assert_eq!(next(hangs, was_full), Some(30));
        assert_eq!(next(full, hangs), None);
    }
}
