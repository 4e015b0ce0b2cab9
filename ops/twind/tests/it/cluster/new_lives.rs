//! Tests nodes that restart with a rolled-back disk, a new address, or a missing membership file.

use std::assert_matches;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::three::{Three, answer, wait_for_failure};

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

#[test]
fn standby_with_rolled_back_disk_rejoins_and_votes_again() {
    let mut three = Three::start();
    let at = (three.active() + 1) % 3;
    let (data_dir, image) = (three.members[at].data_dir.clone(), three.folder.path().join("image"));
    three.members[at].stop();
    copy(&data_dir, &image);
    three.start_again(at);
    three.wait_until_healthy();
    // A rollback is detected only from entries that the node acknowledged as a follower. Drain the node, so that a
    // spurious election cannot make it leader.
    let drain = || three.any().request("POST", &format!("nodes/{}/drain", three.members[at].name), None);
    wait_for("the node is drained", drain, |(status, _)| *status == 204);
    for value in 0..50 {
        answer(three.any(), "PUT", "twins/t", Some(json!({"desired": {"v": value}})));
        if value >= 47 {
            three.members[at].wait_for_replicated("twins/t/desired/v", &json!(value));
        }
    }
    three.wait_until_healthy();
    three.members[at].stop();
    std::fs::remove_dir_all(&data_dir).unwrap();
    std::fs::rename(&image, &data_dir).unwrap();
    three.members[at].start_again_with(&three.token, &["--mqtt", "127.0.0.1:0", "--mqtt-https", "127.0.0.1:0"]);
    let began_anew = |log: &String| log.contains("discarding its data and replicating");
    wait_for("the node discards its data and rejoins", || three.members[at].log(), began_anew);
    let nodes = || three.any().request("GET", "nodes", None).1;
    let took_its_place = |nodes: &Value| {
        let all = nodes["nodes"].as_array().map_or(&[][..], |nodes| nodes);
        let votes = |node: &Value| node["name"] == *three.members[at].name && node["voter"] == true;
        nodes["lossesSurvived"] == 1 && all.len() == 3 && all.iter().any(votes)
    };
    wait_for("the node votes under a new id, and its old id is removed", nodes, took_its_place);
    // With another node killed, this read needs the rejoined node's vote.
    three.members[(at + 1) % 3].kill();
    let (status, twin) = answer(three.members[at].process(), "GET", "twins/t", None);
    assert_eq!((status, &twin["properties"]["desired"]["v"]), (200, &json!(49)));
    for listener in ["mqtt", "mqttHttps"] {
        let announced = three.members[at].process().ready[listener].as_str().unwrap();
        assert!(TcpStream::connect(announced).is_ok(), "{listener} keeps its announced port");
    }
}

/// Whether the cluster has three nodes, and would survive the loss of any one.
fn is_whole(nodes: &Value) -> bool {
    nodes["lossesSurvived"] == 1 && nodes["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3)
}

#[test]
fn node_rolled_back_only_in_a_further_cell_rejoins_and_votes_again() {
    let mut three = Three::start();
    // 400 means that an earlier attempt added the cell, and its response was lost.
    let berlin = json!({"name": "berlin"});
    wait_for(
        "the cell is added",
        || three.any().request("POST", "cells", Some(berlin.clone())).0,
        |status| matches!(status, 201 | 400),
    );
    let site = json!({"place": {"cell": "berlin"}});
    wait_for(
        "the cell has a site",
        || three.any().request("PUT", "sites/store", Some(site.clone())).0,
        |status| *status < 300,
    );
    let put = |three: &Three, value: i64| {
        let twin = json!({"site": "store", "desired": {"v": value}});
        wait_for(
            "the cell accepts writes",
            || three.any().request("PUT", "twins/t", Some(twin.clone())).0,
            |status| *status < 300,
        );
    };
    put(&three, 0);
    let nodes = |three: &Three| three.any().request("GET", "nodes", None).1;
    wait_for("all cells survive a loss", || nodes(&three), is_whole);
    let leads = |three: &Three| {
        let (_, cells) = answer(three.any(), "GET", "cells", None);
        cells["cells"].as_array().unwrap().iter().map(|cell| cell["leader"].clone()).collect::<Vec<_>>()
    };
    let leaders = leads(&three);
    let at = three.members.iter().position(|member| !leaders.contains(&json!(*member.name))).unwrap_or(2);
    let (data_dir, image) = (three.members[at].data_dir.clone(), three.folder.path().join("image"));
    three.members[at].stop();
    copy(&data_dir, &image);
    three.start_again(at);
    wait_for("all cells survive a loss", || nodes(&three), is_whole);
    // A rollback is detected only from entries that the node acknowledged as a follower. Drain the node, so that a
    // spurious election cannot make it leader.
    let name = three.members[at].name.clone();
    let drain = || three.members[at].process().request("POST", &format!("nodes/{name}/drain"), None);
    wait_for("the node leads no cell", drain, |(status, _)| *status < 300);
    // These writes go only to the log of the cell `berlin`.
    for value in 1..50 {
        put(&three, value);
        if value >= 47 {
            three.members[at].wait_for_replicated("twins/t/desired/v", &json!(value));
        }
    }
    three.members[at].stop();
    std::fs::remove_dir_all(&data_dir).unwrap();
    std::fs::rename(&image, &data_dir).unwrap();
    three.start_again(at);
    wait_for(
        "the node discards its data and rejoins",
        || three.members[at].log(),
        |log| log.contains("discarding its data and replicating"),
    );
    wait_for("the node votes again in all cells", || nodes(&three), is_whole);
    // With another node killed, this read needs the rejoined node's vote.
    three.members[(at + 1) % 3].kill();
    let read = || three.members[at].process().request("GET", "twins/t/desired/v", None);
    wait_for("the rejoined node's vote counts", read, |(status, value)| *status == 200 && *value == 49);
}

#[twin_sim_kernel::test]
fn nodes_restarted_at_new_addresses_find_each_other_through_join_flag() {
    let mut three = Three::start();
    assert_matches!(answer(three.any(), "PUT", "twins/t", Some(json!({"desired": {"v": 1}}))).0, 200 | 201);
    for member in &mut three.members {
        member.kill();
        member.change_address(&three.wires);
    }
    let wires: Vec<String> = three.members.iter().map(|member| member.wire.to_string()).collect();
    // Each node, including the founder, is given one peer's new address with `--join`.
    let token = three.folder.path().join("n2.token");
    for (member, join) in three.members.iter_mut().zip([&wires[1], &wires[0], &wires[0]]) {
        member.start_again_with(&three.token, &["--join", join, "--join-token-file", token.to_str().unwrap()]);
    }
    let (status, twin) = answer(three.any(), "GET", "twins/t", None);
    assert_eq!((status, &twin["properties"]["desired"]["v"]), (200, &json!(1)));
    three.wait_until_healthy();
}

#[test]
fn member_without_member_json_refuses_to_start() {
    let mut three = Three::start();
    let lost = &mut three.members[2];
    let file = lost.data_dir.join("member.json");
    lost.stop();
    let kept = std::fs::read(&file).unwrap();
    std::fs::remove_file(&file).unwrap();
    let said = wait_for_failure(lost.spawn_again());
    assert!(said.contains("member.json is missing") && said.contains("--replace"), "{said}");
    std::fs::write(&file, kept).unwrap();
    three.start_again(2);
    three.wait_until_healthy();
}
