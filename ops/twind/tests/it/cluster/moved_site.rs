//! Tests moving a site between cells while nodes are killed.

use std::time::Duration;

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::reporting::Reporting;
use super::three::Three;

/// Waits until the site's move has ended, and returns the site's `place` field.
fn settled(three: &Three) -> Value {
    let site = || three.any().request("GET", "sites/store", None);
    let site =
        wait_for("the move has ended", site, |(status, site)| *status == 200 && site["place"]["moving"].is_null());
    site.1["place"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn site_move_survives_killing_any_node_and_reports_apply_once() {
    let mut three = Three::start();
    let reporting = Reporting::start(&three, "shelf");
    reporting.wait_for_progress();
    let berlin = json!({"name": "berlin"});
    // 400 means that an earlier attempt added the cell, and its response was lost.
    let add = || three.any().request("POST", "cells", Some(berlin.clone()));
    wait_for("there is a second cell", add, |(status, _)| matches!(status, 201 | 400));
    let mut moved = 0;
    for round in 0..6 {
        let to = ["berlin", "first"][round % 2];
        let place = json!({"place": {"cell": to, "reason": "a test"}});
        let begin = || three.any().request("PUT", "sites/store", Some(place.clone()));
        wait_for("the move begins", begin, |(status, _)| *status == 200);
        // The delay grows, so that each round kills a node at a different step of the move.
        std::thread::sleep(Duration::from_millis(15 * round as u64));
        let killed = round % 3;
        three.members[killed].kill();
        reporting.wait_for_progress();
        three.start_again(killed);
        three.wait_until_healthy();
        let place = settled(&three);
        // On a busy machine the move may be cancelled after ten seconds without progress.
        let stayed = place["reason"].as_str().is_some_and(|reason| reason.starts_with("stayed: "));
        assert!(place["cell"] == to || stayed, "{place}");
        moved += usize::from(place["cell"] == to);
    }
    assert!(moved > 0);
    let last = reporting.finish().await;
    for member in &three.members {
        let read = || member.process().request("GET", "twins/shelf", None);
        let (_, twin) = wait_for("the twin is read", read, |(status, _)| *status == 200);
        let reported = &twin["properties"]["reported"];
        assert_eq!((&reported["n"], &reported["$version"]), (&json!(last), &json!(last + 1)), "{}", member.name);
    }

    // A failover in the second cell is logged too.
    let leader = || three.any().request("GET", "cells", None).1["cells"][1]["leader"].clone();
    let leader = wait_for("a node leads the second cell", leader, Value::is_string);
    three.members.iter_mut().find(|member| leader.as_str() == Some(&*member.name)).unwrap().kill();
    let logs = || [0, 1, 2].map(|at| three.members[at].log()).concat();
    let says_who = |line: &str| line.contains("cell leader changed") && line.contains("cell=\"berlin\"");
    wait_for("the log names the new leader", logs, |logs| logs.lines().any(says_who));
}
