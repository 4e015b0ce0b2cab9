//! Tests requests that are in progress on a node while it hands over leadership.

use std::assert_matches;
use std::io::{BufRead as _, BufReader};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use twin_node_harness::http::{Duplex, Request, Response, write_chunk};
use twin_testkit::blocking::wait_for;

use super::three::{Three, answer};
use crate::process::Twind;

/// A timeout that no step of these tests should reach.
const TIMEOUT: Duration = Duration::from_secs(300);
/// How long a node holds a batch update while there is no leader.
const BATCH_LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout of a `wait=applied` request. No device is connected to apply the change.
const WAIT_TIMEOUT: Duration = Duration::from_secs(100);

/// An open `twins:batchUpdate` stream that changes one twin.
struct Batch(BufReader<Box<dyn Duplex>>);

impl Batch {
    fn open(node: &Twind) -> Self {
        let request =
            Request::api("POST", "twins:batchUpdate", &node.token).chunked("application/x-ndjson").keep_alive();
        Self(BufReader::new(request.write(node.door.connect(TIMEOUT).unwrap()).unwrap()))
    }

    /// Sends an item, and returns the status of its result, or null if the batch has ended.
    fn change(&mut self, value: u64) -> Value {
        let item = json!({"id": "t", "desired": {"v": value}}).to_string() + "\n";
        if write_chunk(self.0.get_mut(), item).is_err() {
            return Value::Null;
        }
        loop {
            let mut line = String::new();
            if !matches!(self.0.read_line(&mut line), Ok(1..)) {
                return Value::Null;
            }
            // Lines that are not JSON objects are the response head and chunk sizes.
            if let Ok(Value::Object(mut result)) = serde_json::from_str(&line) {
                return result.remove("status").unwrap();
            }
        }
    }
}

/// Sets the desired price with `wait=applied` on a new thread, and returns once the change is committed or refused.
/// Joining the thread gives the response.
fn patch_and_wait(node: &Twind, price: u64) -> JoinHandle<Response> {
    let path = format!("twins/t?wait=applied&timeout={}", WAIT_TIMEOUT.as_secs());
    let request = Request::api("PATCH", &path, &node.token).json(&json!({"desired": {"price": price}}));
    let door = node.door.clone();
    let asking = std::thread::spawn(move || request.send(door.connect(TIMEOUT).unwrap()).unwrap());
    let made = || node.request("GET", "twins/t/desired/price", None);
    wait_for("the change is committed or refused", made, |(_, now)| *now == price || asking.is_finished());
    asking
}

/// Calls `begin` on the active node, and then drains that node. Returns the result of `begin`, and the time at which
/// another node was seen to lead.
fn drain_during<T>(three: &Three, begin: impl FnOnce(&Twind) -> T) -> (T, Instant) {
    let active = three.active();
    let (name, node) = (&three.members[active].name, three.members[active].process());
    let begun = begin(node);
    let post_action = |what: &str| three.any().request("POST", &format!("nodes/{name}/{what}"), None).0;
    wait_for("the node is drained", || post_action("drain"), |status| *status == 204);
    wait_for("another node leads", || three.active_of(node), |now| *now != active);
    let since = Instant::now();
    wait_for("the node is resumed", || post_action("resume"), |status| *status == 204);
    (begun, since)
}

#[twin_sim_kernel::test]
fn in_flight_requests_end_promptly_after_leadership_handover() {
    let three = Three::start();
    assert_matches!(answer(three.any(), "PUT", "twins/t", Some(json!({}))).0, 200 | 201);
    // Up to three attempts, because any single one can be slow on a busy machine.
    let is_refused_at_once = || {
        let open = |node: &Twind| {
            let mut batch = Batch::open(node);
            (batch.change(1), batch)
        };
        let ((first, mut batch), since) = drain_during(&three, open);
        let rest: Vec<Value> = (2..5).map(|value| batch.change(value)).collect();
        (first == 200 && rest.iter().all(|status| *status == 503)) && since.elapsed() < BATCH_LEADER_TIMEOUT
    };
    assert!((0..3).any(|_| is_refused_at_once()), "the batch stalled");

    // Retried, because an election just before the change makes the request fail, or makes it wait on a node other than
    // the drained one.
    let is_answered_in_time = |price: u64| {
        let begun = Instant::now();
        let answer = drain_during(&three, |node| patch_and_wait(node, price)).0.join().unwrap();
        println!("after {:?}: {answer:?}", begun.elapsed());
        let is_refused = matches!(answer.status, 503 | 504);
        (!is_refused && begun.elapsed() < WAIT_TIMEOUT).then_some(answer)
    };
    let answer = (1..=3).find_map(is_answered_in_time).expect("the change stalled, or was refused");
    assert_eq!((answer.status, answer.header("wait-outcome")), (202, Some("pending")), "{answer:?}");
    assert_eq!(answer.json()["convergence"]["/price"]["state"], "pending", "{answer:?}");
}
