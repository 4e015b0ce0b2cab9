//! Tests nodes that are partitioned from their peers, in one or both directions, while clients can still reach them.

use std::time::Duration;

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;
use twin_wires::{NetworkImpairment, PartitionKind};

use super::reporting::Reporting;
use super::three::{Member, Three, answer, free_udp, twinctl};
use crate::full_disk::get_at;
use crate::process::Twind;

fn put(node: &Twind, value: u64) -> u16 {
    answer(node, "PUT", "twins/t", Some(json!({"desired": {"v": value}}))).0
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn partitioned_node_blocks_no_writes_and_serves_no_stale_reads() {
    let three = Three::start();
    let reporting = Reporting::start(&three, "shelf");
    let mut value = 0;
    for cut in [PartitionKind::BothWays, PartitionKind::Deaf, PartitionKind::Mute] {
        for was_active in [true, false] {
            let at = if was_active { three.active() } else { (three.active() + 1) % 3 };
            let cut_off = three.members[at].process();
            three.wires.cut(three.members[at].peer, cut);
            value += 1;
            let other = three.members[(at + 1) % 3].process();
            wait_for("the other nodes accept writes", || put(other, value), |status| matches!(status, 200 | 201));
            for _ in 0..2 {
                let (status, twin) = cut_off.request("GET", "twins/t", None);
                let is_now = twin["properties"]["desired"]["v"] == value;
                assert!(status == 503 || is_now, "{cut:?}, active {was_active}: {status} {twin}");
            }
            reporting.wait_for_progress();
            three.wires.heal();
            three.wait_until_healthy();
        }
    }
    let last = reporting.finish().await;
    let (_, twin) = answer(three.any(), "GET", "twins/shelf", None);
    assert_eq!(
        (&twin["properties"]["reported"]["n"], &twin["properties"]["reported"]["$version"]),
        (&json!(last), &json!(last + 1))
    );
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn writes_continue_with_latency_and_packet_loss() {
    let three = Three::start();
    let reporting = Reporting::start(&three, "shelf");
    three.wires.set_weather(NetworkImpairment { delay: Duration::from_millis(15), lost_every: Some(20) });
    for value in 1..=10 {
        wait_for("writes are accepted", || put(three.any(), value), |status| matches!(status, 200 | 201));
    }
    reporting.wait_for_progress();
    three.wires.set_weather(NetworkImpairment::default());
    let last = reporting.finish().await;
    let (_, twin) = answer(three.any(), "GET", "twins/shelf", None);
    assert_eq!(twin["properties"]["reported"]["$version"], last + 1);
}

#[twin_sim_kernel::test]
fn paused_or_partitioned_learner_blocks_no_writes_and_serves_no_stale_reads() {
    let three = Three::start();
    let (at, file) = three.invitation("n4");
    let (peer, data_dir) = (free_udp(), three.folder.path().join("n4"));
    let reached_at = (peer, three.wires.to(peer).unwrap());
    let join = ["--join", &at, "--join-token-file", &file];
    let learner = Member::start_at(reached_at, "n4", data_dir, &three.token, &join);
    let state = || answer(three.any(), "GET", "nodes", None).1["nodes"][3].clone();
    let catches_up =
        || wait_for("the learner has caught up", state, |node| node["state"] == "learner" && node["lagEntries"] == 0);
    catches_up();
    let read = || learner.process().request("GET", "twins/t", None);
    for (value, cut) in [None, Some(PartitionKind::BothWays), Some(PartitionKind::Deaf), Some(PartitionKind::Mute)]
        .into_iter()
        .enumerate()
    {
        match cut {
            None => learner.process().signal("-STOP"),
            Some(cut) => three.wires.cut(peer, cut),
        }
        let put = || put(three.any(), value as u64);
        wait_for("the learner is shown as offline", state, |node| node["state"] == "away");
        wait_for("the other nodes accept writes", put, |status| matches!(status, 200 | 201));
        let is_now = |(status, twin): &(u16, Value)| *status == 200 && twin["properties"]["desired"]["v"] == value;
        if cut.is_none() {
            learner.process().signal("-CONT");
        }
        for _ in 0..3 {
            let answer = read();
            assert!(answer.0 == 503 || is_now(&answer), "{cut:?}: {answer:?}");
        }
        three.wires.heal();
        wait_for("the node serves current data again", read, is_now);
        catches_up();
    }
}

#[test]
fn standby_without_reachable_leader_is_not_ready() {
    let mut three = Three::start();
    let at = (three.active() + 1) % 3;
    let door = three.members[at].process().door.addr;
    let becomes = |status: u16| {
        let ready = || get_at(door, "/readyz").map(|(status, _)| status);
        wait_for("`/readyz` has the expected status", ready, |now| *now == Some(status));
    };
    becomes(200);
    three.wires.cut(three.members[at].peer, PartitionKind::BothWays);
    becomes(503);
    // The node knows no leader, but `doctor` finds that the other nodes have one.
    let doctor = || twinctl(three.folder.path(), three.members[at].process(), &["doctor"]);
    let found = wait_for("doctor finds that the other nodes work", doctor, |found| {
        found.contains("is cut off from the other nodes, which are working")
    });
    assert!(!found.contains("twind recover"), "{found}");
    three.wires.heal();
    becomes(200);
    // A node that has just rejoined is ready as soon as a leader responds, but can serve stale reads only a moment
    // later, once it knows how far its replica lags.
    let stale = || three.members[at].process().request("GET", "sites?consistency=stale", None).0;
    wait_for("the node serves stale reads", stale, |status| *status == 200);
    // The last surviving node still remembers the old leader, but must not report itself ready.
    for other in [(at + 1) % 3, (at + 2) % 3] {
        three.members[other].kill();
    }
    becomes(503);
    // Operators can still inspect the cluster through the surviving node.
    let (left, gone) = (&three.members[at], &three.members[(at + 1) % 3].name);
    let ask = |arguments: &[&str]| twinctl(three.folder.path(), left.process(), arguments);
    let is_alone = |listed: &String| listed.contains("NO LEADER") && listed.matches("away").count() == 2;
    let listed = wait_for("both other nodes are shown as offline", || ask(&["node", "ls"]), is_alone);
    assert!(listed.lines().any(|line| line.starts_with(&**gone) && line.contains("away")), "{listed}");
    let found = ask(&["doctor"]);
    assert!(found.contains("no leader is reachable from here") && found.contains("twind recover"), "{found}");
    let sites = left.process().request("GET", "sites?consistency=stale", None);
    assert_eq!((sites.0, &sites.1["sites"][0]["id"]), (200, &json!("default")));
    let (_, nodes) = left.process().request("GET", "nodes?consistency=stale", None);
    let node = nodes["nodes"].as_array().unwrap().iter().find(|node| node["name"] == **gone).unwrap();
    for of_active in ["needed", "draining", "gateways", "lagEntries"] {
        assert_eq!(node.get(of_active), Some(&Value::Null), "only the active node knows this field: {node}");
    }
    three.start_again((at + 1) % 3);
    becomes(200);
}
