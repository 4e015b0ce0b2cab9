//! Tests `POST /api/v1/twins:batchUpdate` on a node process that is killed.

use serde_json::{Value, json};
use twin_node_harness::http::{Incoming, Request, tcp, write_chunk};

use crate::process::{TIMEOUT, Twind};

const TWINS: u64 = 100;

/// Streams batch items with increasing `n`, starting at `from`, and kills the node once it has returned `after_results`
/// results. Returns the results that arrived.
fn items_until_killed(node: Twind, after_results: usize, from: u64) -> Vec<Value> {
    let request = Request::api("POST", "twins:batchUpdate", &node.token).chunked("application/x-ndjson").keep_alive();
    let mut to = request.write(tcp(node.door.addr, TIMEOUT).unwrap()).unwrap();
    let reader = to.try_clone().unwrap();
    let sender = std::thread::spawn(move || {
        for n in from.. {
            let line = format!("{}\n", json!({"id": format!("t-{}", n % TWINS), "desired": {"n": n}}));
            if write_chunk(&mut to, line).is_err() {
                return;
            }
        }
    });
    let mut results = Vec::new();
    let mut node = Some(node);
    for result in Incoming::new(reader).unwrap().json_lines() {
        assert_eq!(result["status"], 200, "{result}");
        results.push(result);
        if results.len() >= after_results
            && let Some(node) = node.take()
        {
            node.kill();
        }
    }
    assert!(node.is_none(), "the stream ended by itself");
    sender.join().unwrap();
    results
}

#[test]
fn acknowledged_batch_items_survive_kill() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Twind::start(dir.path());
    for n in 0..TWINS {
        node.expect(201, "PUT", &format!("twins/t-{n}"), Some(json!({})));
    }
    // The highest acknowledged `n` of each twin.
    let mut acknowledged = vec![None; TWINS as usize];
    for round in 0..4 {
        let from = round * 10_000_000;
        let results = items_until_killed(node, 150 + 77 * round as usize, from);
        for (n, result) in (from..).zip(&results) {
            assert_eq!(result["id"], format!("t-{}", n % TWINS), "one result per item, in order");
            acknowledged[(n % TWINS) as usize] = Some(n);
        }
        node = Twind::start(dir.path());
        for (twin, n) in acknowledged.iter().enumerate() {
            let desired = node.expect(200, "GET", &format!("twins/t-{twin}/desired"), None);
            assert!(desired["n"].as_u64() >= *n, "t-{twin}: {desired}, but {n:?} was acknowledged");
        }
    }
    assert!(acknowledged.iter().all(Option::is_some));
    node.kill();
}
