//! The events of several cells in one stream, at any node.

use std::ops::RangeInclusive;
use std::time::Instant;

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options};
use twin_node_harness::shut_down;

use crate::cells::{WAIT_TIMEOUT, add_gateway, answered, leader, put, refused, report, three};
use crate::cells_moves::move_to;
use crate::http::{Client, Events};
use crate::polling::until;
use crate::site_tokens::token_of;

/// Opens an event stream, retrying until the observed cells have leaders.
fn observe(client: &Client, path: &str, id: &str) -> Events {
    until(|| client.try_observe(path, id), Option::is_some).unwrap()
}

/// Opens an event stream while the cluster has only one cell. Returns the stream, and an event id from which later
/// events can be replayed.
fn observe_only_cell(client: &Client) -> (Events, String) {
    let observed = || {
        let mut events = observe(client, "events", "");
        put(client, "twins/ours", &json!({"tags": {"at": format!("{:?}", Instant::now())}}));
        // The stream ends if the leader changes meanwhile.
        let mut lines = std::iter::repeat_with(|| events.line()).take_while(|line| !line.is_empty());
        let id = lines.find_map(|line| line.strip_prefix("id: ").map(str::to_owned))?;
        lines.find(|line| line.starts_with("event: "))?;
        Some((events, id))
    };
    until(observed, Option::is_some).unwrap()
}

pub(super) async fn press(gateway: &Gateway, numbers: RangeInclusive<u64>) {
    for number in numbers {
        let receipt = gateway.event(&TwinId::new("label").unwrap(), "pressed", &json!(number)).await.unwrap();
        tokio::time::timeout(WAIT_TIMEOUT, receipt.acked()).await.expect("the event is acked").unwrap();
    }
}

/// Reads the stream until the device events numbered `numbers` have arrived in order. Returns the reset events received
/// meanwhile.
#[track_caller]
fn receive(events: &mut Events, numbers: RangeInclusive<u64>) -> Vec<Value> {
    let (mut next, mut resets, begun) = (*numbers.start(), Vec::new(), Instant::now());
    while numbers.contains(&next) {
        let line = events.line();
        assert!(!line.is_empty() && begun.elapsed() < WAIT_TIMEOUT, "event {next} never came; resets: {resets:?}");
        assert_ne!(line, "event: arrival", "marks are not for clients");
        if let Some(id) = line.strip_prefix("id: ") {
            id.clone_into(&mut events.id);
        }
        let Some(data) = line.strip_prefix("data: ") else { continue };
        let data: Value = serde_json::from_str(data).unwrap();
        if let Some(number) = data["payload"].as_u64() {
            // An event may be delivered twice, but none may be skipped.
            assert!(number <= next, "event {number} came before event {next}");
            next = next.max(number + 1);
        } else if data["eventsFollow"].is_boolean() {
            resets.push(data);
        }
    }
    resets
}

#[track_caller]
fn receive_without_loss(events: &mut Events, numbers: RangeInclusive<u64>) {
    let resets = receive(events, numbers);
    assert!(resets.iter().all(|reset| reset["eventsFollow"] == true), "{resets:?}");
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn events_arrive_in_order_across_a_new_cell_site_moves_and_leader_loss() {
    let folder = tempfile::tempdir().unwrap();
    let (mut nodes, mut clients) = three(folder.path()).await;
    let (mut of_only_cell, old_id) = observe_only_cell(&clients[0]);

    let near = if leader(&clients[0], "first") == "n2" { "n3" } else { "n2" };
    let berlin = json!({"name": "berlin", "near": near});
    answered(|| clients[0].post("cells", berlin.clone()), &[201, 400]);
    put(&clients[0], "sites/store", &json!({"enrolment": "open", "place": {"cell": "berlin"}}));
    let credentials = add_gateway(&clients[0]);
    let state = tempfile::tempdir().unwrap();
    let gateway = Gateway::open(Options::new(nodes[0].quic_addr().to_string(), credentials, state.path())).unwrap();
    report(&gateway, &TwinId::new("label").unwrap(), 1).await;
    press(&gateway, 1..=2).await;

    // The stream that was opened with a single cell ends. Resuming from its event id also replays the new cell's
    // events, although that cell had no observer yet.
    let begun = Instant::now();
    while !of_only_cell.line().is_empty() {
        assert!(begun.elapsed() < WAIT_TIMEOUT, "a stream of the first cell alone goes on");
    }
    // Wait until all nodes know the new cell. Otherwise a node could open another single-cell stream.
    until(|| nodes.iter().all(|node| node.cluster().registry().has_further_cells()), |all_know| *all_know);
    let mut live: Vec<Events> = clients.iter().map(|client| observe(client, "events", &old_id)).collect();
    let mut of_store = observe(&clients[1], "events?site=store", "");
    let mut of_label = observe(&clients[2], "twins/label/events", "");
    let mut of_others = observe(&clients[2], "events?prefix=ours", "");
    for (cell, numbers) in [("first", 3..=4), ("berlin", 5..=6), ("first", 7..=8), ("berlin", 9..=10)] {
        move_to(&clients[0], cell);
        press(&gateway, numbers).await;
    }
    for events in &mut live {
        receive_without_loss(events, 1..=10);
    }
    receive(&mut of_store, 3..=10);
    receive(&mut of_label, 3..=10);
    receive_without_loss(&mut observe(&clients[2], "events", &old_id), 1..=10);
    put(&clients[0], "twins/ours", &json!({"tags": {"at": "the end"}}));
    let (kind, data) = of_others.next();
    assert!(kind == "reset" || data["deviceId"] == "ours", "each cell has the filter: {data}");
    assert_eq!(refused(|| clients[1].get("events?site=nowhere"), 404), "site-not-found");
    assert_eq!(refused(|| clients[1].get("twins/nobody/events"), 404), "twin-not-found");

    // Streams served by other nodes survive the loss of a cell's leader. A stream served by the lost node can be
    // resumed at another node with its last event id.
    let leads = leader(&clients[0], "berlin");
    let leads = ["n1", "n2", "n3"].iter().position(|name| *name == leads).unwrap();
    let last_id = live.remove(leads).id;
    nodes.remove(leads).shutdown().await;
    clients.remove(leads);
    press(&gateway, 11..=12).await;
    live.push(observe(&clients[0], "events", &last_id));
    for events in &mut live {
        receive_without_loss(events, 11..=12);
    }

    // Forge an event id that appears to predate a restart of the node, so it is not in the in-memory ring buffer. All
    // events are therefore replayed from stored rows, which also record the site's moves.
    let of_another_start = format!("{:016x}{}", 1, &old_id[16..]);
    receive_without_loss(&mut observe(&clients[1], "events", &of_another_start), 1..=12);
    for id in [format!("1:{old_id},9:{old_id}"), "nonsense".to_owned()] {
        let resets = receive(&mut observe(&clients[1], "events", &id), 1..=12);
        assert_eq!(resets[0], json!({"reason": "unknown", "eventsFollow": false}), "{id}");
    }

    gateway.shutdown().await;
    shut_down(nodes).await;
}

/// Returns the stream's resets and device event numbers, in order and without duplicates, until event `last` arrives or
/// the stream ends.
fn sequence_up_to(mut events: Events, last: u64) -> Vec<String> {
    let (mut sequence, begun) = (Vec::new(), Instant::now());
    while begun.elapsed() < WAIT_TIMEOUT && sequence.last() != Some(&last.to_string()) {
        let line = events.line();
        if line.is_empty() {
            break;
        }
        let Some(data) = line.strip_prefix("data: ") else { continue };
        let data: Value = serde_json::from_str(data).unwrap();
        if data["eventsFollow"].is_boolean() {
            sequence.push("reset".to_owned());
        } else if let Some(number) = data["payload"].as_u64() {
            sequence.push(number.to_string());
        }
    }
    sequence.dedup();
    sequence
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn observer_gets_a_reset_event_in_place_of_events_from_the_sites_time_in_another_cell() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    let admin = &clients[0];
    let (_keeps_events, id) = observe_only_cell(admin);
    answered(|| admin.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    leader(admin, "berlin");
    put(admin, "sites/store", &json!({"enrolment": "open", "place": {"cell": "first"}}));
    let (credentials, state) = (add_gateway(admin), tempfile::tempdir().unwrap());
    let gateway = Gateway::open(Options::new(nodes[0].quic_addr().to_string(), credentials, state.path())).unwrap();
    report(&gateway, &TwinId::new("label").unwrap(), 1).await;
    press(&gateway, 1..=1).await;
    for (cell, number) in [("berlin", 2), ("first", 3)] {
        move_to(admin, cell);
        press(&gateway, number..=number).await;
    }
    // Retry, because a stream ends when the leader changes, and a node may not know yet that the cell was removed.
    let expect_gap = |client: &Client, id: &str| {
        until(|| sequence_up_to(observe(client, "events", id), 3), |heard| *heard == ["reset", "1", "reset", "3"]);
    };

    // A site token observes only the site's current cell. The event id is forged to look as if it predates a failover.
    expect_gap(&token_of(admin, "store", "read"), &format!("{:016x}{}", 1, &id[16..]));
    // An observer of all cells has the same gap once the other cell is removed.
    answered(|| admin.delete("cells/berlin"), &[204, 404]);
    expect_gap(admin, &format!("1:{id},2:{id}"));

    gateway.shutdown().await;
    shut_down(nodes).await;
}
