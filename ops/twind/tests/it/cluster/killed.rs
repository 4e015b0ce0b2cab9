//! Tests killing and pausing the nodes of a cluster.

use std::assert_matches;
use std::cell::Cell;
use std::time::Duration;

use serde_json::json;
use twin_node_harness::http::Request;
use twin_testkit::blocking::wait_for;

use super::reporting::Reporting;
use super::three::{Three, answer};
use crate::process::Twind;

#[tokio::test(flavor = "multi_thread")]
async fn acked_reports_survive_killing_the_leader_and_all_nodes() {
    let mut three = Three::start();
    let reporting = Reporting::start(&three, "shelf");
    reporting.wait_for_progress();
    for _ in 0..2 {
        let active = three.active();
        three.members[active].kill();
        reporting.wait_for_progress();
        let (other, name) = (&three.members[(active + 1) % 3], &three.members[active].name);
        let log = || other.log();
        let leads = |line: &str| line.contains("active node changed") && line.contains(&format!("before=\"{name}\""));
        wait_for("the log names the former leader", log, |log| {
            log.lines().any(|line| leads(line) && line.contains("silent_for_ms="))
        });
        let is_silent = |line: &str| line.contains("stopped responding") && line.contains(&format!("node=\"{name}\""));
        wait_for("the log names the unresponsive node", log, |log| log.lines().any(is_silent));
        for line in log().lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR ")) {
            assert!(!line.contains("NodeId(") && !line.contains("replica="), "{line}");
        }
        three.start_again(active);
        three.wait_until_healthy();
    }
    // Kills all nodes at once: acknowledged reports must be on their disks.
    for member in &mut three.members {
        member.kill();
    }
    let acked = reporting.acked();
    for at in 0..3 {
        three.start_again(at);
    }
    three.wait_until_healthy();
    reporting.wait_for_progress();
    let last = reporting.finish().await;
    assert!(last > acked);
    for member in &three.members {
        let (status, twin) = answer(member.process(), "GET", "twins/shelf", None);
        assert_eq!((status, &twin["properties"]["reported"]["n"]), (200, &json!(last)), "through {}", member.name);
        // One version per report: none was applied twice, and the version never went back.
        assert_eq!(twin["properties"]["reported"]["$version"], last + 1);
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn paused_leader_blocks_no_gateway_and_serves_no_stale_reads() {
    let three = Three::start();
    let reporting = Reporting::start(&three, "shelf");
    reporting.wait_for_progress();
    let old = three.active();
    let put = |node: &Twind, value: u64| answer(node, "PUT", "twins/t", Some(json!({"desired": {"v": value}}))).0;
    assert_matches!(put(three.members[old].process(), 1), 200 | 201);
    three.members[old].process().signal("-STOP");
    let other = three.members[(old + 1) % 3].process();
    wait_for("another node takes over", || put(other, 2), |status| *status == 200);
    reporting.wait_for_progress();
    // Each attempt uses a new name, because on a busy machine a token may be created and the response lost.
    let attempts = Cell::new(0);
    let made = || {
        let name = format!("since-{}", attempts.replace(attempts.get() + 1));
        other.request("POST", "tokens", Some(json!({"name": name, "scope": "read"})))
    };
    let made = wait_for("a token is created", made, |(status, _)| *status == 201).1;
    let token = made["token"].as_str().unwrap();
    let read_with_it = || three.members[old].process().send(Request::api("GET", "twins/t", token)).status;
    // These requests queue at the paused node, so it handles them as soon as it resumes.
    let paused = three.members[old].process();
    std::thread::scope(|scope| {
        let asked: Vec<_> = (0..8).map(|_| scope.spawn(|| paused.request("GET", "twins/t", None))).collect();
        let by_new_token: Vec<_> = (0..8).map(|_| scope.spawn(read_with_it)).collect();
        std::thread::sleep(Duration::from_millis(200));
        paused.signal("-CONT");
        for answer in asked {
            let (status, twin) = answer.join().unwrap();
            assert!(status == 503 || twin["properties"]["desired"]["v"] == 2, "{status} {twin}");
        }
        for status in by_new_token {
            let status = status.join().unwrap();
            assert_matches!(
                status,
                200 | 503,
                "the resumed node refused a token that was created during its pause: {status}"
            );
        }
    });
    wait_for("the resumed node responds", || paused.request("GET", "twins/t", None), |(status, _)| *status == 200);
    wait_for("the resumed node accepts the token", read_with_it, |status| *status == 200);
    let last = reporting.finish().await;
    let (_, twin) = answer(three.any(), "GET", "twins/shelf", None);
    let reported = &twin["properties"]["reported"];
    assert_eq!((&reported["n"], &reported["$version"]), (&json!(last), &json!(last + 1)));
}
