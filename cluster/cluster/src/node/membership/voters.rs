//! The voters in Raft's membership.
//!
//! During a membership change (joint consensus) there are two sets of voters, and each needs its own majority: a voter
//! of one set cannot stand in for a voter of the other. The change lasts until a membership with only the new set is
//! committed. A leader that fails before then leaves the change unfinished.

use std::collections::BTreeSet;

use openraft::async_runtime::watch::WatchReceiver as _;
use twin_storage::consensus::{Raft, RaftMetrics, ReplicaId};

type ReplicaIdSet = BTreeSet<ReplicaId>;

/// The sets of voters that must each have a majority.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct VoterSets {
    /// The voter sets of the newest membership in the log. During a membership change, the last set is the target.
    newest: Vec<ReplicaIdSet>,
    /// The voter sets of the newest committed membership, which may take effect again if the leader fails.
    committed: Vec<ReplicaIdSet>,
}

impl VoterSets {
    pub(super) fn of(metrics: &RaftMetrics) -> Self {
        let newest = metrics.membership_config.membership().get_joint_config().clone();
        let committed = metrics.committed_membership_config.membership().get_joint_config().clone();
        Self { newest, committed }
    }

    /// Whether the log contains an uncommitted membership change.
    pub(super) fn are_changing(&self) -> bool {
        self.newest != self.committed
    }

    /// The target voters of a joint configuration that a previous leader left unfinished. The leader calls this only
    /// when it has no change in progress itself.
    pub(super) fn unfinished(&self) -> Option<&ReplicaIdSet> {
        self.newest.last().filter(|_| self.newest.len() > 1 && !self.are_changing())
    }

    /// Whether there is a single, committed set of voters.
    pub(super) fn are_settled(&self) -> bool {
        self.newest.len() == 1 && !self.are_changing()
    }

    /// Whether the voters that are present form a majority of every set, so that writes can commit.
    pub(super) fn have_majority(&self, is_present: impl Fn(&ReplicaId) -> bool) -> bool {
        let majority = |set: &ReplicaIdSet| set.iter().filter(|voter| is_present(voter)).count() > set.len() / 2;
        self.newest.iter().chain(&self.committed).all(majority)
    }

    /// The number of present voters that can fail, in the worst case, without stopping writes.
    pub(super) fn losses_survived(&self, is_present: impl Fn(&ReplicaId) -> bool) -> usize {
        let spare =
            |set: &ReplicaIdSet| set.iter().filter(|voter| is_present(voter)).count().saturating_sub(set.len() / 2 + 1);
        self.newest.iter().chain(&self.committed).map(spare).min().unwrap_or_default()
    }
}

/// Whether `replicas` includes a majority of each of the group's voter sets.
pub(crate) fn is_majority(raft: &Raft, replicas: &BTreeSet<ReplicaId>) -> bool {
    let metrics = raft.metrics();
    let voters = VoterSets::of(&metrics.borrow_watched());
    !voters.newest.is_empty() && voters.have_majority(|voter| replicas.contains(voter))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(committed: &[&[ReplicaId]], newest: &[&[ReplicaId]]) -> VoterSets {
        let sets = |sets: &[&[ReplicaId]]| sets.iter().map(|set| set.iter().copied().collect()).collect();
        VoterSets { newest: sets(newest), committed: sets(committed) }
    }

    #[test]
    fn joint_consensus_needs_a_majority_in_each_voter_set() {
        let survived = |voters: &VoterSets, away: ReplicaId| voters.losses_survived(|voter| *voter != away);
        let both: &[&[u64]] = &[&[1], &[1, 2, 3]];
        let (old, new) = both.split_at(1);
        let settled = voters(new, new);
        assert_eq!((survived(&settled, 0), survived(&settled, 2)), (1, 0));
        assert!(settled.are_settled() && settled.unfinished().is_none());
        assert!(settled.have_majority(|voter| *voter != 1) && !settled.have_majority(|voter| *voter == 1));
        let between = voters(both, both);
        assert!(between.have_majority(|voter| *voter != 2) && !between.have_majority(|voter| *voter != 1));
        assert_eq!(survived(&between, 0), 0, "the first one is needed");
        assert!(!between.are_settled() && between.unfinished() == Some(&[1, 2, 3].into()));
        for under_way in [voters(old, both), voters(both, new)] {
            assert_eq!(
                survived(&under_way, 0),
                0,
                "the others may not have heard that the first one is no longer needed"
            );
            assert!(!under_way.are_settled() && under_way.unfinished().is_none());
        }
    }
}
