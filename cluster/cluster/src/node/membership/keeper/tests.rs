//! Tests of the keeper's choice of steps.

use openraft::TokioInstant;
use openraft::async_runtime::Instant as _;
use proptest::collection::vec;
use proptest::prelude::*;
use twin_storage::FORMAT_VERSION;

use super::*;

fn node(id: u64, replaces: Option<u64>) -> (NodeId, NodeRow) {
    let row = NodeRow {
        name: format!("n{id}"),
        role: "core".into(),
        replica: id * 10,
        key: [id as u8; 32],
        peer: String::new(),
        http: String::new(),
        quic: String::new(),
        replaces,
        state_format: FORMAT_VERSION,
        zone: String::new(),
        features: Vec::new(),
        is_leaving: false,
    };
    (NodeId::new(id), row)
}

fn raft(voters: &[u64], learners: &[u64], current: &[u64]) -> RaftMembers {
    let set = |ids: &[u64]| ids.iter().map(|id| id * 10).collect();
    let (voters, learners, current) = (set(voters), set(learners), set(current));
    RaftMembers { me: 10, voters, learners, current, ..RaftMembers::default() }
}

fn voters(ids: &[u64]) -> MembershipStep {
    MembershipStep::Voters(ids.iter().map(|id| id * 10).collect())
}

#[test]
fn two_learners_that_have_caught_up_become_voters_in_one_change() {
    let nodes = [node(1, None), node(2, None), node(3, None)];
    assert_eq!(next_step(&nodes, &raft(&[1], &[2], &[1, 2])), Some(MembershipStep::Learners([30].into())));
    assert_eq!(next_step(&nodes, &raft(&[1], &[2, 3], &[1, 2])), None, "the third has not caught up");
    assert_eq!(next_step(&nodes, &raft(&[1], &[2, 3], &[1, 2, 3])), Some(voters(&[1, 2, 3])));
    assert_eq!(next_step(&nodes, &raft(&[1, 2, 3], &[], &[1])), None, "a voter that is away keeps its vote");
}

#[test]
fn offline_replica_does_not_count_as_caught_up_even_with_a_complete_log() {
    let has = |index| Some(LogId::new_term_index(1, index));
    let mut metrics = RaftMetrics::new_initial(10);
    metrics.last_log_index = Some(7);
    metrics.replication = Some([(20, has(7)), (30, has(7))].into());
    metrics.heartbeat = Some([(20, None), (30, Some(TokioInstant::now().into()))].into());
    assert_eq!(
        members(&metrics, &mut VoterAbsences::default(), &BTreeSet::new(), Duration::ZERO).current,
        [10, 30].into()
    );
}

#[test]
fn spare_in_another_zone_takes_the_vote_of_a_follower_that_shares_a_zone() {
    let mut nodes = [1, 2, 3, 4].map(|id| node(id, None));
    for ((_, row), zone) in nodes.iter_mut().zip(["a", "a", "b", "c"]) {
        row.zone = zone.to_owned();
    }
    let at = |ms| RaftMembers {
        distances: ["b", "c"].map(|zone| (zone.to_owned(), Duration::from_millis(ms))).into(),
        ..raft(&[1, 2, 3], &[4], &[1, 2, 3, 4])
    };

    assert_eq!(next_step(&nodes, &at(1)), Some(voters(&[1, 3, 4])));
    assert_eq!(next_step(&nodes, &at(20)), None, "commits would be slower");
    assert_eq!(next_step(&nodes, &RaftMembers { preferred: Some(20), ..at(1) }), None);
    assert_eq!(next_step(&nodes, &RaftMembers { drained: [40].into(), ..at(1) }), None);
    assert_eq!(next_step(&nodes, &RaftMembers { current: [10, 20, 40].into(), ..at(1) }), None);
}

#[test]
fn passing_leader_in_a_far_zone_keeps_two_near_voters_together() {
    let mut nodes = [1, 2, 3, 4].map(|id| node(id, None));
    for ((_, row), zone) in nodes.iter_mut().zip(["us", "eu", "eu", "asia"]) {
        row.zone = zone.to_owned();
    }
    let far = RaftMembers {
        distances: ["eu", "asia"].map(|zone| (zone.to_owned(), Duration::from_millis(100))).into(),
        ..raft(&[1, 2, 3], &[4], &[1, 2, 3, 4])
    };

    assert_eq!(next_step(&nodes, &far), None);
    assert_eq!(next_step(&nodes, &RaftMembers { preferred: Some(10), ..far }), Some(voters(&[1, 2, 4])));
}

#[test]
fn two_node_cluster_has_one_voter() {
    let nodes = [node(1, None), node(2, None)];
    assert_eq!(next_step(&nodes, &raft(&[1], &[2], &[1, 2])), None);
    assert_eq!(next_step(&nodes, &raft(&[1, 2, 3], &[], &[1, 2])), Some(voters(&[1])), "the third was removed");
    assert_eq!(next_step(&nodes, &raft(&[1], &[2, 3], &[1, 2])), Some(MembershipStep::Forget([30].into())));
}

#[test]
fn replaced_node_loses_its_vote_in_one_change_and_is_then_removed() {
    let nodes = [node(1, None), node(2, None), node(3, None), node(4, Some(3))];
    assert_eq!(next_step(&nodes, &raft(&[1, 2, 3], &[4], &[1, 2])), None);
    assert_eq!(next_step(&nodes, &raft(&[1, 2, 3], &[4], &[1, 2, 4])), Some(voters(&[1, 2, 4])));
    let swapped = [&[1, 2, 4][..], &[3]];
    let gone = Some(MembershipStep::Replaced(NodeId::new(3)));
    assert_eq!(next_step(&nodes, &raft(swapped[0], swapped[1], &[1, 2, 4])), gone);
    let nodes = [node(1, None), node(2, None), node(4, None)];
    // The replaced node is removed even if its replacement is lagging by now.
    assert_eq!(next_step(&nodes, &raft(swapped[0], swapped[1], &[1, 2])), Some(MembershipStep::Forget([30].into())));
    assert_eq!(next_step(&nodes, &raft(swapped[0], &[], &[1])), None);
}

#[test]
fn leader_that_is_being_replaced_transfers_leadership_first() {
    let nodes = [node(1, None), node(2, None), node(3, None), node(4, Some(1))];
    assert_eq!(next_step(&nodes, &raft(&[1, 2, 3], &[4], &[1, 2, 3, 4])), Some(MembershipStep::TransferLeadership));
}

#[test]
fn leaving_voters_hand_over_their_votes_while_the_others_are_current_and_the_leader_goes_last() {
    let mut nodes: Vec<_> = (1..=5).map(|id| node(id, None)).collect();
    (nodes[0].1.is_leaving, nodes[1].1.is_leaving) = (true, true);
    assert_eq!(next_step(&nodes, &raft(&[1, 2, 3], &[4, 5], &[1, 2, 3, 5])), Some(voters(&[1, 3, 5])));
    assert_eq!(next_step(&nodes, &raft(&[1, 2, 3], &[4, 5], &[1, 2])), None);

    let last = raft(&[1, 3, 5], &[2, 4], &[1, 2, 3, 4, 5]);
    assert_eq!(next_step(&nodes, &last), Some(MembershipStep::TransferLeadership));
    assert_eq!(next_step(&nodes, &RaftMembers { me: 30, ..last.clone() }), Some(voters(&[3, 4, 5])));
    assert_eq!(next_step(&nodes, &RaftMembers { me: 30, current: [10, 30, 40].into(), ..last }), None);
}

#[test]
fn voter_count_falls_only_if_fewer_than_three_nodes_remain() {
    // Node 3 was removed, and node 4 has not caught up.
    let nodes = [node(1, None), node(2, None), node(4, None)];
    assert_eq!(next_step(&nodes, &raft(&[1, 2, 3], &[4], &[1, 2])), None);
    assert_eq!(next_step(&nodes, &raft(&[1, 2, 3], &[4], &[1, 2, 4])), Some(voters(&[1, 2, 4])));
    // A replacement does not count as a third node until it has taken over.
    let nodes = [node(1, None), node(2, None), node(4, Some(2))];
    assert_eq!(next_step(&nodes, &raft(&[1, 2, 3], &[4], &[1])), Some(voters(&[1])));
}

#[test]
fn spare_node_replaces_a_lost_voter_but_not_a_briefly_offline_one() {
    let nodes = [node(1, None), node(2, None), node(3, None), node(4, None)];
    let away = raft(&[1, 2, 3], &[4], &[1, 2, 4]);
    assert_eq!(next_step(&nodes, &away), None);
    let lost = RaftMembers { lost: [30].into(), ..away };
    assert_eq!(next_step(&nodes, &lost), Some(voters(&[1, 2, 4])));
    // No change if the fourth node has not caught up, or does not exist.
    assert_eq!(next_step(&nodes, &RaftMembers { current: [10, 20].into(), ..lost.clone() }), None);
    assert_eq!(next_step(&nodes[..3], &RaftMembers { learners: BTreeSet::new(), ..lost }), None);
}

proptest! {
    /// Nodes go offline and return at any time. The keeper runs only while a majority of voters is online.
    #[test]
    fn votes_move_one_at_a_time_from_lost_nodes_to_online_nodes(
        count in 3_u64..7,
        events in vec((2_u64..7, 0_u64..400), 1..60),
    ) {
        let nodes: Vec<_> = (1..=count).map(|id| node(id, None)).collect();
        let (mut absences, mut now) = (VoterAbsences::default(), Duration::ZERO);
        let all: BTreeSet<ReplicaId> = (1..=count).map(|id| id * 10).collect();
        let (mut votes, mut present): (BTreeSet<ReplicaId>, _) = ([10, 20, 30].into(), all.clone());
        // At the end, all nodes return and stay online for a long time.
        let settles = (2..=count).map(|id| (id, 1)).chain([(7, 1000), (7, 1000), (7, 1000)]);
        let events = events.into_iter().chain(settles.map(|(id, seconds)| (id + 10, seconds)));
        for (id, seconds) in events {
            if id > 10 {
                present.extend(all.get(&((id - 10) * 10)));
            } else if all.contains(&(id * 10)) && !present.remove(&(id * 10)) {
                present.insert(id * 10);
            }
            if votes.intersection(&present).count() < 2 {
                // There is no leader. The next leader will restart the voters' offline timers from zero.
                absences = VoterAbsences::default();
                continue;
            }
            // Run the keeper at the time of the event, and again after a delay.
            for passed in [0, seconds] {
                now += Duration::from_secs(passed);
                let raft = RaftMembers {
                    me: 10,
                    lost: absences.update(&votes.difference(&present).copied().collect(), &BTreeSet::new(), now),
                    voters: votes.clone(),
                    learners: all.difference(&votes).copied().collect(),
                    current: present.clone(),
                    ..RaftMembers::default()
                };
                match next_step(&nodes, &raft) {
                    None => {}
                    Some(MembershipStep::Voters(next)) => {
                        let (gone, new): (Vec<_>, Vec<_>) =
                            (votes.difference(&next).copied().collect(), next.difference(&votes).copied().collect());
                        prop_assert_eq!((gone.len(), new.len(), next.len()), (1, 1, 3));
                        prop_assert!(raft.lost.contains(&gone[0]) && present.contains(&new[0]));
                        votes = next;
                    }
                    other => prop_assert!(false, "{:?}", other),
                }
            }
        }
        prop_assert!(votes.is_subset(&present), "{:?} vote, {:?} are there", votes, present);
    }
}

#[test]
fn drained_offline_voter_keeps_its_vote_until_the_drain_expires() {
    let (mut absences, away, drained) = (VoterAbsences::default(), [20, 30].into(), [30].into());
    assert!(absences.update(&away, &drained, Duration::ZERO).is_empty());
    assert_eq!(absences.update(&away, &drained, VOTE_MOVES_AFTER), [20].into());
    assert_eq!(absences.update(&away, &drained, DRAIN_LIFE), away);
}

#[test]
fn no_step_is_taken_during_a_membership_change() {
    let nodes = [node(1, None), node(2, None)];
    assert_eq!(next_step(&nodes, &RaftMembers { changes: true, ..raft(&[1], &[], &[1]) }), None);
}

#[test]
fn new_leader_finishes_an_interrupted_membership_change() {
    let nodes = [node(1, None), node(2, None), node(3, None)];
    let change = RaftMembers { unfinished: Some([10, 20, 30].into()), ..raft(&[1, 2, 3], &[], &[1, 2]) };
    assert_eq!(next_step(&nodes, &change), Some(voters(&[1, 2, 3])));
}
