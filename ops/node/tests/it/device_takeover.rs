//! Tests which gateway serves a device after a box is lost, replaced or reconnected. The boxes and the node share a
//! clock that the tests advance.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use twin_core::ids::TwinId;
use twin_core::limits::TAKEOVER_AFTER;
use twin_gateway::{Credentials, Gateway, Options, TwinLink, WaitingDevice};
use twin_testkit::AheadClock;
use twin_wires::{PartitionKind, TestNetwork};

use crate::http::Client;
use crate::polling::until;
use crate::temp_node::TempNode;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A node with the site `store`, to which the tests add gateways.
struct Shop {
    world: TempNode,
    client: Client,
    clock: Arc<AheadClock>,
}

impl Shop {
    async fn open() -> Self {
        let clock = Arc::new(AheadClock::default());
        let world = TempNode::start_with_clock(clock.clone()).await;
        let client = world.client();
        client.put("sites/store", json!({"enrolment": "open"})).expect(201);
        Self { world, client, clock }
    }

    fn gateway(&self, credentials: &Credentials, state: &Path) -> Gateway {
        let node = self.world.node.quic_addr().to_string();
        let mut options = Options::new(node, credentials.clone(), state);
        options.clock = self.clock.clone();
        Gateway::open(options).unwrap()
    }

    /// Stops the gateway, and waits until the node has no session left.
    async fn unplug(&self, gateway: Gateway) {
        gateway.shutdown().await;
        until(|| self.client.metric::<u64>("twinmesh_gateway_sessions"), |sessions| *sessions == 0);
    }

    fn reported(&self, twin: &TwinId, property: &str) -> Value {
        self.client.get(&format!("twins/{twin}")).expect(200).json()["properties"]["reported"][property].clone()
    }
}

fn id(text: &str) -> TwinId {
    TwinId::new(text).unwrap()
}

fn folder() -> TempDir {
    tempfile::tempdir().unwrap()
}

/// Attaches a device, reports a price and waits for the acknowledgement.
async fn example(gateway: &Gateway, twin: &TwinId, price: f64) {
    gateway.attach(twin).unwrap();
    let receipt = gateway.report(twin, &json!({"price": price, "currency": "EUR"})).await.unwrap();
    tokio::time::timeout(WAIT_TIMEOUT, receipt.acked()).await.expect("the report is acked").unwrap();
}

#[track_caller]
fn attached(gateway: &Gateway, twin: &TwinId) -> u64 {
    let link = until(|| gateway.link(twin), |link| matches!(link, TwinLink::Attached(_)));
    let TwinLink::Attached(number) = link else { unreachable!() };
    number.get()
}

#[track_caller]
fn elsewhere(gateway: &Gateway, twin: &TwinId) {
    until(|| gateway.link(twin), |link| matches!(link, TwinLink::Conflict { .. }));
}

/// Waits until the gateway lists the device as waiting, and returns the reason.
#[track_caller]
fn why(gateway: &Gateway, twin: &TwinId) -> String {
    let names = |waiting: &Vec<WaitingDevice>| waiting.iter().any(|device| device.twin == *twin);
    let waiting = until(|| gateway.status().waiting, names);
    waiting.into_iter().find(|device| device.twin == *twin).unwrap().why
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateway_that_lost_its_state_folder_reattaches_its_devices_at_once() {
    let shop = Shop::open().await;
    let credentials = shop.client.add_gateway("store", "g1");
    let (label, listens) = (id("label-1"), id("listens-only"));
    for price in [1.99, 2.99] {
        let state = folder();
        let gateway = shop.gateway(&credentials, state.path());
        gateway.attach(&listens).unwrap();
        example(&gateway, &label, price).await;
        attached(&gateway, &listens);
        assert_eq!(gateway.status().attached, 2);
        gateway.shutdown().await;
    }
    assert_eq!(shop.reported(&label, "price"), 2.99);
    shop.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn replacement_gateway_takes_over_the_devices_of_an_offline_box() {
    let shop = Shop::open().await;
    let (label, listens) = (id("label-1"), id("listens-only"));
    let (old_state, new_state) = (folder(), folder());
    let broken = shop.gateway(&shop.client.add_gateway("store", "g1"), old_state.path());
    broken.attach(&listens).unwrap();
    example(&broken, &label, 1.99).await;
    attached(&broken, &listens);
    shop.unplug(broken).await;

    let gateway = shop.gateway(&shop.client.add_gateway("store", "g2"), new_state.path());
    gateway.attach(&listens).unwrap();
    example(&gateway, &label, 2.99).await;
    // The device `listens` is not taken over yet: g1 may just be restarting, and g2 has no report from this device.
    elsewhere(&gateway, &listens);
    shop.clock.advance(Duration::from_secs(10));
    // The name of the serving gateway arrives in a separate frame, after the refusal.
    until(|| why(&gateway, &listens), |why| why.contains("gateway g1 serves the device"));
    let told =
        || shop.client.get("sites/store").expect(200).json()["gateways"][1]["status"]["devicesElsewhere"].clone();
    until(told, |devices| *devices == 1);
    shop.clock.advance(TAKEOVER_AFTER);
    attached(&gateway, &listens);
    assert_eq!(gateway.status().waiting, []);
    gateway.shutdown().await;
    shop.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn weeks_old_backlog_is_dead_lettered_and_takes_over_no_device() {
    let shop = Shop::open().await;
    let (label, listens) = (id("label-1"), id("listens-only"));
    let (old_state, new_state) = (folder(), folder());
    let credentials = shop.client.add_gateway("store", "g1");
    let old = shop.gateway(&credentials, old_state.path());
    old.attach(&listens).unwrap();
    example(&old, &label, 1.99).await;
    attached(&old, &listens);
    shop.unplug(old).await;
    // Queues reports on the old box while it is offline, before it is taken out of service.
    let offline = Gateway::open_outbox(old_state.path()).unwrap();
    for twin in [&label, &listens] {
        offline.report(twin, &json!({"price": 0.99})).await.unwrap();
    }
    offline.shutdown().await;
    drop(offline);
    shop.clock.advance(TAKEOVER_AFTER);
    let gateway = shop.gateway(&shop.client.add_gateway("store", "g2"), new_state.path());
    gateway.attach(&listens).unwrap();
    example(&gateway, &label, 2.99).await;
    let numbers = (attached(&gateway, &label), attached(&gateway, &listens));

    shop.clock.advance(Duration::from_hours(21 * 24));
    let old = shop.gateway(&credentials, old_state.path());
    old.attach(&label).unwrap();
    old.attach(&listens).unwrap();
    example(&old, &id("new"), 3.99).await;
    until(|| old.status().backlog_messages, |messages| *messages == 0);
    let letters: Vec<String> = old.dead_letters().iter().map(|letter| letter.code.clone()).collect();
    assert_eq!(letters, ["superseded", "superseded"]);
    elsewhere(&old, &label);
    shop.clock.advance(Duration::from_secs(10));
    until(|| why(&old, &listens), |why| why.contains("gateway g2 serves the device"));
    assert_eq!((attached(&gateway, &label), attached(&gateway, &listens)), numbers);
    assert_eq!((shop.reported(&label, "price"), shop.reported(&listens, "price")), (json!(2.99), Value::Null));

    // A fresh report shows that the device is connected to the old box again, so that box takes it over.
    example(&old, &label, 4.99).await;
    elsewhere(&gateway, &label);
    old.shutdown().await;
    gateway.shutdown().await;
    shop.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn takeovers_are_rate_limited_for_a_device_that_two_gateways_hear() {
    let shop = Shop::open().await;
    let label = id("label-1");
    let (one_state, other_state) = (folder(), folder());
    let gateways = [
        shop.gateway(&shop.client.add_gateway("store", "g1"), one_state.path()),
        shop.gateway(&shop.client.add_gateway("store", "g2"), other_state.path()),
    ];
    for gateway in &gateways {
        example(gateway, &label, 1.99).await;
    }
    for second in 0..120 {
        for gateway in &gateways {
            gateway.report(&label, &json!({ "second": second })).await.unwrap();
        }
        shop.clock.advance(Duration::from_secs(1));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let last = |link| match link {
        TwinLink::Attached(number) | TwinLink::Conflict { last: number } => number.get(),
        other => panic!("{other:?}"),
    };
    let attachments =
        until(|| gateways.each_ref().map(|gateway| gateway.link(&label)), |links| !links.contains(&TwinLink::Pending));
    let attachments = attachments.map(last).into_iter().max().unwrap();
    assert!((3..=16).contains(&attachments), "{attachments} in two minutes");
    for gateway in gateways {
        gateway.shutdown().await;
    }
    shop.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateway_that_reconnects_first_after_an_outage_does_not_supersede_the_others_backlog() {
    let shop = Shop::open().await;
    let sessions = |count: u64| until(|| shop.client.metric::<u64>("twinmesh_gateway_sessions"), |open| *open == count);
    let (stayed, moved, states) = (id("stayed"), id("moved"), [folder(), folder()]);
    let (node, lines) = (shop.world.node.quic_addr(), [(); 2].map(|()| TestNetwork::new().unwrap()));
    let [g1, g2] = [0, 1].map(|at| {
        let (line, credentials) =
            (lines[at].to(node).unwrap().to_string(), shop.client.add_gateway("store", ["g1", "g2"][at]));
        let mut options = Options::new(line, credentials, states[at].path());
        options.clock = shop.clock.clone();
        Gateway::open(options).unwrap()
    });
    example(&g1, &stayed, 1.0).await;
    example(&g1, &moved, 1.0).await;
    sessions(2);

    for line in &lines {
        line.cut(node, PartitionKind::BothWays);
    }
    until(|| [&g1, &g2].map(|gateway| gateway.status().connected), |connected| *connected == [false; 2]);
    g2.attach(&stayed).unwrap();
    g2.report(&stayed, &json!({"price": 0})).await.unwrap();
    let mut receipts = Vec::new();
    for price in 2..=20 {
        receipts.push(g1.report(&stayed, &json!({ "price": price })).await.unwrap());
        receipts.push(g1.report(&moved, &json!({ "price": price })).await.unwrap());
        shop.clock.advance(Duration::from_secs(1));
    }
    lines[1].heal();
    until(|| g2.status().connected, |connected| *connected);
    receipts.push(g2.report(&moved, &json!({"price": 21})).await.unwrap());
    g2.attach(&stayed).unwrap();
    shop.clock.advance(Duration::from_secs(10));
    until(|| why(&g2, &moved), |why| why.contains("reports from an outage"));

    lines[0].heal();
    for receipt in receipts {
        tokio::time::timeout(WAIT_TIMEOUT, receipt.acked()).await.expect("the report is acked").unwrap();
    }
    elsewhere(&g2, &stayed);
    g2.attach(&stayed).unwrap();
    example(&g2, &moved, 22.0).await;
    assert_eq!((shop.reported(&stayed, "price"), shop.reported(&moved, "price").as_f64()), (json!(20), Some(22.0)));
    assert_eq!((g1.dead_letters().len(), g2.dead_letters().len()), (0, 0));
    g1.shutdown().await;
    g2.shutdown().await;
    shop.world.node.shutdown().await;
}
