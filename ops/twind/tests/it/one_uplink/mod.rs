//! Tests of stores in which one gateway, the holder, has the uplink and relays the links of the others.

mod cuts;
mod failover;
mod holders;
mod idle;
mod network;
mod no_way_out;
mod own_links;
mod pins;
mod stops;
mod store;
mod wired;

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::process::{Command, Stdio};

use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use twin_gateway::{Gateway, Lan, Options};
use twin_testkit::ports::free_port;
use twin_transports::limits::PROXIED_GATEWAYS_MAX;

pub use self::store::{TIMEOUT, UplinkSite, device, lan, with_neighbour};
use crate::process::Twind;
use crate::raw_gateway::{credentials, quic_addr};
use crate::simulator::{self, Simulator};

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn store_shares_one_uplink_which_fails_over_when_holder_stops() {
    let store = UplinkSite::open(3);
    let holder = store.wait_for_holder(3).await;
    store.until("two links are relayed", |_| store.node.metric("twinmesh_carried_links_open") == 2).await;
    for gateway in 1..=3 {
        store.report(gateway, 1).await;
    }
    let before = store.site()["uplink"]["epoch"].as_u64().unwrap();
    store.gateways[holder - 1].shutdown().await;
    let rest: BTreeSet<usize> = (1..=3).filter(|gateway| *gateway != holder).collect();
    for gateway in &rest {
        store.report(*gateway, 2).await;
    }
    let next = store.wait_for_holder(2).await;
    assert!(rest.contains(&next));
    let uplink = store.site()["uplink"].clone();
    assert!(uplink["epoch"].as_u64().unwrap() > before, "{uplink}");
    for gateway in rest {
        store.report(gateway, 3).await;
        store.assert_reported(gateway, 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_holder_is_replaced_and_uses_new_holder_when_it_resumes() {
    let mut store = UplinkSite::open(0);
    let events = store.node.events();
    // The first gateway is a separate process, so that it can be paused and killed.
    let simulator = Simulator::new(&store.node, "s", "g0");
    simulator.recording("pump.csv", &format!("timestamp,speed\n{}", "1,1\n".repeat(10_000)));
    let holder = simulator.start("1", &["--lan", "127.0.0.9:0", "pump.csv"]);
    store.until("g0 holds the uplink", |site| site["uplink"]["holder"] == "g0").await;
    for gateway in 1..=2 {
        store.add(lan(gateway), None);
        store.wait_for_link(gateway, &json!("via g0")).await;
        store.report(gateway, 1).await;
    }
    holder.signal("-STOP");
    for gateway in 1..=2 {
        store.report(gateway, 2).await;
    }
    let site = store.until("another gateway holds the uplink", |site| site["uplink"]["holder"] != "g0").await;
    assert_eq!(site["uplink"]["why"], "holder-silent", "{site:#}");
    let next = store.wait_for_holder_except("g0").await;
    // Waits for g0's old session to end. If a new session replaced it first, observers would get no event with a null
    // `link`.
    store.wait_for_link(0, &json!(null)).await;
    holder.signal("-CONT");
    store
        .until("g0 connects through the new holder", |site| site["gateways"][0]["link"] == format!("via g{next}"))
        .await;
    drop(holder);
    for gateway in 1..=2 {
        store.report(gateway, 3).await;
        store.assert_reported(gateway, 3);
    }
    // Observers receive an event for each change of the link.
    let mut links = events.filter(|event| event["gateway"] == "g0" && event.get("link").is_some());
    for expected in [json!("direct"), json!(null), json!(format!("via g{next}")), json!(null)] {
        assert!(links.any(|event| event["link"] == expected), "{expected}");
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateway_without_route_to_node_connects_through_neighbour() {
    let mut store = UplinkSite::open(0);
    let address = free_address("127.0.0.2");
    store.add(Lan::new(address.to_string()), None);
    let nowhere = free_address("127.0.0.1");
    store.add(with_neighbour(lan(2), address.to_string()), Some(nowhere));
    store.report(2, 1).await;
    store.wait_for_link(2, &json!("via g1")).await;
    store.assert_reported(2, 1);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn idle_connections_cannot_exhaust_a_proxys_slots() {
    let mut store = UplinkSite::open(0);
    let address = free_address("127.0.0.2");
    store.add(Lan::new(address.to_string()), None);
    store.until("g1 holds the uplink", |site| site["uplink"]["holder"] == "g1").await;
    // A request to relay a link, as encoded by the first release that supported proxies: without the sender's name.
    const CARRY_ME: [u8; 8] = [0, 0, 0, 4, 0x92, 44, 0x91, 0xc3];
    let mut idle = Vec::new();
    for _ in 0..PROXIED_GATEWAYS_MAX {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&CARRY_ME).await.unwrap();
        idle.push(stream);
    }
    store.add(lan(2), None);
    store.report(2, 1).await;
    store.wait_for_link(2, &json!("via g1")).await;
    assert_eq!(store.node.metric("twinmesh_carried_links_total"), 1, "the other connections never reached the node");
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn uplink_fails_over_when_holder_is_removed() {
    let store = UplinkSite::open(3);
    let holder = store.wait_for_holder(3).await;
    assert!(store.node.request("DELETE", &format!("sites/s/gateways/g{holder}"), None).0 < 300);
    let rest: Vec<usize> = (1..=3).filter(|gateway| *gateway != holder).collect();
    for gateway in &rest {
        store.report(*gateway, 1).await;
    }
    assert!(rest.contains(&store.wait_for_holder(2).await));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn unusable_lan_address_is_refused() {
    let store = UplinkSite::open(0);
    let dir = tempfile::tempdir().unwrap();
    let credentials = credentials(&store.node, "s", "g");
    for (lan, word) in [
        (Lan::new("eth0"), "interface:NAME"),
        (Lan::new("10.0.3.11"), "host:port"),
        (with_neighbour(lan(1), "http://x".into()), "host:port"),
    ] {
        let mut options = Options::new(quic_addr(&store.node).to_string(), credentials.clone(), dir.path());
        options.lan = Some(lan);
        let error = Gateway::open(options).unwrap_err().to_string();
        assert!(error.contains(word), "{error}");
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateway_works_without_its_lan_address_and_joins_lan_once_it_can_bind() {
    let mut store = UplinkSite::open(0);
    let taken = TcpListener::bind("127.0.0.2:0").unwrap();
    store.add(Lan::new(taken.local_addr().unwrap().to_string()), None);
    // A documentation address (TEST-NET-1), which the gateway cannot bind.
    store.add(Lan::new("192.0.2.1:7443"), None);
    for gateway in 1..=2 {
        store.report(gateway, 1).await;
        let failure = store.gateways[gateway - 1].status().lan_failure.unwrap();
        assert!(failure.contains("cannot listen on"), "{failure}");
    }
    assert_eq!(store.site()["uplink"]["holder"], json!(null));
    store.until_problem("2 gateways are connected directly. g1: cannot listen on 127.0.0.2:").await;
    drop(taken);
    store.until("g1 holds the uplink", |site| site["uplink"]["holder"] == "g1").await;
    assert_eq!(store.gateways[0].status().lan_failure, None);
    store.add(lan(3), None);
    store.wait_for_link(3, &json!("via g1")).await;
    store.report(1, 2).await;
    store.assert_reported(1, 2);

    // A gateway that cannot listen still uses the proxy.
    store.wait_for_link(2, &json!("via g1")).await;
    store.add(None, None);
    store.until_problem("2 gateways are connected directly. g4: sharing is turned off").await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn invalid_uplink_setting_is_refused_with_pointer_to_field() {
    let store = UplinkSite::open(0);
    for (uplink, status, pointer) in [
        (json!({"mode": "two"}), 422, "/uplink/mode"),
        (json!({"prox": "g1"}), 422, "/uplink/prox"),
        (json!({"proxy": "a b"}), 422, "/uplink/proxy"),
        (json!("one"), 422, "/uplink"),
    ] {
        let (found, problem) = store.node.request("PUT", "sites/s", Some(json!({ "uplink": uplink })));
        assert_eq!((found, problem["pointer"].as_str()), (status, Some(pointer)), "{problem}");
    }
    store.node.expect(404, "PUT", "sites/s", Some(json!({"uplink": {"proxy": "nobody"}})));
    assert_eq!(store.site()["uplink"]["mode"], "one");
}

/// An address on `host` with a port that nothing listens on.
pub fn free_address(host: &str) -> SocketAddr {
    SocketAddr::new(host.parse().unwrap(), free_port())
}

#[test]
fn simulated_store_shares_one_uplink_and_restarts_killed_gateway() {
    let store = tempfile::tempdir().unwrap();
    let node = Twind::start(store.path());
    let state = tempfile::tempdir().unwrap();
    std::fs::write(state.path().join("token"), &node.token).unwrap();
    let mut command = Command::new(simulator::program());
    command.args([
        "store",
        "--cluster",
        node.ready["quic"].as_str().unwrap(),
        "--url",
        node.ready["http"].as_str().unwrap(),
    ]);
    command.args([
        "--site",
        "shop",
        "--gateways",
        "3",
        "--devices",
        "30",
        "--lan",
        "--token-file",
        "token",
        "--state",
        ".",
    ]);
    let mut running = command.current_dir(state.path()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(running.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut until = |what: &str| lines.by_ref().find(|line| line.contains(what)).unwrap_or_else(|| panic!("no {what}"));
    let victim = until("gw-02: process ").rsplit(' ').next().unwrap().to_owned();
    until("3/3 gateways connected  30/30 devices");
    let one = json!({"uplink": {"mode": "one"}});
    node.expect(200, "PUT", "sites/shop", Some(one));
    until("3/3 gateways connected, 2 of them through gw-0");
    let signal =
        |signal: &str, pid: &str| assert!(Command::new("kill").args([signal, pid]).status().unwrap().success());
    signal("-KILL", &victim);
    until("gw-02: signal: 9 (SIGKILL); restarting in 5 s");
    until("gw-02: process ");
    until("3/3 gateways connected, 2 of them through gw-0");
    signal("-TERM", &running.id().to_string());
    until("waiting=0");
    assert!(running.wait().unwrap().success());
}
