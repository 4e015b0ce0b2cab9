//! Tests that acknowledged events and alarms reach a reconnecting observer, even after the node was killed.

use std::assert_matches;
use std::io::BufRead as _;
use std::time::Duration;

use serde_json::{Value, json};
use twin_core::alarm::Severity;
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options};
use twin_node_harness::http::Request;
use twin_testkit::blocking::wait_for;

use crate::cluster::reporting::addresses;
use crate::cluster::three::Three;
use crate::mqtt::Node;
use crate::mqtt::client::Client;
use crate::process::{Twind, twind};
use crate::restored::{back_up, restore};

/// An event stream client that tracks the last event id, as browsers do.
struct Observer {
    lines: Box<dyn Iterator<Item = String>>,
    /// The last event id received.
    id: String,
}

impl Observer {
    /// Connects with `id` as `Last-Event-ID`, retrying until the node responds with 200. An empty id starts a new
    /// stream.
    fn resume(node: &Twind, path: &str, id: &str) -> Self {
        let request = Request::api("GET", path, &node.token).header("Last-Event-ID", id).keep_alive();
        let connect = || request.open(node.door.connect(Duration::from_secs(120)).unwrap());
        let served = wait_for("an observer is served", connect, |response| {
            response.as_ref().is_ok_and(|response| response.status == 200)
        });
        Self { lines: Box::new(served.unwrap().lines().map_while(Result::ok)), id: id.to_owned() }
    }

    /// The kind and data of the next event.
    fn next(&mut self) -> (String, Value) {
        self.try_next().expect("the stream continues")
    }

    /// Like `next`, but returns `None` if the stream has ended, possibly in the middle of a line.
    fn try_next(&mut self) -> Option<(String, Value)> {
        let mut kind = String::new();
        loop {
            let line = self.lines.next()?;
            if let Some(id) = line.strip_prefix("id: ") {
                id.clone_into(&mut self.id);
            } else if let Some(event) = line.strip_prefix("event: ") {
                event.clone_into(&mut kind);
            } else if let Some(data) = line.strip_prefix("data: ") {
                return Some((kind, serde_json::from_str(data).ok()?));
            }
        }
    }

    /// Waits for the first event id, and returns it.
    fn first_id(self) -> String {
        self.try_first_id().expect("the stream continues")
    }

    /// Waits for the first event id. Returns `None` if the stream ends first.
    fn try_first_id(mut self) -> Option<String> {
        while self.id.is_empty() {
            let line = self.lines.next()?;
            line.strip_prefix("id: ").unwrap_or_default().clone_into(&mut self.id);
        }
        Some(self.id)
    }

    /// Checks that the next event is a `reset` with this reason and with `eventsFollow` set, meaning that the missed
    /// events are replayed next.
    fn expect_reset(&mut self, reason: &str) {
        self.expect_reset_with(reason, true);
    }

    fn expect_reset_with(&mut self, reason: &str, events_follow: bool) {
        assert_eq!(self.next(), ("reset".to_owned(), json!({ "reason": reason, "eventsFollow": events_follow })));
    }

    /// The kinds and payloads of the next `count` events or alarms.
    fn payloads(&mut self, count: usize) -> Vec<(String, Value)> {
        let received = (0..count).map(|_| self.next());
        received.map(|(kind, mut data)| (kind, data["payload"].take())).collect()
    }
}

fn ticks(numbers: impl IntoIterator<Item = u64>) -> Vec<(String, Value)> {
    numbers.into_iter().map(|number| ("event".to_owned(), json!(number))).collect()
}

#[twin_sim_kernel::test]
fn acked_events_are_replayed_to_reconnecting_observers_after_kill() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let keys = ["lamp-7", "door-1"].map(|device| node.register(device));
    let first_id = Observer::resume(&node.twind, "events", "").first_id();
    let publish_ticks = |node: &Node, numbers: std::ops::RangeInclusive<u64>| {
        let mut lamp = Client::signed_in(node, "lamp-7", &keys[0], true);
        let mut door = Client::signed_in(node, "door-1", &keys[1], true);
        for number in numbers {
            let (client, device) = if number % 2 == 0 { (&mut door, "door-1") } else { (&mut lamp, "lamp-7") };
            client.publish(&format!("twins/{device}/events/tick"), number.to_string());
        }
    };
    publish_ticks(&node, 1..=6);
    let node = node.kill_and_start();
    publish_ticks(&node, 7..=8);
    let node = node.kill_and_start();

    let mut all = Observer::resume(&node.twind, "events?site=default", &first_id);
    all.expect_reset("restarted");
    assert_eq!(all.payloads(3), ticks(1..=3));
    // An observer that was disconnected during the replay resumes from its last id.
    let mut rest = Observer::resume(&node.twind, "events", &all.id);
    rest.expect_reset("too-old");
    assert_eq!(rest.payloads(5), ticks(4..=8));
    // Filters and authentication apply to replayed events as they do to live ones.
    let mut of_door = Observer::resume(&node.twind, "events?prefix=door-", &first_id);
    of_door.expect_reset("restarted");
    assert_eq!(of_door.payloads(4), ticks([2, 4, 6, 8]));
    let mut of_lamp = Observer::resume(&node.twind, "twins/lamp-7/events", &first_id);
    of_lamp.expect_reset("restarted");
    assert_eq!(of_lamp.payloads(4), ticks([1, 3, 5, 7]));
    let mut of_path = Observer::resume(&node.twind, "events?path=/reported", &first_id);
    of_path.expect_reset("restarted");
    node.twind.send(Request::new("GET /api/v1/events").header("Last-Event-ID", &first_id)).expect(401);

    // After the replay, the observers receive live events, each once.
    publish_ticks(&node, 9..=10);
    let of = |observer: &mut Observer, numbers: &[u64]| {
        let mut received = Vec::new();
        while received.len() < numbers.len() {
            let (kind, data) = observer.next();
            assert_matches!(&*kind, "event" | "attached" | "detached" | "gateway" | "availability", "{kind}: {data}");
            received.extend(data["payload"].as_u64());
        }
        assert_eq!(received, numbers);
    };
    of(&mut all, &[4, 5, 6, 7, 8, 9, 10]);
    of(&mut rest, &[9, 10]);
    of(&mut of_door, &[10]);
    of(&mut of_lamp, &[9]);
    // An observer that promptly reconnects to the same node gets the missed event without a reset.
    publish_ticks(&node, 11..=11);
    of(&mut Observer::resume(&node.twind, "events", &rest.id), &[11]);
}

#[test]
fn restored_or_recovered_cluster_resets_observers_without_replay() {
    let dir = tempfile::tempdir().unwrap();
    let (old, backup) = (dir.path().join("old"), dir.path().join("backup"));
    let node = Node::start(&old);
    let key = node.register("lamp-7");
    let first_id = Observer::resume(&node.twind, "events", "").first_id();
    Client::signed_in(&node, "lamp-7", &key, true).publish("twins/lamp-7/events/tick", "1");
    back_up(&node.twind, &backup);
    node.twind.kill();
    restore(&backup, &dir.path().join("restored"), &[]).unwrap();
    let recovered = dir.path().join("recovered");
    let recovery = twind(&["recover", "--data-dir"]).arg(&old).arg("--to").arg(&recovered).output().unwrap();
    assert!(recovery.status.success(), "{recovery:?}");
    for new in ["restored", "recovered"] {
        let node = Node::start(&dir.path().join(new));
        let mut lamp = Client::signed_in(&node, "lamp-7", &key, true);
        // This event is not retained for replay, because the new cluster has had no observer yet.
        lamp.publish("twins/lamp-7/events/tick", "2");
        let mut observer = Observer::resume(&node.twind, "twins/lamp-7/events", &first_id);
        observer.expect_reset_with("restarted", false);
        lamp.publish("twins/lamp-7/events/tick", "3");
        assert_eq!(observer.payloads(1), ticks([3]), "{new}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acked_events_and_alarms_survive_failover_and_replay_through_any_node() {
    let mut three = Three::start();
    let credentials = three.admit_gateway("g");
    let state = tempfile::tempdir().unwrap();
    let gateway = Gateway::open(Options::new(addresses(&three), credentials, state.path())).unwrap();
    let shelf = TwinId::new("shelf").unwrap();
    gateway.attach(&shelf).unwrap();
    let first = gateway.event(&shelf, "tick", &json!(0)).await.unwrap();
    first.acked().await.unwrap();
    let first_id = || Observer::resume(three.any(), "twins/shelf/events", "").try_first_id();
    let first_id = wait_for("an observer has an event id", first_id, Option::is_some).unwrap();
    let mut sent = Vec::new();
    for number in 1..=4 {
        for at in 0..3 {
            let payload = json!([number, at]);
            gateway.event(&shelf, "tick", &payload).await.unwrap().acked().await.unwrap();
            sent.push(("event".to_owned(), payload));
        }
        let payload = json!({ "number": number });
        gateway.alarm(&shelf, "door", Severity::Major, &payload).await.unwrap().acked().await.unwrap();
        sent.push(("alarm".to_owned(), payload));
        if number % 2 == 0 {
            let active = three.active();
            three.members[active].kill();
            // The next events are acknowledged by another node.
            wait_for("another node is active", || three.active(), |now| *now != active);
            three.start_again(active);
            three.wait_until_healthy();
        }
    }
    for member in &three.members {
        // Retried, because another change of leader ends the stream.
        let receive = || {
            let mut observer = Observer::resume(member.process(), "twins/shelf/events", &first_id);
            let (reset, mut rest) = (observer.try_next()?, Vec::new());
            assert_eq!((&*reset.0, &reset.1["reason"]), ("reset", &json!("restarted")));
            while rest.len() < sent.len() {
                let (kind, mut data) = observer.try_next()?;
                rest.push((kind, data["payload"].take()));
            }
            Some(rest)
        };
        let received = wait_for(&format!("all events arrive through {}", member.name), receive, Option::is_some);
        assert_eq!(received.unwrap(), sent, "through {}", member.name);
    }
}
