//! Tests that event streams resume after a lost connection, a node restart or a restart of the application.

use std::assert_matches;
use std::sync::mpsc::channel;
use std::thread;

use serde_json::Value;
use twin_client::{ApiPath, EventFilter, Events, Method, Notice, Request};

use crate::proxy::{Fault, Proxy};
use crate::world::{TIMEOUT, TestNode, price};

/// Returns the next `count` items of the stream, each a price or a gap. Reads the stream on another thread, so that
/// missing items fail the test instead of hanging it.
fn hear(mut events: Events, count: usize) -> (Vec<String>, Events) {
    let (sender, receiver) = channel();
    thread::spawn(move || {
        let heard = events.by_ref().filter_map(|notice| match notice.unwrap() {
            Notice::Event(event) => Some(event.json::<Value>().unwrap()["ops"][0]["value"].to_string()),
            Notice::Gap(gap) => Some(format!("gap {}", gap.reason)),
            Notice::Reconnecting { .. } => None,
        });
        let heard = heard.take(count).collect();
        sender.send((heard, events)).unwrap();
    });
    receiver.recv_timeout(TIMEOUT).unwrap()
}

fn set_prices(world: &TestNode, prices: impl IntoIterator<Item = u64>) {
    for amount in prices {
        world.client().patch_twin("t", &price(amount)).unwrap();
    }
}

#[test]
fn a_stream_goes_on_after_its_last_event_over_a_broken_connection_and_in_another_client() {
    let world = TestNode::start();
    world.register(&["t"]);
    // A second observer makes the node retain events, however long the stream under test takes to reconnect.
    let _observer = world.client().events(&EventFilter::default(), None).unwrap();
    let proxy = Proxy::start(world.address(), []);
    let events = world.client_at(&proxy.url).events(&EventFilter::default(), None).unwrap();
    set_prices(&world, [2]);
    let (heard, events) = hear(events, 1);
    assert_eq!(heard, ["2"]);

    proxy.cut(world.address(), [Fault::Refuse(502, "", 0)]);
    set_prices(&world, [3, 4, 5]);
    let (heard, events) = hear(events, 2);
    assert_eq!(heard, ["3", "4"]);

    // Price 5 arrived with 3 and 4, but the iterator never returned it, so resuming from `last_id` delivers it.
    let again = world.client().events(&EventFilter::default(), events.last_id()).unwrap();
    assert_eq!(hear(again, 1).0, ["5"]);
}

#[test]
fn a_stream_says_that_it_has_a_gap_when_its_node_was_restarted() {
    let world = TestNode::start();
    world.register(&["t"]);
    let proxy = Proxy::start(world.address(), []);
    let events = world.client_at(&proxy.url).events(&EventFilter::default(), None).unwrap();
    set_prices(&world, [2]);
    let (_, events) = hear(events, 1);
    proxy.cut(world.address(), []);
    let world = world.restart();
    proxy.cut(world.address(), []);
    set_prices(&world, [3]);
    let (heard, events) = hear(events, 1);
    assert_eq!(heard, ["gap restarted"]);
    set_prices(&world, [4]);
    assert_eq!(hear(events, 1).0, ["4"]);
}

#[test]
fn a_stream_that_is_lost_before_it_knows_its_position_has_a_gap() {
    let world = TestNode::start();
    let proxy = Proxy::start(world.address(), [Fault::EmptyStream]);
    let events = world.client_at(&proxy.url).events(&EventFilter::default(), None).unwrap();
    assert_eq!(hear(events, 1).0, ["gap no-position"]);
}

#[test]
fn a_refusal_that_will_not_pass_ends_a_stream() {
    let world = TestNode::start();
    let proxy = Proxy::start(world.address(), [Fault::EmptyStream, Fault::Refuse(401, "unauthorized", 0)]);
    let mut events = world.client_at(&proxy.url).events(&EventFilter::default(), None).unwrap();
    assert_matches!(events.next(), Some(Ok(Notice::Reconnecting { .. })));
    assert!(events.next().unwrap().unwrap_err().is("unauthorized"));
    assert!(events.next().is_none());
}

#[test]
fn a_filter_chooses_the_events() {
    let world = TestNode::start();
    world.register(&["t", "other"]);
    let mut filter = EventFilter::default();
    filter.prefix = Some("t".to_owned());
    filter.path = Some("/desired/price".to_owned());
    filter.condition = Some("site = 'default'".to_owned());
    let client = world.client();
    let events = client.events(&filter, None).unwrap();
    client.patch_twin("other", &price(7)).unwrap();
    client.send(&Request::new(Method::PUT, ApiPath::new("twins/t/tags/aisle")).json(8)).unwrap();
    set_prices(&world, [9]);
    assert_eq!(hear(events, 1).0, ["9"]);
}
