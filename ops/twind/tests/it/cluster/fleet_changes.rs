//! Tests a change of many twins while its leader is killed.

use std::assert_matches;
use std::fmt::Write as _;

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::three::{Three, answer, twinctl};

const TWINS: usize = 6_000;

#[test]
fn fleet_change_resumes_after_leader_kill_and_applies_once_per_twin() {
    let mut three = Three::start();
    let mut lines = String::new();
    for site in ["store-1", "store-2"] {
        assert_matches!(answer(three.any(), "PUT", &format!("sites/{site}"), Some(json!({}))).0, 200 | 201);
        for n in 0..TWINS / 2 {
            let twin =
                json!({"id": format!("{site}-{n}"), "site": site, "tags": {"kind": "label"}, "desired": {"price": 1}});
            writeln!(lines, "{twin}").unwrap();
        }
    }
    let file = three.folder.path().join("labels.ndjson");
    std::fs::write(&file, lines).unwrap();
    let imported = twinctl(three.folder.path(), three.any(), &["import", file.to_str().unwrap()]);
    assert!(imported.contains(&format!("{TWINS} of {TWINS}")), "{imported}");

    let change = json!({"id": "prices", "where": "tags.kind = 'label'", "desired": {"price": 2}, "settle": "PT0S"});
    let (status, begun) = answer(three.any(), "POST", "changes", Some(change.clone()));
    assert_matches!(status, 200 | 201, "{begun}");
    for _ in 0..2 {
        // Kills the leader in the middle of the change, unless the machine is so busy that the change finishes first.
        let poll = || answer(three.any(), "GET", "changes/prices", None).1;
        wait_for("the change is in progress", poll, |change| change["counts"]["pending"].as_u64() > Some(0));
        let active = three.active();
        three.members[active].kill();
        let other = three.members[(active + 1) % 3].process();
        assert_eq!(
            answer(other, "POST", "changes", Some(change.clone())).0,
            200,
            "repeating the request must return the same change"
        );
        three.start_again(active);
        three.wait_until_healthy();
    }
    let poll = || answer(three.any(), "GET", "changes/prices?by=site", None).1;
    // The change's `counts` may lag a few seconds behind its `state`.
    let is_over = |change: &Value| change["state"] == "completed" && change["counts"]["pending"] == TWINS;
    let change = wait_for("all twins are changed", poll, is_over);
    assert_eq!(change["sites"].as_array().map(Vec::len), Some(2));
    let query = "SELECT properties.desired.$version AS version, COUNT() AS twins FROM devices WHERE properties.desired.price = 2 \
                    GROUP BY properties.desired.$version";
    let (status, answered) = answer(three.any(), "POST", "query", Some(json!({"query": query})));
    let expected: Value = json!([{"version": 2, "twins": TWINS}]);
    assert_eq!((status, &answered["items"]), (200, &expected), "each twin is changed once");
}
