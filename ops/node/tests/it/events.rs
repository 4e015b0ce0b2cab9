//! Server-sent events.

use serde_json::json;
use twin_core::command::{CommandAnswer, MessageSender, TwinCommand};
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::numbers::{Boot, OutboxId, Seq, Stay};
use twin_core::value::Value;
use twin_node::NodeOptions;
use twin_node_harness::client_of;

use crate::temp_node::{NO_TIMEOUT, TempNode, start_in};

/// A lowered limit on open event streams, so that tests can reach it easily.
const OBSERVER_LIMIT: usize = 16;

async fn with_low_observer_limit() -> TempNode {
    TempNode::start_with(|options| NodeOptions { observers_max: OBSERVER_LIMIT, ..options }).await
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn observers_receive_committed_changes_filtered_by_site_or_twin() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("sites/a", json!({})).expect(201);
    let (mut all, mut of_a) = (client.observe("events"), client.observe("events?site=a"));
    client.put("twins/x", json!({})).expect(201);
    client.put("twins/y", json!({"site": "a"})).expect(201);
    client.patch("twins/y", json!({"desired": {"p": 1}})).expect(200);

    let (kind, data) = of_a.next();
    assert_eq!((kind.as_str(), data["deviceId"].as_str()), ("created", Some("y")));
    let (kind, data) = of_a.next();
    assert_eq!(kind, "desired");
    assert_eq!(data["version"], 2);
    assert_eq!(data["ops"], json!([{"op": "set", "path": "/p", "value": 1}]));
    assert_eq!(all.next().1["deviceId"], "x");

    let mut of_y = client.observe("twins/y/events");
    client.patch("twins/x", json!({"tags": {"t": 1}})).expect(200);
    client.patch("twins/y", json!({"tags": {"t": 1}})).expect(200);
    let (kind, data) = of_y.next();
    assert_eq!((kind.as_str(), data["deviceId"].as_str()), ("tags", Some("y")));
    client.get("twins/none/events").problem(404);
    client.get("events?site=%2F").problem(400);

    // Shutting down the node ends the open streams instead of waiting for them.
    world.node.shutdown().await;
    while !of_y.line().is_empty() {}
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn observers_are_bounded() {
    let world = with_low_observer_limit().await;
    let client = world.client();
    let open: Vec<_> = (0..OBSERVER_LIMIT).map(|_| client.observe("events")).collect();
    assert_eq!(client.get("events").problem(429), "busy");
    drop(open);
    world.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_thousand_observers_receive_a_change_and_other_clients_are_served() {
    // The open file limit must cover both ends of each connection, and the other tests in this process.
    let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")?.split_whitespace().next());
    if files.and_then(|files| files.parse::<u64>().ok()).is_none_or(|files| files < 10_000) {
        return twin_visible_skip::skipped("2,000 observers: `ulimit -n` is below 10,000");
    }
    let world = TempNode::start().await;
    let client = world.client();
    let mut open: Vec<_> = (0..2_000).map(|_| client.observe("events")).collect();
    assert_eq!(client.get("events").problem(429), "busy");
    client.put("twins/t", json!({})).expect(201);
    for events in &mut open {
        assert_eq!(events.next().0, "created");
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn resumed_observer_receives_many_missed_events_exactly_once() {
    let world = TempNode::start().await;
    let client = world.client();
    let mut stays = client.observe("events");
    let begun = stays.next_id();
    crate::batch_stream::register(&world.node, "t", 300).await;
    let mut back = client.observe_after("events", &begun);
    client.put("twins/last", json!({})).expect(201);
    for _ in 0..=300 {
        assert_eq!((back.next(), &back.id), (stays.next(), &stays.id));
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn closed_event_streams_free_their_slots_within_retry_after() {
    let world = with_low_observer_limit().await;
    let client = world.client();
    for round in 0..2 {
        let open: Vec<_> = (0..OBSERVER_LIMIT).map(|_| client.observe("events")).collect();
        let refused = client.get("events");
        assert_eq!(refused.problem(429), "busy", "round {round}");
        drop(open);
        let after: u64 = refused.header("retry-after").unwrap().parse().unwrap();
        assert!(after <= 4, "{after}");
        // Measure the timeout (`Retry-After` plus one second) in polls rather than elapsed time, so that a stalled
        // machine does not fail the test.
        let mut polls_left = (after + 1) * 50;
        while client.metric::<u64>("twinmesh_observers") > 0 {
            assert!(polls_left > 0, "their places are not free after {after} s");
            polls_left -= 1;
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn head_request_uses_no_observer_slot() {
    let world = with_low_observer_limit().await;
    let client = world.client();
    client.put("twins/t", json!({})).expect(201);
    // Leave capacity for exactly the two observers below.
    let mut open: Vec<_> = (2..OBSERVER_LIMIT).map(|_| client.observe("events")).collect();
    for path in ["events", "twins/t/events"] {
        // Keep the connections of the HEAD requests open.
        let heads: Vec<_> = (0..3).map(|_| client.open("HEAD", path)).collect();
        for head in &heads {
            assert_eq!(head.status, 200);
            assert_eq!(head.header("content-type"), Some("text/event-stream"), "{head:?}");
        }
        open.push(client.observe(path));
        drop(heads);
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn resumed_observer_receives_missed_events_before_new_ones() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("twins/t", json!({})).expect(201);
    let mut events = client.observe("events");
    let begun = events.next_id();
    client.patch("twins/t", json!({"desired": {"n": 1}})).expect(200);
    assert_eq!(events.next().1["version"], 2);
    let heard = events.id.clone();
    drop(events);
    for n in 2..=3 {
        client.patch("twins/t", json!({"desired": {"n": n}})).expect(200);
    }
    let (mut again, mut from_the_first) =
        (client.observe_after("events", &heard), client.observe_after("twins/t/events", &begun));
    client.patch("twins/t", json!({"desired": {"n": 4}})).expect(200);
    let versions = |events: &mut crate::http::Events, count: usize| -> Vec<_> {
        (0..count).map(|_| events.next()).map(|(kind, data)| (kind, data["version"].as_u64().unwrap())).collect()
    };
    let desired =
        |versions: std::ops::RangeInclusive<u64>| -> Vec<_> { versions.map(|v| ("desired".to_owned(), v)).collect() };
    assert_eq!(versions(&mut again, 3), desired(3..=5));
    assert_eq!(versions(&mut from_the_first, 4), desired(2..=5));
    assert_eq!(again.id, from_the_first.id);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn unresumable_event_id_gets_a_reset_event() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_in(dir.path()).await;
    let heard = client_of(&node).observe("events").next_id();
    node.shutdown().await;
    let node = start_in(dir.path()).await;
    let client = client_of(&node);
    // An event id of only two parts, which does not record which device events the observer has received.
    let two_parts = heard.split('-').take(2).collect::<Vec<_>>().join("-");
    for (id, reason, events_follow) in [
        (heard.as_str(), "restarted", true),
        (&two_parts, "restarted", false),
        ("nonsense", "unknown", false),
        ("7", "unknown", false),
    ] {
        let mut events = client.observe_after("events", id);
        let (kind, data) = events.next();
        let expected = json!({"reason": reason, "eventsFollow": events_follow});
        assert_eq!((kind.as_str(), &data), ("reset", &expected), "{id}");
        // The reset event's id was issued after the restart, so a stream can resume from it.
        client.put(&format!("twins/of-{id}"), json!({})).expect(201);
        let mut again = client.observe_after("events", &events.id);
        assert_eq!((again.next().0.as_str(), events.next().0.as_str()), ("created", "created"));
    }
    node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn event_stream_is_filtered_by_prefix_and_path() {
    let world = TempNode::start().await;
    let client = world.client();
    let mut place = client.observe("events?prefix=label-&path=/desired/price");
    for id in ["label-1", "screen-1"] {
        client.put(&format!("twins/{id}"), json!({})).expect(201);
        client.patch(&format!("twins/{id}"), json!({"desired": {"unit": "kg"}, "tags": {"a": 1}})).expect(200);
        client.patch(&format!("twins/{id}"), json!({"desired": {"price": 2}})).expect(200);
    }
    client.delete("twins/label-1").expect(204);
    assert_eq!(place.next().0, "created");
    let (kind, data) = place.next();
    assert_eq!((kind.as_str(), &data["deviceId"], &data["version"]), ("desired", &json!("label-1"), &json!(3)));
    assert_eq!(place.next().0, "deleted");
    let told = place.id.clone();
    // Events that are filtered out still advance the stream's position. An idle stream sends its position as an id
    // without an event.
    client.put("twins/screen-2", json!({})).expect(201);
    // The stream may repeat its previous id first.
    assert!((0..5).any(|_| place.next_id() != told));
    client.get("events?path=price").problem(400);
    client.get("twins/screen-1/events?prefix=a").problem(400);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn event_stream_is_filtered_by_a_where_condition() {
    let world = TempNode::start().await;
    let client = world.client();
    for (id, kind) in [("a", "screen"), ("b", "label"), ("c", "label")] {
        client.put(&format!("twins/{id}"), json!({"tags": {"kind": kind}})).expect(201);
    }
    let mut labels = client.observe("events?where=tags.kind+%3D+'label'+AND+deviceId+!%3D+'c'");
    for id in ["a", "c", "b"] {
        client.patch(&format!("twins/{id}"), json!({"desired": {"price": 1}})).expect(200);
    }
    let (kind, data) = labels.next();
    assert_eq!((kind.as_str(), data["deviceId"].as_str()), ("desired", Some("b")));
    for refused in ["desired.price+%3D+1", "tags.kind+%3D"] {
        assert_eq!(client.get(&format!("events?where={refused}")).problem(400), "bad-question", "{refused}");
    }
    world.node.shutdown().await;
}

/// Returns the sequence number in an event id.
fn number(id: &str) -> u64 {
    id.split('-').nth(1).unwrap().parse().unwrap()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn slow_observer_gets_the_count_of_missed_events_and_can_replay_them() {
    /// Enough events to exceed an observer's maximum lag (8,192 events). At `EVENT_BYTES` each, they also overflow the
    /// socket buffers of both ends.
    const EVENTS: usize = 16_000;
    const EVENT_BYTES: usize = 500;
    let world = TempNode::start_with_unread_timeout(NO_TIMEOUT).await;
    let client = world.client();
    client.put("twins/t", json!({})).expect(201);
    let mut events = client.observe_narrowly("events");
    let begun = events.next_id();
    let text = "x".repeat(EVENT_BYTES);
    let (mut told, mut missed, mut last) = (0, 0, number(&begun));
    let mut before_the_gap = None;
    let mut hear = || {
        let (kind, data) = events.next();
        if kind == "lagged" {
            let id = if events.id.is_empty() { begun.clone() } else { events.id.clone() };
            before_the_gap.get_or_insert((id, data["missed"].as_u64().unwrap()));
            missed += data["missed"].as_u64().unwrap();
            last += data["missed"].as_u64().unwrap();
        } else {
            told += 1;
            last += 1;
            let heard = (kind.as_str(), number(&events.id));
            assert_eq!(heard, ("desired", last), "what it was not told it was told that it missed");
        }
        told + missed
    };
    for batch in 0..EVENTS / 500 {
        let line = |n: usize| json!({"id": "t", "desired": {"n": format!("{batch} {n} {text}")}}).to_string();
        let lines = (0..500).map(line).collect::<Vec<_>>().join("\n");
        let ndjson = [("Content-Type", "application/x-ndjson")];
        client.send("POST", "twins:batchUpdate", &ndjson, Some(lines.as_bytes())).expect(200);
        // Read only one event per 500 produced, so that the observer falls behind.
        hear();
    }
    while hear() < EVENTS as u64 {}
    println!("{told} told, {missed} missed");
    let (heard, gap) = before_the_gap.expect("it was told of a gap");
    // An observer that resumes from the id before the gap gets all missed events.
    let mut again = client.observe_after("events", &heard);
    for n in 1..=gap + 1 {
        assert_eq!(again.next().0, "desired");
        assert_eq!(number(&again.id), number(&heard) + n);
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn slow_observer_misses_no_acknowledged_device_event() {
    /// Enough events to overflow both the node's 32 MiB of memory for observers and the socket buffers. The payloads
    /// consist of numbers, which take many times more space in memory than as text.
    const EVENTS: i64 = 600;
    const NUMBERS: usize = 10_000;
    let world = TempNode::start_with_unread_timeout(NO_TIMEOUT).await;
    let client = world.client();
    client.put("twins/t", json!({})).expect(201);
    let mut events = client.observe_narrowly("events");
    events.next_id();
    let gateway = GatewayId { site: SiteId::default_site(), name: GatewayName::new("g").unwrap() };
    let sender = MessageSender { gateway, outbox: OutboxId([1; 16]), stay: Stay { boot: Boot::new(1), counter: 1 } };
    let twin = TwinId::new("t").unwrap();
    let tell = |number: i64| {
        let (seq, payload) = (Seq::new(number.unsigned_abs()), Value::Array(vec![number.into(); NUMBERS]).into());
        let (sender, boot, name) = (sender.clone(), Boot::new(1), "tick".to_owned());
        world.node.cluster().call(
            &twin,
            TwinCommand::Event { sender, boot, seq, name, payload, provenance: <_>::default() },
            4 * NUMBERS,
        )
    };
    let (mut heard, mut gaps) = (0, 0);
    let mut hear = || {
        let (kind, data) = events.next();
        if kind == "lagged" {
            gaps += 1;
            return heard;
        }
        let number = data["payload"][0].as_i64().unwrap();
        assert_eq!((kind.as_str(), heard + 1), ("event", number), "each comes in its order, after {gaps} gaps");
        heard = number;
        heard
    };
    for number in 1..=EVENTS {
        assert_eq!(tell(number).await, Ok(CommandAnswer::Done));
        // Read only one event per 20 produced, so that the observer falls behind.
        if number % 20 == 0 {
            hear();
        }
    }
    while hear() < EVENTS {}
    assert!(gaps > 0, "it was told of a gap in what else happened");
    world.node.shutdown().await;
}
