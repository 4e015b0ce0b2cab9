//! Tests gateways that reach the node through a proxy, the gateway that holds their store's uplink.

use std::assert_matches;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::timeout;
use twin_core::ids::GatewayName;
use twin_gateway::{Credentials, Gateway, Lan, Members, Options, Report, Severity, Value};
use twin_transports::codec::{Frame, FrameReader, FrameWriter};
use twin_transports::frames::session::{Proof, StreamClass};
use twin_transports::frames::uplink::{NeighbourAnswer, NeighbourAsked};
use twin_transports::limits::{LAN_FRAME_BYTES_MAX, PROXIED_GATEWAYS_MAX};
use twin_transports::link::Link;

use crate::one_uplink::{TIMEOUT, UplinkSite, device, free_address, lan, with_neighbour};
use crate::raw_gateway::{RawGateway, credentials, hello, quic_addr};
use crate::relay::{Relay, Tampering};
use crate::simulator::Simulator;
use crate::tcp_proxy::NodeProxy;

/// The interval at which a gateway's LAN port is polled.
const ASK_INTERVAL: Duration = Duration::from_millis(20);

/// A store where UDP is blocked: g1 holds the uplink over TCP, and g2 has no route of its own to the node.
async fn by_tcp() -> (UplinkSite, NodeProxy) {
    let mut store = UplinkSite::open(0);
    let node_proxy = NodeProxy::to(quic_addr(&store.node));
    let address = free_address("127.0.0.2").to_string();
    store.add(Lan::new(address.clone()), Some(node_proxy.addr));
    store.wait_for_link(1, &json!("tcp")).await;
    store.until("g1 holds the uplink", |site| site["uplink"]["holder"] == "g1").await;
    store.add(with_neighbour(lan(2), address), Some(free_address("127.0.0.1")));
    store.wait_for_link(2, &json!("via g1")).await;
    (store, node_proxy)
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn proxy_relays_over_tcp_and_then_over_quic_once_udp_is_unblocked() {
    let (store, node_proxy) = by_tcp().await;
    store.report(2, 1).await;
    assert_eq!(store.node.metric("twinmesh_tcp_connections_open"), 1);
    assert_eq!(store.node.metric("twinmesh_quic_connections_total"), 0);
    node_proxy.let_udp_pass();
    store.wait_for_link(1, &json!("direct")).await;
    store.until("the TCP connection is closed", |_| store.node.metric("twinmesh_tcp_connections_open") == 0).await;
    store.report(2, 2).await;
    store.wait_for_link(2, &json!("via g1")).await;
    store.assert_reported(2, 2);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn proxied_gateways_alarm_overtakes_its_backlog() {
    const REPORTS: usize = 3_000;
    /// The number of bytes that the TCP proxy forwards: more than can be in flight ahead of an alarm, but less than a
    /// stream's flow control window.
    const ALLOWED_BYTES: u64 = 160 * 1024;
    let (store, node_proxy) = by_tcp().await;
    let (gateway, shelf) = (&store.gateways[1], device(2));
    store.report(2, 1).await;
    // The first alarm opens the alarm stream.
    let first = gateway.alarm(&shelf, "door", Severity::Warning, &json!({})).await.unwrap();
    timeout(TIMEOUT, first.acked()).await.expect("an ack in time").unwrap();
    node_proxy.allow(0);
    let long = "x".repeat(1_000);
    let report = |number| {
        let text = Value::from(format!("{number}{long}").as_str());
        Report::new(shelf.clone(), Value::Object(Members::from([("long".into(), text)])))
    };
    gateway.report_all((0..REPORTS).map(report).collect()).await.unwrap();
    // The alarm is raised after the backlog was queued, so it has to overtake the backlog.
    let alarm = gateway.alarm(&shelf, "fire", Severity::Critical, &json!({})).await.unwrap();
    node_proxy.allow(ALLOWED_BYTES);
    timeout(TIMEOUT, alarm.acked()).await.expect("the alarm must overtake the backlog").unwrap();
    assert!(gateway.status().backlog_messages > REPORTS as u64 / 2, "{:?}", gateway.status());
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn tampering_by_proxy_ends_session_without_corrupting_reports() {
    let mut store = UplinkSite::open(0);
    let address = free_address("127.0.0.2");
    let relay = Relay::to(address).await;
    let mut advertised = Lan::new(address.to_string());
    advertised.advertise = Some(relay.address.to_string());
    store.add(advertised, None);
    store.until("g1 holds the uplink", |site| site["uplink"]["holder"] == "g1").await;
    store.add(lan(2), None);
    store.wait_for_link(2, &json!("via g1")).await;
    store.report(2, 1).await;
    let mut number = 1;
    for tampering in [Tampering::Changed, Tampering::Dropped, Tampering::Repeated] {
        let (session, begun) = (store.gateways[1].status().session, Instant::now());
        // Retried, because the tampering may affect leftover bytes of an earlier link, and leave the current session
        // intact.
        while store.gateways[1].status().session == session {
            assert!(begun.elapsed() < TIMEOUT, "the session survived bytes that were {tampering:?}");
            relay.tamper(tampering);
            number += 1;
            store.report(2, number).await;
            assert!(relay.has_tampered(), "{tampering:?}");
        }
        store.wait_for_link(2, &json!("via g1")).await;
        store.assert_reported(2, number);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn report_applies_once_when_proxy_is_killed_before_ack() {
    let mut store = UplinkSite::open(0);
    let simulator = Simulator::new(&store.node, "s", "g0");
    simulator.recording("pump.csv", &format!("timestamp,speed\n{}", "1,1\n".repeat(10_000)));
    let address = free_address("127.0.0.9");
    let holder = simulator.start("1", &["--lan", &address.to_string(), "pump.csv"]);
    store.until("g0 holds the uplink", |site| site["uplink"]["holder"] == "g0").await;
    let relay = Relay::to(address).await;
    store.add(with_neighbour(lan(1), relay.address.to_string()), Some(free_address("127.0.0.1")));
    store.add(lan(2), None);
    store.wait_for_link(1, &json!("via g0")).await;
    store.wait_for_link(2, &json!("via g0")).await;
    store.report(1, 1).await;

    relay.hold_answers();
    let receipt = store.gateways[0].report(&device(1), &json!({"n": 2})).await.unwrap();
    let reported = || store.node.request("GET", "twins/d1", None).1["properties"]["reported"]["n"].clone();
    store.until("the node has the report", |_| reported() == 2).await;
    drop(holder);
    timeout(TIMEOUT, receipt.acked()).await.expect("an ack in time").unwrap();
    store.assert_reported(1, 2);
    store.wait_for_link(1, &json!("via g2")).await;
}

/// Sends `asked` to the gateway at `proxy`. Returns the connection and the answer, or `None` if no gateway answers.
async fn ask_any(proxy: SocketAddr, asked: NeighbourAsked) -> Option<(TcpStream, NeighbourAnswer)> {
    let (recv, send) = TcpStream::connect(proxy).await.ok()?.into_split();
    let mut reader = FrameReader::new(recv, LAN_FRAME_BYTES_MAX);
    let mut writer = FrameWriter::new(send, LAN_FRAME_BYTES_MAX);
    let from = Some(GatewayName::new("by-hand").unwrap());
    writer.send(NeighbourAsked { from, ..asked }).await.ok()?;
    let Ok(Some(Frame::NeighbourAnswer(answer))) = reader.next().await else { return None };
    Some((reader.into_inner().reunite(writer.into_inner()).unwrap(), answer))
}

/// Sends `asked` to the gateway at `proxy`, which must answer.
async fn ask(proxy: SocketAddr, asked: NeighbourAsked) -> (TcpStream, NeighbourAnswer) {
    ask_any(proxy, asked).await.expect("an answer")
}

/// Asks the gateway at `proxy` to relay a link to the node.
async fn ask_to_carry(proxy: SocketAddr) -> (TcpStream, NeighbourAnswer) {
    let (stream, answer) = ask(proxy, NeighbourAsked { carry: true, ..NeighbourAsked::default() }).await;
    assert_eq!(answer.away_ms, None, "{answer:?}");
    (stream, answer)
}

/// Opens a link to the node through the gateway at `proxy`.
async fn link_through(proxy: SocketAddr, credentials: &Credentials) -> Link {
    let (stream, answer) = ask_to_carry(proxy).await;
    assert!(!answer.is_full, "{answer:?}");
    Link::connect_on(stream, proxy, credentials).await.unwrap()
}

/// Sends a `Hello` on the link, and returns the node's response. Returns `None` if the link is closed.
async fn try_send_hello(link: &Link, credentials: &Credentials) -> Option<Frame> {
    let (mut writer, mut reader) = link.open(StreamClass::Control).await.ok()?;
    writer.send(hello(credentials, 1)).await.ok()?;
    timeout(TIMEOUT, reader.next()).await.expect("an answer in time").ok()?
}

/// Sends a `Hello` on the link, and returns the node's response.
async fn send_hello(link: &Link, credentials: &Credentials) -> Frame {
    try_send_hello(link, credentials).await.expect("an answer")
}

/// A gateway that holds its store's uplink, with its credentials and those of a second gateway of the site.
struct ProxyFixture {
    store: UplinkSite,
    holder: Gateway,
    address: SocketAddr,
    holder_credentials: Credentials,
    other_credentials: Credentials,
    _dir: tempfile::TempDir,
}

impl ProxyFixture {
    async fn open() -> Self {
        let store = UplinkSite::open(0);
        let (address, dir) = (free_address("127.0.0.2"), tempfile::tempdir().unwrap());
        let [holder_credentials, other_credentials] = ["g1", "g2"].map(|name| credentials(&store.node, "s", name));
        let mut options = Options::new(quic_addr(&store.node).to_string(), holder_credentials.clone(), dir.path());
        options.lan = Some(Lan::new(address.to_string()));
        let holder = Gateway::open(options).unwrap();
        store.until("g1 holds the uplink", |site| site["uplink"]["holder"] == "g1").await;
        Self { store, holder, address, holder_credentials, other_credentials, _dir: dir }
    }

    /// Waits until the holder's session has ended with `code`, and checks that `link`, which the holder relays, still
    /// works.
    async fn assert_link_survives(&self, link: &Link, code: &str) {
        let refusal = || self.holder.status().refusal.map_or_default(|(code, _)| code);
        self.store.until("the holder's session has ended", |_| refusal() == code).await;
        let answer = send_hello(link, &self.other_credentials).await;
        assert_matches!(answer, Frame::Challenge(_));
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn proxied_link_requires_same_site_and_survives_displaced_proxy_session() {
    let fixture = ProxyFixture::open().await;
    let foreign = credentials(&fixture.store.node, "t", "g2");
    let refused = send_hello(&link_through(fixture.address, &foreign).await, &foreign).await;
    assert_matches!(&refused, Frame::Refused(refused) if refused.code == "other-site");
    let audit = || fixture.store.node.request("GET", "audit?kind=security", None).1.to_string();
    fixture
        .store
        .until("the refusal is in the audit log", |_| {
            audit().contains("belongs to another site; relayed by gateway s/g1")
        })
        .await;

    let link = link_through(fixture.address, &fixture.other_credentials).await;
    let _in_its_place =
        RawGateway::open(&fixture.store.node, &fixture.holder_credentials, &hello(&fixture.holder_credentials, 9))
            .await;
    fixture.assert_link_survives(&link, "replaced").await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn proxy_at_capacity_answers_that_it_is_full() {
    let fixture = ProxyFixture::open().await;
    let (begun, mut carried) = (Instant::now(), Vec::new());
    // Over time, the proxy may accept more relay requests than it has slots, because the node eventually closes idle
    // links, which frees their slots.
    while let (stream, NeighbourAnswer { is_full: false, .. }) = ask_to_carry(fixture.address).await {
        assert!(begun.elapsed() < TIMEOUT, "the proxy never reported that it is full");
        carried.push(stream);
    }
    assert!(carried.len() >= PROXIED_GATEWAYS_MAX as usize);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn proxied_link_survives_revocation_of_proxy_key() {
    let fixture = ProxyFixture::open().await;
    let link = link_through(fixture.address, &fixture.other_credentials).await;
    let rotated = fixture.store.node.request("POST", "sites/s/gateways/g1/keys", Some(json!({"overlapSeconds": 0})));
    assert_eq!(rotated.0, 201, "{}", rotated.1);
    fixture.assert_link_survives(&link, "revoked").await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn proxied_gateway_relays_one_more_hop_and_keeps_links_while_stopping() {
    let mut store = UplinkSite::open(1);
    store.until("g1 holds the uplink", |site| site["uplink"]["holder"] == "g1").await;
    let address = free_address("127.0.0.3");
    store.add(Lan::new(address.to_string()), None);
    let passes_on = async || {
        tokio::time::sleep_until(tokio::time::Instant::now() + ASK_INTERVAL).await;
        ask_any(address, NeighbourAsked::default()).await.is_some_and(|(_, answer)| answer.passes_on)
    };
    timeout(TIMEOUT, async { while !passes_on().await {} }).await.expect("the gateway connects through the holder");
    let twice = NeighbourAsked { carry: true, is_passed_on: true, ..NeighbourAsked::default() };
    assert!(ask(address, twice).await.1.away_ms.is_some(), "at most one more hop is allowed");

    let (credentials, begun) = (credentials(&store.node, "s", "g3"), Instant::now());
    loop {
        let link = link_through(address, &credentials).await;
        let gateway = store.gateways[1].clone();
        let stopping = tokio::spawn(async move { gateway.shutdown().await });
        timeout(TIMEOUT, async { while passes_on().await {} })
            .await
            .expect("the gateway announces that it is stopping");
        let answer = try_send_hello(&link, &credentials).await;
        drop(link);
        timeout(TIMEOUT, stopping).await.expect("the gateway stops").unwrap();
        if let Some(answer) = answer {
            assert_matches!(answer, Frame::Challenge(_));
            break;
        }
        // Retried, because a stopping gateway relays for only a few seconds, and on a busy machine the `Hello` may
        // arrive too late.
        assert!(begun.elapsed() < TIMEOUT, "the gateway does not relay while it stops");
        store.restart(2, Lan::new(address.to_string())).await;
        timeout(TIMEOUT, async { while !passes_on().await {} })
            .await
            .expect("the gateway connects through the holder again");
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn audit_log_names_proxy_that_relayed_bad_credentials() {
    let fixture = ProxyFixture::open().await;
    let link = link_through(fixture.address, &fixture.other_credentials).await;
    let (mut writer, mut reader) = link.open(StreamClass::Control).await.unwrap();
    writer.send(hello(&fixture.other_credentials, 1)).await.unwrap();
    assert_matches!(reader.next().await.unwrap(), Some(Frame::Challenge(_)));
    writer.send(Proof { signature: vec![0; 64] }).await.unwrap();
    assert_matches!(reader.next().await.unwrap(), Some(Frame::Refused(_)));
    let audit = || fixture.store.node.request("GET", "audit?kind=security", None).1;
    let is_named = |entry: &serde_json::Value| {
        let detail = entry["detail"].as_str().unwrap_or_default();
        entry["what"] == "credential-refused"
            && entry["target"] == "s/g2"
            && detail.ends_with("relayed by gateway s/g1")
    };
    fixture
        .store
        .until("the audit log names the proxy", |_| audit()["entries"].as_array().unwrap().iter().any(is_named))
        .await;
}
