//! Tests that a node that is alive, but sick or slow, stops no other node.

use std::thread::sleep;
use std::time::Duration;

use serde_json::{Value, json};
use twin_client::{ApiPath, Client, Method, Options, Request};
use twin_sim_cluster::{Fault, Knobs, Plan, Sickness, World, scenario};
use twin_sim_kernel::{Disk, DiskState, Link};
use twin_workloads::json::items;
use twin_workloads::ledger::report;

use super::controller::within;

fn small_log() -> Plan {
    Plan { knobs: Knobs { log_kib: Some(512), window_kib: Some(32), ..Knobs::default() }, ..Plan::default() }
}

#[twin_sim_kernel::test]
fn writes_go_on_after_a_leader_with_a_hung_disk_has_handed_over() {
    scenario(small_log(), |world| {
        Sickness { node: world.leader(), fault: Fault::HangingDisk, lags: false, moves_leader: false }.inject(world);
    });
}

#[twin_sim_kernel::test]
fn a_standby_that_hangs_during_a_snapshot_does_not_fill_the_leaders_disk() {
    scenario(small_log(), |world| {
        Sickness { node: (world.leader() + 1) % 3, fault: Fault::HangingDisk, lags: true, moves_leader: false }
            .inject(world);
    });
}

/// Lets n3 miss 320 KB of writes, and then catch up over a line that needs over 15 s for them. Returns whether n3 got a
/// snapshot.
fn catch_up_slowly(world: &'static World) -> bool {
    let snapshots = || report().events.0.get("snapshot installed").copied();
    let before = snapshots();
    let [leader, standby] = [0, 2].map(|node| world.node(node));
    assert_eq!(world.leader(), 0);

    standby.kill();
    for twin in 0..80 {
        world.office.at(0).put(&format!("twins/label-{twin}"), json!({"desired": {"text": "x".repeat(4000)}}));
    }
    sleep(Duration::from_secs(3));

    leader.host.set_link(standby.host, Link { bytes_per_second: Some(20_000), ..Link::default() });
    standby.restart();
    within(world, 180, "n3 catches up", || {
        items(&world.office.at(0).get("nodes")["nodes"]).iter().all(|node| node["lagEntries"] == 0)
    });
    leader.host.set_link(standby.host, Link::default());
    snapshots() != before
}

#[twin_sim_kernel::test]
fn a_large_append_request_arrives_over_a_slow_line() {
    scenario(Plan::default(), |world| assert!(!catch_up_slowly(world)));
}

#[twin_sim_kernel::test]
fn a_slow_snapshot_finishes() {
    scenario(small_log(), |world| assert!(catch_up_slowly(world)));
}

#[twin_sim_kernel::test]
fn a_standby_gives_up_a_request_that_a_hung_leader_never_answers() {
    scenario(Plan::default(), |world| {
        // The leader cannot hand over to a drained node, and no device ever applies the write.
        let [leader, standby] = [0, 1].map(|node| world.node(node));
        for node in ["n2", "n3"] {
            world.office.must("POST", &format!("nodes/{node}/drain"), Value::Null);
        }
        world.office.put("twins/label-1", json!({}));
        std::thread::spawn(move || {
            sleep(Duration::from_secs(1));
            leader.host.set_disk(Disk { state: DiskState::Hanging, ..Disk::default() });
            drop(world.office.at(0).attempt("PUT", "twins/label-2", json!({})));
        });

        let token = std::fs::read_to_string(leader.folder().join("admin.token")).unwrap();
        let mut options = Options::new(format!("http://{}:8080", standby.host.ip()).parse().unwrap(), token.trim());
        options.retry_for = Duration::ZERO;
        options.answer_timeout = Duration::from_secs(30);
        let write = Request::new(Method::PATCH, ApiPath::new("twins/label-1?wait=applied&timeout=120"));
        let failure = Client::new(options).unwrap().send(&write.json(json!({"desired": {"price": 1}}))).unwrap_err();
        assert!(failure.is("outcome-unknown"), "{failure:?}");

        leader.host.set_disk(Disk::default());
        for node in ["n2", "n3"] {
            world.office.must("POST", &format!("nodes/{node}/resume"), Value::Null);
        }
    });
}
