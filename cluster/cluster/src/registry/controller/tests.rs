//! Tests of the controller's rules, on a model in which every step takes effect immediately.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::subsequence;
use twin_core::numbers::CellId;

use super::model::{Action, CellLoad, CellModel, CellReport, ClusterModel, Fitness, MovableSite, NodeModel};
use super::plan::next_step;
use super::presence::Presence;
use crate::node::profiles::{MQTT_ABILITY, NodeProfile};
use crate::registry::directory::CellRow;

/// Builds a model with one node per entry of `zones`, numbered from 1. Each of `cells` is led by its first voter, and
/// node 1 leads the first cell.
fn cluster(zones: &[&str], cells: &[[u64; 3]]) -> ClusterModel {
    let node = |(zone, replica): (&&str, u64)| NodeModel {
        replica,
        name: format!("n{replica}"),
        zone: (*zone).to_owned(),
        fitness: Fitness::Ready,
        settling: None,
        profile: NodeProfile::default(),
    };
    let mut cluster = ClusterModel { nodes: zones.iter().zip(1..).map(node).collect(), ..ClusterModel::default() };
    for (voters, id) in [[1, 2, 3]].iter().chain(cells).zip(1..) {
        let zone = if id == 1 { "" } else { cluster.zone(voters[0]) }.to_owned();
        let row = CellRow {
            cell: CellId::new(id),
            name: format!("c{id}"),
            voters: voters.to_vec(),
            zone,
            ..CellRow::first(1)
        };
        let report = CellReport {
            leader: voters[0],
            voters: (*voters).into(),
            wanted: (*voters).into(),
            current: (1..=16).collect(),
            load: Some(CellLoad::default()),
        };
        cluster.cells.push(CellModel {
            row,
            report: Some(report),
            is_settled: true,
            is_overdue: false,
            is_abandoned: false,
            failed_target: None,
            mqtt_sites: None,
        });
    }
    cluster
}

fn report(cluster: &mut ClusterModel, cell: u32) -> &mut CellReport {
    cluster.cells[cell as usize - 1].report.as_mut().unwrap()
}

fn load(cluster: &mut ClusterModel, cell: u32) -> &mut CellLoad {
    report(cluster, cell).load.as_mut().unwrap()
}

/// Applies steps until none is left. Returns the number of steps, or the reason to wait.
fn settle(cluster: &mut ClusterModel) -> Result<usize, String> {
    for steps in 0..500 {
        let Some(step) = next_step(cluster)? else { return Ok(steps) };
        match step.action {
            Action::MoveLeader { cell, to } => report(cluster, cell.get()).leader = to,
            Action::SetVoters { seen, voters, leaving } => {
                let row = CellRow { voters, leaving, ..seen };
                let id = row.cell.get();
                let report = report(cluster, id);
                report.voters = row.wanted_voters();
                report.wanted = row.wanted_voters();
                assert_eq!(report.voters.len(), 3);
                report.leader = *report.voters.get(&report.leader).or(report.voters.first()).unwrap();
                cluster.cells[id as usize - 1].row = row;
            }
            Action::MoveSite { site, from, to } => {
                cluster.is_levelling = true;
                let from = load(cluster, from.get());
                let site = from.movable.extract_if(.., |other| other.id == site).next().unwrap();
                from.twins -= site.twins;
                load(cluster, to.get()).twins += site.twins;
                load(cluster, to.get()).movable.push(site);
            }
            Action::AddCell { .. } | Action::RemoveCell { .. } => return Err(step.text),
        }
    }
    panic!("the steps do not end: {cluster:#?}");
}

fn leaders(cluster: &ClusterModel) -> Vec<u64> {
    cluster.cells.iter().filter_map(CellModel::leader).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(twin_testkit::test_size(64, 256)))]

    #[test]
    fn random_placements_converge_to_even_replica_and_leader_counts(nodes in 5_usize..10, cells in vec(subsequence(vec![1_u64, 2, 3, 4, 5], 3), 1..16)) {
        let cells: Vec<[u64; 3]> = cells.into_iter().map(|voters| voters.try_into().unwrap()).collect();
        let mut cluster = cluster(&vec![""; nodes], &cells);
        settle(&mut cluster).unwrap();
        for (one, other) in (1..=nodes as u64).flat_map(|one| (1..one).map(move |other| (one, other))) {
            prop_assert!(cluster.replica_count(one).abs_diff(cluster.replica_count(other)) <= 1);
            prop_assert!(cluster.led_by(one).count().abs_diff(cluster.led_by(other).count()) <= 1);
        }
    }
}

#[test]
fn balancing_moves_the_first_cells_leader_unless_it_is_on_the_preferred_node() {
    for (preferred, expected) in [(None, [3, 1, 2]), (Some(1), [1, 3, 2])] {
        let mut cluster = ClusterModel { preferred, ..cluster(&[""; 3], &[[1, 2, 3], [2, 1, 3]]) };
        cluster.nodes[2].fitness = Fitness::Settling;
        assert!(next_step(&cluster).unwrap_err().starts_with("waiting for n3"));
        cluster.nodes[2].fitness = Fitness::Ready;
        assert_eq!(settle(&mut cluster), Ok(1));
        assert_eq!(leaders(&cluster), expected);
    }
}

#[test]
fn leaders_return_to_their_zone_even_if_that_is_uneven() {
    let mut cluster = cluster(&["a", "b", "c"], &[[2, 1, 3], [2, 1, 3]]);
    report(&mut cluster, 2).leader = 3;
    assert_eq!(settle(&mut cluster), Ok(1));
    assert_eq!(leaders(&cluster), [1, 2, 2]);
}

#[test]
fn lost_node_is_replaced_only_if_safe() {
    let repaired = |edit: fn(&mut ClusterModel)| {
        let mut cluster = cluster(&["eu/a", "eu/b", "eu/c", "eu/a", "us"], &[[2, 1, 3]]);
        cluster.nodes[2].fitness = Fitness::Lost;
        edit(&mut cluster);
        drop(settle(&mut cluster));
        cluster.cells[1].row.voters.clone()
    };
    assert_eq!(repaired(|_| {}), [2, 1, 5], "node 4 shares node 1's zone");
    assert_eq!(repaired(|cluster| cluster.pause = Some("backup".to_owned())), [2, 1, 5]);
    assert_eq!(repaired(|cluster| cluster.nodes[2].fitness = Fitness::Offline), [2, 1, 3]);
    assert_eq!(repaired(|cluster| cluster.nodes[3].fitness = Fitness::Offline), [2, 1, 3]);
    assert_eq!(repaired(|cluster| cluster.cells[1].row.within = "eu".to_owned()), [2, 1, 3]);
    let remove = |cluster: &mut ClusterModel| {
        cluster.cells[1].row.within = "eu".to_owned();
        cluster.nodes.remove(2);
    };
    assert_eq!(repaired(remove), [2, 1, 4]);
}

#[test]
fn replica_move_to_an_offline_node_is_cancelled_unless_that_node_is_already_a_voter() {
    for (voters, outlook) in [([2, 1, 3], ""), ([2, 1, 4], "; its cells are repaired if it stays away")] {
        let mut cluster = cluster(&[""; 4], &[[2, 1, 3]]);
        cluster.cells[1].row.voters.push(4);
        cluster.cells[1].row.leaving = Some(3);
        assert_eq!(next_step(&cluster).unwrap_err(), "copying cell c2 to n4, in place of n3");
        cluster.nodes[3].fitness = Fitness::Offline;
        cluster.cells[1].is_overdue = true;
        report(&mut cluster, 2).voters = voters.into();
        assert_eq!(settle(&mut cluster).unwrap_err(), format!("waiting for n4, which is offline{outlook}"));
        assert_eq!(cluster.cells[1].row.voters, voters);
    }
}

#[test]
fn a_lost_node_may_be_deleted_once_it_is_replaced() {
    let reason = |nodes| {
        let mut cluster = cluster(&vec![""; nodes], &[[2, 1, 3]]);
        cluster.nodes[2].fitness = Fitness::Lost;
        settle(&mut cluster).unwrap_err()
    };
    assert!(reason(3).contains("add a node"));
    assert!(reason(4).ends_with("run `twinctl node delete n3`"));
}

#[test]
fn active_node_is_the_last_choice_to_lead_a_new_cell() {
    let mut cluster = ClusterModel { balances: true, ..cluster(&[""; 3], &[]) };
    assert_eq!(settle(&mut cluster).unwrap_err(), "adding cell auto-1 on n2, for the number of nodes");
}

#[test]
fn cells_are_added_for_nodes_and_twins_only_with_balancing_on() {
    let mut cluster = cluster(&[""; 3], &[[2, 1, 3], [3, 1, 2]]);
    assert_eq!(settle(&mut cluster), Ok(0));
    cluster.balances = true;
    assert_eq!(settle(&mut cluster).unwrap_err(), "adding cell auto-1 on n1, for the number of nodes");
    let mut cluster = with_sites([0; 4], None);
    load(&mut cluster, 1).twins = 15_000_001;
    assert!(settle(&mut cluster).unwrap_err().ends_with("for the number of twins"));
}

/// Builds a cluster of four cells. `counts` gives each cell's number of sites, and each site has one twin.
fn with_sites(counts: [u64; 4], near: Option<&[u32]>) -> ClusterModel {
    let mut cluster = ClusterModel { balances: true, ..cluster(&[""; 3], &[[1, 2, 3], [2, 1, 3], [3, 1, 2]]) };
    let near = near.map(|cells| cells.iter().copied().map(CellId::new).collect());
    for (twins, cell) in counts.into_iter().zip(1..) {
        let site =
            |number| MovableSite { id: format!("s{cell}-{number}").parse().unwrap(), twins: 1, near: near.clone() };
        *load(&mut cluster, cell) = CellLoad { twins, gateways: 0, movable: (0..twins).map(site).collect() };
    }
    cluster
}

#[test]
fn site_rebalancing_starts_above_25_and_stops_at_10_percent_imbalance_and_respects_latency_and_zones() {
    let levelled = |mut cluster| {
        settle(&mut cluster).unwrap();
        [1, 2, 3, 4].map(|cell| load(&mut cluster, cell).twins)
    };
    assert_eq!(levelled(with_sites([30, 0, 0, 0], None)), [0, 10, 10, 10]);
    assert_eq!(levelled(with_sites([0, 125, 100, 75], None)), [0, 125, 100, 75]);
    assert_eq!(levelled(with_sites([0, 126, 100, 74], None)), [0, 110, 100, 90]);
    assert_eq!(levelled(with_sites([0, 100, 0, 0], Some(&[2, 3]))), [0, 50, 50, 0]);
    let mut confined = with_sites([0, 100, 0, 0], None);
    confined.cells[1].row.within = "eu".to_owned();
    assert_eq!(levelled(confined), [0, 100, 0, 0]);
}

#[test]
fn node_counts_as_stable_one_minute_after_a_planned_restart_and_ten_after_a_failure() {
    let at = Duration::from_secs;
    for (planned_at, wait, cause) in [(995, 60, "has recently started"), (100, 600, "was silent")] {
        let mut presence = Presence::default();
        presence.observe(true, at(0));
        presence.plan_outage(at(planned_at));
        presence.observe(false, at(1000));
        presence.observe(true, at(2000));

        let reason = presence.settling(at(2000)).unwrap();
        assert!(reason.starts_with(cause) && reason.ends_with(&format!("within {} min", wait / 60)), "{reason}");
        assert!(presence.settling(at(1999 + wait)).is_some() && presence.settling(at(2000 + wait)).is_none());
    }
}

#[test]
fn leaving_nodes_hand_over_every_replica_even_if_zones_must_then_be_shared() {
    let mut cluster = cluster(&["a", "b", "c", "a", "b", "c"], &[[1, 2, 3], [4, 5, 6], [3, 4, 5], [6, 1, 2]]);
    for leaving in [2, 4, 5] {
        cluster.nodes[leaving].fitness = Fitness::Leaving;
    }

    report(&mut cluster, 2).current.remove(&2);
    assert_eq!(
        settle(&mut cluster).unwrap_err(),
        "cell c2 cannot leave n3 yet: its other replicas are offline or catching up"
    );

    report(&mut cluster, 2).current.insert(2);
    assert!(settle(&mut cluster).unwrap_err().contains("n3, which is leaving"));
    assert!(cluster.further_cells().iter().all(|cell| cell.row.wanted_voters() == [1, 2, 4].into()));
}

#[test]
fn of_two_leaving_voters_the_offline_one_is_replaced_first() {
    let mut cluster = cluster(&[""; 5], &[[1, 2, 3]]);
    (cluster.nodes[0].fitness, cluster.nodes[1].fitness) = (Fitness::Leaving, Fitness::Leaving);
    report(&mut cluster, 2).current.remove(&2);

    assert!(next_step(&cluster).unwrap().unwrap().text.contains("from n2, which is leaving"));
}

#[test]
fn leaving_node_without_a_vote_is_replaced_only_if_it_cannot_get_one() {
    let mut cluster = cluster(&[""; 4], &[[1, 2, 3]]);
    cluster.nodes[2].fitness = Fitness::Leaving;
    // A removed node still has the vote that n3 was to take over.
    report(&mut cluster, 2).voters = [1, 2, 9].into();
    assert!(settle(&mut cluster).unwrap_err().starts_with("cell c2 cannot leave n3 yet"));

    report(&mut cluster, 2).current.remove(&3);
    assert!(next_step(&cluster).unwrap().unwrap().text.contains("from n3, which is leaving, to n4"));
}

#[test]
fn replicas_that_share_a_zone_move_apart_unless_that_slows_commits() {
    for (ms, expected) in [(1, [1, 2, 3]), (20, [1, 2, 4])] {
        let mut cluster = cluster(&["eu/a", "eu/b", "eu/c", "eu/a"], &[[1, 4, 2]]);
        cluster.nodes[0].profile.distances =
            ["eu/b", "eu/c"].map(|zone| (zone.to_owned(), Duration::from_millis(ms))).into();

        settle(&mut cluster).unwrap();
        assert_eq!(cluster.cells[1].row.wanted_voters(), expected.into());
    }
}

#[test]
fn no_site_moves_to_a_leader_that_lacks_an_ability_which_it_uses() {
    for (ability, expected) in [(MQTT_ABILITY, [0, 2, 2, 2]), ("--sink-hosts mail", [0, 6, 0, 0])] {
        let mut cluster = with_sites([6, 0, 0, 0], None);
        let sites: BTreeSet<_> = load(&mut cluster, 1).movable[..2].iter().map(|site| site.id.clone()).collect();
        cluster.cells.iter_mut().for_each(|cell| cell.mqtt_sites = Some(sites.clone()));
        cluster.nodes[1..].iter_mut().for_each(|node| node.profile.lacks = [ability.to_owned()].into());

        settle(&mut cluster).unwrap();
        assert_eq!([1, 2, 3, 4].map(|cell| load(&mut cluster, cell).twins), expected);
        assert!(sites.iter().all(|id| load(&mut cluster, 2).movable.iter().any(|site| site.id == *id)));
    }
}

#[test]
fn no_leadership_goes_to_a_node_without_mqtt_while_the_cell_has_mqtt_devices() {
    for (sites, leads) in [(Some(vec![]), 1), (Some(vec!["s".parse().unwrap()]), 3), (None, 3)] {
        let mut cluster = cluster(&[""; 4], &[[1, 2, 3]; 3]);
        cluster.cells.iter_mut().for_each(|cell| cell.mqtt_sites = sites.clone().map(BTreeSet::from_iter));
        cluster.nodes[1..].iter_mut().for_each(|node| node.profile.lacks = [MQTT_ABILITY.to_owned()].into());

        settle(&mut cluster).unwrap();
        assert_eq!(cluster.led_by(1).count().max(1), leads);
    }
}

#[test]
fn a_leaving_node_hands_over_to_one_that_lacks_an_ability() {
    let mut cluster = cluster(&[""; 4], &[[1, 2, 3]]);
    cluster.nodes[0].fitness = Fitness::Leaving;
    cluster.nodes[1..].iter_mut().for_each(|node| node.profile.lacks = [MQTT_ABILITY.to_owned()].into());

    drop(settle(&mut cluster));
    assert_eq!(cluster.cells[1].row.wanted_voters(), [2, 3, 4].into());
}

#[test]
fn no_replica_moves_farther_away_because_a_still_nearer_node_has_joined() {
    let mut cluster = cluster(&["eu/a", "eu/b", "us", "eu/a", "asia"], &[[1, 2, 3]]);
    let distances = [("eu/b", 10), ("us", 100), ("asia", 200)];
    cluster.nodes[0].profile.distances =
        distances.map(|(zone, ms)| (zone.to_owned(), Duration::from_millis(ms))).into();

    settle(&mut cluster).unwrap();
    assert_eq!(cluster.cells[1].row.voters, [1, 2, 3]);
}

#[test]
fn a_leader_whose_abilities_are_unknown_keeps_its_cells() {
    let mut cluster = cluster(&[""; 3], &[[1, 2, 3]; 3]);
    cluster.nodes[0].profile.is_missing = true;
    assert_eq!(settle(&mut cluster), Ok(0));
}
