//! Tests nodes that leave the cluster, and node losses that cost a cell its majority.

use std::thread::{ScopedJoinHandle, scope, sleep};
use std::time::Duration;

use serde_json::{Value, json};
use twin_sim_cluster::{Fault, Plan, World, doctor, run, scenario, start_shelf};
use twin_workloads::json::{items, text};
use twin_workloads::ledger::retry;

use super::controller::{cells, within};

fn node_names(world: &World) -> Vec<String> {
    items(&world.office.get("nodes")["nodes"]).iter().map(|node| text(&node["name"]).to_owned()).collect()
}

fn await_standbys(world: &World, count: usize) {
    let has_caught_up = |node: &&Value| node["lagMs"].is_u64() && node["needed"] == false;
    within(world, 60, "all nodes have caught up", || {
        items(&world.office.get("nodes")["nodes"]).iter().filter(has_caught_up).count() == count
    });
}

/// Adds n4 to n6, and a cell on them that stores a label.
fn add_three_nodes_and_their_cell(world: &World) {
    for name in ["n4", "n5", "n6"] {
        world.add_node(name).excuse_failures(true);
    }
    await_standbys(world, 6);

    world.office.attempt("POST", "cells", json!({"name": "low", "near": "n1"})).unwrap();
    world.office.attempt("POST", "cells", json!({"name": "high", "near": "n4"})).unwrap();
    assert_eq!(cells(world)[2]["nodes"], json!(["n4", "n5", "n6"]));
    world.office.put("sites/shop", json!({"place": {"cell": "high"}}));
    world.office.put("twins/label", json!({"site": "shop", "desired": {"price": 1}}));
    await_standbys(world, 6);
}

#[twin_sim_kernel::test]
fn three_of_six_nodes_leave_at_once_and_no_cell_ever_lacks_a_replica() {
    scenario(Plan::default(), |world| {
        add_three_nodes_and_their_cell(world);
        retry("preferring n5", || world.office.attempt("POST", "nodes/n5/prefer", Value::Null));

        scope(|scope| {
            let removals = ["n4", "n5", "n6"].map(|name| scope.spawn(move || world.twinctl(&["node", "delete", name])));
            within(world, 120, "the nodes have left", || {
                assert!(cells(world).iter().all(|cell| items(&cell["nodes"]).len() >= 3), "{:?}", cells(world));
                removals.iter().all(ScopedJoinHandle::is_finished)
            });
            assert!(removals.into_iter().all(|removal| removal.join().unwrap()));
        });

        assert_eq!(node_names(world), ["n1", "n2", "n3"]);
        assert_eq!(world.office.get("nodes")["lossesSurvived"], 1);
        assert_eq!(world.office.get("twins/label/desired/price"), 1);
        world.machines()[3..6].iter().for_each(|node| world.remove_node(node));
    });
}

#[twin_sim_kernel::test]
fn of_two_immediate_removals_from_one_cell_only_one_succeeds() {
    scenario(Plan::default(), |world| {
        add_three_nodes_and_their_cell(world);

        let remove = |name| world.office.attempt("DELETE", &format!("nodes/{name}"), Value::Null);
        let results =
            scope(|scope| ["n5", "n6"].map(|name| scope.spawn(move || remove(name))).map(|one| one.join().unwrap()));
        let refused = results.iter().filter(|result| result.as_ref().is_err_and(|error| error.is("node-needed")));
        assert_eq!(refused.count(), 1, "{results:?}");

        world.office.put("twins/label/desired/price", json!(2));
        world.machines()[3..6].iter().for_each(|node| world.remove_node(node));
    });
}

/// n7 takes the place of the removed n6, but dies before it becomes a voter. It is marked as leaving before the cluster
/// notices that it is offline.
#[twin_sim_kernel::test]
fn a_leaving_node_that_died_before_it_became_a_voter_is_replaced() {
    scenario(Plan::default(), |world| {
        add_three_nodes_and_their_cell(world);
        let spare = world.add_node("n7");
        await_standbys(world, 7);

        world.office.attempt("DELETE", "nodes/n6", Value::Null).unwrap();
        while !items(&cells(world)[2]["nodes"]).contains(&json!("n7")) {
            sleep(Duration::from_millis(20));
        }
        spare.cut_power();
        let leaving = world.office.attempt("POST", "nodes/n7/leave", json!({})).unwrap();
        assert!(text(&leaving["waitsFor"]).contains("high"), "{leaving}");

        world.remove_node(spare);
        assert_eq!(cells(world)[2]["replicas"], json!({"n1": "voter", "n4": "leader", "n5": "voter"}));
        assert_eq!(world.office.get("twins/label/desired/price"), 1);
        world.machines()[3..6].iter().for_each(|node| world.remove_node(node));
    });
}

#[twin_sim_kernel::test]
fn two_drained_nodes_do_not_pass_leadership_back_and_forth() {
    scenario(Plan::default(), |world| {
        add_three_nodes_and_their_cell(world);
        let leader = || cells(world)[2]["leader"].as_str().map(str::to_owned);
        let post = |name: &str, verb: &str| {
            retry(verb, || world.office.attempt("POST", &format!("nodes/{name}/{verb}"), Value::Null));
        };

        // The rounds differ in the pair of drained nodes, and in their timing relative to the nodes' periodic requests.
        for round in 0..12 {
            let mut leaders = vec![leader().unwrap()];
            let followers: Vec<_> = ["n4", "n5", "n6"].into_iter().filter(|name| *name != leaders[0]).collect();
            let (drained, spared) = ([followers[round % 2], &leaders[0].clone()], followers[1 - round % 2]);

            scope(|scope| {
                for name in drained {
                    scope.spawn(move || post(name, "drain"));
                    sleep(Duration::from_millis(5 * round as u64));
                }
            });
            while leaders.last().unwrap() != spared {
                if let Some(next) = leader().filter(|next| Some(next) != leaders.last()) {
                    assert!(!leaders.contains(&next), "round {round}: {next} leads again after {leaders:?}");
                    leaders.push(next);
                }
                sleep(Duration::from_millis(20));
            }

            for name in drained {
                post(name, "resume");
            }
            sleep(Duration::from_millis(2130));
        }
        world.machines()[3..6].iter().for_each(|node| world.remove_node(node));
    });
}

#[twin_sim_kernel::test]
fn going_below_three_nodes_names_the_cells_to_delete_and_a_removal_can_be_cancelled() {
    scenario(Plan { nodes: 3, ..Plan::default() }, |world| {
        let leave = |body: Value| world.office.attempt("POST", "nodes/n4/leave", body);
        let added = world.add_node("n4");
        await_standbys(world, 4);
        world.office.attempt("POST", "cells", json!({"name": "east", "near": "n4"})).unwrap();

        world.machines()[2].kill();
        within(world, 30, "n3 is offline", || {
            world.office.attempt("GET", "nodes", Value::Null).is_ok_and(|listed| listed["nodes"][2]["state"] == "away")
        });
        assert!(leave(json!({})).is_err_and(|error| error.to_string().contains("restore, replace or delete n3")));
        world.machines()[2].restart();
        await_standbys(world, 4);

        assert!(text(&leave(json!({})).unwrap()["waitsFor"]).contains("east"));
        assert_eq!(world.office.get("nodes")["nodes"][3]["leaving"], true);
        let refusal = world.office.attempt("POST", "nodes/n2/leave", json!({"leaveTwo": true})).unwrap_err();
        assert!(refusal.to_string().contains("nodes to use: east."), "{refusal}");
        assert!(world.office.attempt("POST", "cells", json!({"name": "west"})).is_err());

        assert!(world.twinctl(&["node", "resume", "n4"]));
        sleep(Duration::from_secs(10));
        assert_eq!(world.office.get("nodes")["nodes"][3]["leaving"], false);

        assert!(world.twinctl(&["cell", "delete", "east"]));
        world.remove_node(added);
        assert!(!world.twinctl(&["node", "delete", "n3"]));
        assert_eq!(node_names(world), ["n1", "n2", "n3"]);
    });
}

#[twin_sim_kernel::test]
fn a_cell_that_has_lost_two_nodes_is_recovered_before_they_are_replaced() {
    scenario(Plan::default(), |world| {
        add_three_nodes_and_their_cell(world);
        let added = world.machines()[3..6].to_vec();
        added[1..].iter().for_each(|node| node.cut_power());

        within(world, 60, "the cell is down", || cells(world)[2]["leaderlessSeconds"].as_u64() >= Some(30));
        assert_eq!(cells(world)[2]["replicas"], json!({"n4": "voter", "n5": "unreachable", "n6": "unreachable"}));
        let invite = || world.office.attempt("POST", "nodes:invite", json!({"replace": "n5"}));
        assert!(invite().is_err_and(|error| error.to_string().contains("`twinctl cell recover high --from n4`")));
        assert!(!world.twinctl(&["node", "delete", "n5"]));

        assert!(world.twinctl(&["cell", "recover", "high", "--from", "n4"]));
        assert_eq!(world.office.get("twins/label/desired/price"), 1);
        invite().unwrap();
        added.iter().rev().for_each(|node| world.remove_node(node));
    });
}

#[twin_sim_kernel::test]
fn labels_keep_the_prices_that_the_survivor_of_their_cell_lacks() {
    scenario(Plan::default(), |world| {
        add_three_nodes_and_their_cell(world);
        let added = world.machines()[3..6].to_vec();
        let shelf = start_shelf(world, "shop");
        shelf.raise_prices();

        added[0].cut_power();
        shelf.raise_prices();
        added[1..].iter().for_each(|node| node.cut_power());
        added[0].restart();

        within(world, 60, "the cell is recovered", || world.twinctl(&["cell", "recover", "high", "--from", "n4"]));
        shelf.check_holds(&world.office);
        added.iter().rev().for_each(|node| world.remove_node(node));
    });
}

/// Two of the three nodes listed for the cell are voters, yet the cell has no quorum: during a membership change, Raft
/// also needs a majority of the previous voters.
#[twin_sim_kernel::test]
fn doctor_advises_to_recover_a_cell_that_has_lost_a_node_during_a_change_of_voters() {
    scenario(Plan::default(), |world| {
        add_three_nodes_and_their_cell(world);
        let added = world.machines()[3..6].to_vec();
        let standing = |word: &str| {
            let replicas = cells(world)[2]["replicas"].take();
            replicas.as_object().unwrap().values().filter(|standing| *standing == word).count()
        };

        world.office.attempt("DELETE", "nodes/n6", Value::Null).unwrap();
        added[2].cut_power();
        while standing("learner") == 0 {
            sleep(Duration::from_millis(20));
        }
        added[1].cut_power();
        within(world, 60, "the cell is down", || cells(world)[2]["leaderlessSeconds"].as_u64() >= Some(30));
        assert_eq!(standing("voter"), 2);
        assert_eq!(cells(world)[2]["survivor"], "n4", "the joining node's replica is behind");

        let invite = world.office.attempt("POST", "nodes:invite", json!({"replace": "n5"}));
        assert!(invite.is_err_and(|error| error.to_string().contains("`twinctl cell recover high")));
        let remedies = doctor::remedies(world);
        let advice = remedies.iter().flat_map(|remedy| doctor::commands_in(remedy)).find(|words| words[0] == "cell");
        assert!(world.twinctl(&advice.expect("doctor names a command")));
        assert_eq!(world.office.get("twins/label/desired/price"), 1);
        added.iter().rev().for_each(|node| world.remove_node(node));
    });
}

#[twin_sim_kernel::test]
fn the_controller_deletes_its_own_empty_cell_that_has_no_leader() {
    let zone_of = |name: &str| (name > "n3").then_some("east");
    scenario(Plan { controller_speedup: 10, zone_of, ..Plan::default() }, |world| {
        let added = ["n4", "n5", "n6"].map(|name| world.add_node(name));
        await_standbys(world, 6);
        for name in ["auto-1", "auto-2", "mine"] {
            world.office.attempt("POST", "cells", json!({"name": name, "within": "east"})).unwrap();
        }
        world.office.put("sites/shop", json!({"place": {"cell": "auto-2"}}));

        added[1..].iter().for_each(|node| node.cut_power());
        within(world, 60, "a cell is deleted", || cells(world).len() < 4);
        sleep(Duration::from_secs(20));
        assert_eq!(
            cells(world).iter().map(|cell| text(&cell["name"])).collect::<Vec<_>>(),
            ["first", "auto-2", "mine"]
        );
        added[1..].iter().for_each(|node| node.restart());
    });
}

#[twin_sim_kernel::test]
fn while_a_cell_is_down_coverage_fails_and_a_folder_changes_only_who_is_told() {
    scenario(Plan::default(), |world| {
        add_three_nodes_and_their_cell(world);
        let folder = std::env::temp_dir().join("chain");
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(folder.join("sites.csv"), "site\nshop\nstore-1\n").unwrap();
        let apply = |address: &str, limit: u32| {
            let definitions = format!(
                "[role.manager]\nmembers = [\"{address}\"]\nscope = \"read\"\nsites = \"all\"\n\n[rule.warm]\nwhen = \"properties.reported.temperature > {limit}\"\nalarm = {{}}\n"
            );
            std::fs::write(folder.join("chain.toml"), definitions).unwrap();
            world.twinctl(&["config", "apply", folder.to_str().unwrap(), "--yes"])
        };
        assert!(apply("old@example.com", 8) && world.twinctl(&["coverage"]));

        world.machines()[4..6].iter().for_each(|node| node.cut_power());
        within(world, 30, "the cell is down", || cells(world)[2]["leaderlessSeconds"].as_u64() >= Some(10));
        assert!(!world.twinctl(&["coverage"]) && world.twinctl(&["coverage", "--site", "store-1"]));
        assert!(!apply("new@example.com", 9));
        std::fs::write(folder.join("sites.csv"), "site\nshop\nstore-1\nnew\n").unwrap();
        assert!(!apply("new@example.com", 8));
        std::fs::write(folder.join("sites.csv"), "site\nshop\nstore-1\n").unwrap();
        assert!(apply("new@example.com", 8));
        assert!(!apply("new@example.com", 8), "the cluster is not known to match the folder");
        assert!(world.office.get("roles/manager").to_string().contains("new@example.com"));

        world.machines()[4..6].iter().for_each(|node| node.restart());
        assert!(world.twinctl(&["role", "delete", "manager"]));
    });
}

#[twin_sim_kernel::test]
fn an_impatient_operator_leaves_all_sites_served() {
    run(Plan { faults: vec![Fault::Impatience], seconds: 10, controller_speedup: 150, ..Plan::default() });
}
