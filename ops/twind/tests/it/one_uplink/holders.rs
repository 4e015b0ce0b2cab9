//! Tests pausing and killing the uplink's holder, which runs as a separate process.

use serde_json::json;
use twin_gateway::Lan;

use super::free_address;
use super::network::Network;
use super::store::{UplinkSite, device, lan, report, with_neighbour};
use crate::raw_gateway::{credentials, quic_addr};
use crate::simulator::Simulator;
use crate::tcp_proxy::NodeProxy;

/// The replay rate, in rows per second. At this rate the recording outlasts any test.
const RATE: &str = "20";

fn rising(simulator: &Simulator) {
    let rows: Vec<String> = (1..=100_000).map(|row| format!("{row},{row}\n")).collect();
    simulator.recording("pump.csv", &format!("timestamp,speed\n{}", rows.concat()));
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_apply_once_while_two_gateways_act_as_holder() {
    let mut store = UplinkSite::open(0);
    let simulator = Simulator::new(&store.node, "s", "g0");
    rising(&simulator);
    let address = free_address("127.0.0.9").to_string();
    let old = simulator.start(RATE, &["--lan", &address, "pump.csv"]);
    store.until("g0 holds the uplink", |site| site["uplink"]["holder"] == "g0").await;
    // g1 has no route to the node or to g2, so it can use only g0.
    let network = Network::default();
    store.add(with_neighbour(lan(1), address), Some(free_address("127.0.0.1")));
    let own = free_address("127.0.0.3");
    let advertise = Some(network.wire_to(2, own).await.to_string());
    network.cut(&[1], &[2]);
    let mut advertised = Lan::new(own.to_string());
    advertised.advertise = advertise;
    store.add(advertised, None);
    for gateway in 1..=2 {
        store.wait_for_link(gateway, &json!("via g0")).await;
        store.report(gateway, 1).await;
    }
    old.signal("-STOP");
    let behind = tokio::spawn(report(store.gateways[0].clone(), device(1), 2));
    store.report(2, 2).await;
    store.until("g2 holds the uplink", |site| site["uplink"]["holder"] == "g2").await;
    old.signal("-CONT");
    behind.await.unwrap();
    let speed = || store.node.request("GET", "twins/pump", None).1["properties"]["reported"]["speed"].as_u64().unwrap();
    let before = speed();
    store.until("the old holder reports", |_| speed() > before).await;
    // g1 stops first, because the old holder's shutdown would wait for the gateways that it relays.
    store.gateways[0].shutdown().await;
    old.signal("-TERM");
    assert_eq!(old.ended().code, Some(143));
    let reported = store.node.request("GET", "twins/pump", None).1["properties"]["reported"].clone();
    assert_eq!(reported["$version"], speed() + 1, "{reported}");
    (1..=2).for_each(|gateway| store.assert_reported(gateway, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn uplink_fails_over_on_tcp_when_udp_is_blocked() {
    let mut store = UplinkSite::open(0);
    let node_proxy = NodeProxy::to(quic_addr(&store.node));
    let simulator = Simulator::of(&credentials(&store.node, "s", "g0"), &node_proxy.addr.to_string());
    rising(&simulator);
    let old = simulator.start(RATE, &["--lan", "127.0.0.9:0", "pump.csv"]);
    store.until("g0 holds the uplink", |site| site["uplink"]["holder"] == "g0").await;
    (1..=2).for_each(|gateway| store.add(lan(gateway), Some(node_proxy.addr)));
    for gateway in 1..=2 {
        store.wait_for_link(gateway, &json!("via g0")).await;
    }
    store.all_report(&[1, 2], 1).await;
    drop(old);
    store.all_report(&[1, 2], 2).await;
    let next = store.wait_for_holder_except("g0").await;
    store.wait_for_link(next, &json!("tcp")).await;
    store.all_report(&[1, 2], 3).await;
    (1..=2).for_each(|gateway| store.assert_reported(gateway, 3));
    assert_eq!(store.node.metric("twinmesh_quic_connections_total"), 0);
}
