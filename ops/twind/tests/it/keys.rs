//! Tests idempotency keys when the node is killed before it responds.

use std::time::{Duration, Instant};

use serde_json::json;
use twin_node_harness::http::Request;

use crate::process::{TIMEOUT, Twind};

fn request(node: &Twind, round: u64) -> Request {
    let request = Request::api("PATCH", "twins/t", &node.token).json(&json!({"desired": {"n": round}}));
    request.header("Idempotency-Key", format!("\"round-{round}\""))
}

/// Retries the change. Returns whether the node had already applied it, and the `Idempotency-Outcome` header.
fn retry(node: &Twind, round: u64) -> (bool, String) {
    let answer = node.send(request(node, round)).expect(200);
    (answer.header("idempotency-replayed") == Some("true"), answer.header("idempotency-outcome").unwrap().to_owned())
}

fn desired(node: &Twind) -> (u64, u64) {
    let desired = node.expect(200, "GET", "twins/t/desired", None);
    (desired["n"].as_u64().unwrap(), desired["$version"].as_u64().unwrap())
}

#[test]
fn retried_change_applies_once_when_node_is_killed_before_responding() {
    const OTHER: u64 = 1_000_000;
    let dir = tempfile::tempdir().unwrap();
    let mut node = Twind::start(dir.path());
    node.expect(201, "PUT", "twins/t", Some(json!({"desired": {"n": 0}})));
    let mut survived = 0;
    // Eight rounds, because a twin remembers eight idempotency keys and all keys are retried at the end.
    for round in 1..=8 {
        let (_, before) = desired(&node);
        let _unanswered = request(&node, round).write(node.door.connect(TIMEOUT).unwrap()).unwrap();
        // Across the rounds, the delay before the kill grows from zero to longer than a commit takes.
        let until = Instant::now() + Duration::from_micros(700 * (round - 1));
        while Instant::now() < until {
            std::hint::spin_loop();
        }
        node.kill();
        node = Twind::start(dir.path());
        let (replayed, outcome) = retry(&node, round);
        survived += u64::from(replayed);
        assert_eq!(
            desired(&node),
            (round, before + 1),
            "the change applies once, whether the kill came before or after it"
        );
        // Another client writes. Retrying the change must not undo that write, even after another kill.
        node.expect(200, "PATCH", "twins/t", Some(json!({"desired": {"n": OTHER + round}})));
        assert_eq!(retry(&node, round), (true, outcome.clone()));
        node.kill();
        node = Twind::start(dir.path());
        assert_eq!(retry(&node, round), (true, outcome));
        assert_eq!(desired(&node), (OTHER + round, before + 2));
    }
    println!("{survived} of 8 changes survived the node that did not answer");
    for round in 1..=8 {
        assert!(retry(&node, round).0, "round {round}");
    }
    assert_eq!(desired(&node), (OTHER + 8, 17));
    node.kill();
}
