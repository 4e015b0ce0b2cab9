//! Tests the placement of a store whose latency differs from node to node.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;
use twin_wires::{NetworkImpairment, TestNetwork};

use super::reporting::Reporting;
use super::three::{Three, answer, twinctl};

/// The local address that the nodes advertise to gateways. The test network forwards from it to the nodes.
const FRONT: [u8; 4] = [127, 0, 0, 2];
/// The one-way latency to a distant node. It exceeds the scheduling delay that a busy machine adds to the fastest of
/// several round-trip time probes, so a near node cannot appear distant.
const FAR: Duration = Duration::from_millis(150);

/// Waits until different nodes lead the cells `east` and `west`, and returns their names.
fn leaders(three: &Three) -> [String; 2] {
    let ask = || {
        let (_, cells) = answer(three.any(), "GET", "cells", None);
        let of = |name: &str| cells["cells"].as_array()?.iter().find(|cell| cell["name"] == name)?["leader"].as_str();
        let leaders = [of("east")?.to_owned(), of("west")?.to_owned()];
        if leaders[0] != leaders[1] {
            return Some(leaders);
        }
        // A spurious election has given both cells the same leader, so drain that node briefly.
        for step in ["drain", "resume"] {
            three.any().request("POST", &format!("nodes/{}/{step}", leaders[0]), None);
        }
        None
    };
    wait_for("two nodes lead the two cells", ask, Option::is_some).unwrap()
}

/// Gives the store a low latency to the leader of `cell` (0 is `east`, 1 is `west`) and a high one to the other nodes.
/// Returns the explanation of the store's placement.
fn explain_near(three: &Three, lines: &[TestNetwork], cell: usize) -> Value {
    let near = &leaders(three)[cell];
    for (member, line) in three.members.iter().zip(lines) {
        line.set_weather(NetworkImpairment {
            delay: if member.name == *near { Duration::ZERO } else { FAR },
            lost_every: None,
        });
    }
    three.any().request("GET", "sites/store/place", None).1
}

/// Starts three nodes with the cells `east` and `west`, and one test network between the store and each node.
fn start_with_lines() -> (Three, Vec<TestNetwork>) {
    let three = Three::start_with(None, &["--advertise", "127.0.0.2"]);
    let lines: Vec<TestNetwork> = three.members.iter().map(|_| TestNetwork::new().unwrap()).collect();
    for (member, line) in three.members.iter().zip(&lines) {
        let node: SocketAddr = member.quic.parse().unwrap();
        line.between((FRONT, node.port()).into(), node).unwrap();
    }
    for (name, near) in [("east", "n2"), ("west", "n3")] {
        // 400 means that an earlier attempt added the cell, and its response was lost.
        let add = || three.any().request("POST", "cells", Some(json!({"name": name, "near": near})));
        wait_for("the cell is added", add, |(status, _)| matches!(status, 201 | 400));
    }
    (three, lines)
}

fn put_place(three: &Three, place: &Value) -> Value {
    let put = || three.any().request("PUT", "sites/store", Some(json!({ "place": place })));
    wait_for("the site is placed", put, |(status, _)| *status < 300).1["place"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_leaves_a_cell_that_its_firewall_blocks_unless_it_is_pinned() {
    let (three, lines) = start_with_lines();
    let front = |quic: &str| SocketAddr::from((FRONT, quic.parse::<SocketAddr>().unwrap().port())).to_string();
    // Blocks the route to the leader of `east`, and returns that member's index. Called on every poll, because
    // leadership may move.
    let block_east = || {
        let [east, _] = leaders(&three);
        for (member, line) in three.members.iter().zip(&lines) {
            line.set_weather(NetworkImpairment {
                delay: Duration::ZERO,
                lost_every: (member.name == east).then_some(1),
            });
        }
        three.members.iter().position(|member| member.name == east).unwrap()
    };
    put_place(&three, &json!({"cell": "east"}));
    block_east();
    let fronts: Vec<String> = three.members.iter().map(|member| front(&member.quic)).collect();
    let reporting = Reporting::start_at(&three, &fronts.join(","), "shelf");

    let doctor = || (block_east(), twinctl(three.folder.path(), three.any(), &["doctor"]));
    let is_named = |(at, said): &(usize, String)| said.contains(&format!("leader at {}: store/g-", fronts[*at]));
    let (blocked, _) = wait_for("doctor names the address", doctor, is_named);
    let is_logged = |log: &String| log.lines().any(|line| line.contains("firewall") && line.contains(&fronts[blocked]));
    wait_for("the leader's log names it too", || three.members[blocked].log(), is_logged);
    assert_eq!(answer(three.any(), "GET", "sites/store", None).1["place"]["cell"], "east");

    put_place(&three, &json!({"auto": true}));
    let place = || {
        block_east();
        let place = three.any().request("GET", "sites/store", None).1["place"].clone();
        // If the store reached `east` during a change of leader and settled there, restart the placement.
        if place["cell"] == "east" && place["why"] == "nearest" && place["moving"].is_null() {
            put_place(&three, &json!({"auto": true}));
        }
        place
    };
    wait_for("the store has left", place, |place| place["cell"].is_string() && place["cell"] != "east");
    // Unblocks all routes, because the new cell's leadership may move to the blocked node.
    for line in &lines {
        line.set_weather(NetworkImpairment::default());
    }
    reporting.wait_for_progress();
    reporting.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn store_moves_to_nearest_cell_unless_pinned() {
    let (three, lines) = start_with_lines();
    let place = |place: Value| put_place(&three, &place);
    assert_eq!(place(json!({"cell": "east"}))["why"], "pinned");
    explain_near(&three, &lines, 1);
    let reporting = Reporting::start(&three, "shelf");
    reporting.wait_for_progress();

    let is_measured = |said: &Value| said["measuredBy"].is_string() && said["rule"] == "pinned";
    let pinned = wait_for("the store is measured", || explain_near(&three, &lines, 1), is_measured);
    assert_eq!((&pinned["place"]["cell"], pinned["cells"].as_array().unwrap().len()), (&json!("east"), 3));

    // Moves the store to `west` and back. If a leader changed meanwhile, the placement rule saw different latencies, so
    // the placement is restarted.
    for (at, cell) in [(1, "west"), (0, "east")] {
        explain_near(&three, &lines, at);
        assert_eq!(place(json!({"auto": true}))["why"], "default");
        let poll = || {
            let said = explain_near(&three, &lines, at);
            let is_settled = said["place"]["why"] == "nearest" && said["place"]["moving"].is_null();
            if (is_settled || said["rule"] == "held") && said["place"]["cell"] != cell {
                three.any().request("PUT", "sites/store", Some(json!({"place": {"auto": true}})));
            }
            said
        };
        let is_there = |said: &Value| said["place"]["cell"] == cell && said["place"]["moving"].is_null();
        let said = wait_for("the store is in its nearest cell", poll, is_there);
        assert_eq!(said["place"]["why"], "nearest", "{said}");
        assert!(said["place"]["reason"].as_str().unwrap().contains("ms away"), "{said}");
        reporting.wait_for_progress();
    }
    let shown = || twinctl(three.folder.path(), three.any(), &["site", "explain", "store"]);
    let shown = wait_for("twinctl shows all cells", shown, |shown| shown.contains("measured by gateway g-"));
    assert!(shown.starts_with("site store: in cell east") && shown.contains("\nwest "), "{shown}");
    println!("{shown}");

    let last = reporting.finish().await;
    let (_, twin) = answer(three.any(), "GET", "twins/shelf", None);
    assert_eq!(twin["properties"]["reported"]["$version"], last + 1, "each report took effect once");
}
