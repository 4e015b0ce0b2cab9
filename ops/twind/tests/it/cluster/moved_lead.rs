//! Requests that are under way at a node that gives the lead away.

use std::io::{BufRead as _, BufReader};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use twin_node_harness::http::{Duplex, Request, Response, write_chunk};
use twin_testkit::blocking::wait_for;

use super::three::{Three, answer};
use crate::process::Twind;

/// Longer than anything takes here.
const PATIENCE: Duration = Duration::from_secs(300);
/// How long a batch waits for a lead that nobody has.
const BATCH_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a change waits for a device which there is not.
const WAIT_TIMEOUT: Duration = Duration::from_secs(100);

/// A batch of changes of one twin that stays open.
struct Batch(BufReader<Box<dyn Duplex>>);

impl Batch {
    fn open(node: &Twind) -> Self {
        let request =
            Request::api("POST", "twins:batchUpdate", &node.token).chunked("application/x-ndjson").keep_alive();
        Self(BufReader::new(request.write(node.door.connect(PATIENCE).unwrap()).unwrap()))
    }

    /// Sends an item; the status of its result, or null where the batch has ended.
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
            // Others are the head and sizes of chunks.
            if let Ok(Value::Object(mut result)) = serde_json::from_str(&line) {
                return result.remove("status").unwrap();
            }
        }
    }
}

/// Sends a change to a price that waits for its device. The thread gives the answer.
fn waiting(node: &Twind, price: u64) -> JoinHandle<Response> {
    let path = format!("twins/t?wait=applied&timeout={}", WAIT_TIMEOUT.as_secs());
    let request = Request::api("PATCH", &path, &node.token).json(&json!({"desired": {"price": price}}));
    let door = node.door.clone();
    let asking = std::thread::spawn(move || request.send(door.connect(PATIENCE).unwrap()).unwrap());
    let made = || node.request("GET", "twins/t/desired/price", None);
    wait_for("it is made, or refused", made, |(_, now)| *now == price || asking.is_finished());
    asking
}

/// Has the active node give the lead away while something is under way there that was begun before. Also: since when another one leads.
fn drained<T>(three: &Three, begin: impl FnOnce(&Twind) -> T) -> (T, Instant) {
    let active = three.active();
    let (name, node) = (&three.members[active].name, three.members[active].process());
    let begun = begin(node);
    let tell = |what: &str| three.any().request("POST", &format!("nodes/{name}/{what}"), None).0;
    wait_for("it gives the lead away", || tell("drain"), |status| *status == 204);
    wait_for("another one leads", || three.active_of(node), |now| *now != active);
    let since = Instant::now();
    wait_for("it may lead again later", || tell("resume"), |status| *status == 204);
    (begun, since)
}

#[twin_sim_kernel::test]
fn what_is_under_way_does_not_wait_for_the_node_that_gave_the_lead_away() {
    let three = Three::start();
    assert!(matches!(answer(three.any(), "PUT", "twins/t", Some(json!({}))).0, 200 | 201));
    // Several times, as a busy machine may take long for anything once.
    let is_refused_at_once = || {
        let open = |node: &Twind| {
            let mut batch = Batch::open(node);
            (batch.change(1), batch)
        };
        let ((first, mut batch), since) = drained(&three, open);
        let rest: Vec<Value> = (2..5).map(|value| batch.change(value)).collect();
        (first == 200 && rest.iter().all(|status| *status == 503)) && since.elapsed() < BATCH_STALL_TIMEOUT
    };
    assert!((0..3).any(|_| is_refused_at_once()), "the batch stood still");

    // An election just before the change has it refused, or has it wait at another node than the one that is drained.
    let is_answered_in_time = |price: u64| {
        let begun = Instant::now();
        let answer = drained(&three, |node| waiting(node, price)).0.join().unwrap();
        println!("after {:?}: {answer:?}", begun.elapsed());
        let is_refused = matches!(answer.status, 503 | 504);
        (!is_refused && begun.elapsed() < WAIT_TIMEOUT).then_some(answer)
    };
    let answer = (1..=3).find_map(is_answered_in_time).expect("the change stood still, or was refused");
    assert_eq!((answer.status, answer.header("wait-outcome")), (202, Some("pending")), "{answer:?}");
    assert_eq!(answer.json()["convergence"]["/price"]["state"], "pending", "{answer:?}");
}
