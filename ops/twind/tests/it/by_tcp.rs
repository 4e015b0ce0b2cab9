//! Tests the fallback to TCP at a store whose firewall blocks UDP.

use std::net::TcpStream;
use std::time::Duration;

use serde_json::json;
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Members, Options, Report, Severity, Value};
use twin_testkit::ports::free_port;
use twin_testkit::until;
use twin_transports::limits::SOURCE_UNAUTHENTICATED;

use crate::process::Twind;
use crate::raw_gateway::{credentials, quic_addr};
use crate::tcp_proxy::NodeProxy;

const TIMEOUT: Duration = Duration::from_secs(120);

struct FirewalledSite {
    node: Twind,
    node_proxy: NodeProxy,
    gateway: Gateway,
    _dirs: [tempfile::TempDir; 2],
}

impl FirewalledSite {
    fn open() -> Self {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        Self::of(Twind::start(dirs[0].path()), dirs)
    }

    /// Opens a gateway that reaches `node` through a proxy that blocks UDP.
    fn of(node: Twind, dirs: [tempfile::TempDir; 2]) -> Self {
        let node_proxy = NodeProxy::to(quic_addr(&node));
        let credentials = credentials(&node, "s", "g");
        let gateway = Gateway::open(Options::new(node_proxy.addr.to_string(), credentials, dirs[1].path())).unwrap();
        Self { node, node_proxy, gateway, _dirs: dirs }
    }

    /// The gateway's link type, as the site's REST resource shows it.
    fn link(&self) -> serde_json::Value {
        self.node.request("GET", "sites/s", None).1["gateways"][0]["link"].clone()
    }

    async fn reports(&self, device: &TwinId, number: u64) {
        let receipt = self.gateway.report(device, &json!({"n": number})).await.unwrap();
        tokio::time::timeout(TIMEOUT, receipt.acked()).await.expect("an ack in time").unwrap();
    }

    async fn until(&self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        until(what, || if holds(self) { Ok(()) } else { Err(Box::new(self.gateway.status())) }).await;
    }
}

fn device(name: &str) -> TwinId {
    TwinId::new(name).unwrap()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateway_falls_back_to_tcp_and_returns_to_quic_when_udp_is_unblocked() {
    let store = FirewalledSite::open();
    let shelf = device("shelf");
    store.gateway.attach(&shelf).unwrap();
    store.reports(&shelf, 1).await;
    assert_eq!(store.node.metric("twinmesh_tcp_connections_open"), 1);
    assert_eq!(store.node.metric("twinmesh_quic_connections_total"), 0);
    assert_eq!(store.link(), "tcp");
    store.node_proxy.let_udp_pass();
    store.until("the session is on QUIC", |store| store.node.metric("twinmesh_tcp_connections_open") == 0).await;
    store.reports(&shelf, 2).await;
    store.until("one connection is left", |store| store.node.metric("twinmesh_quic_connections_open") == 1).await;
    assert_eq!(store.link(), "direct");
    let (_, twin) = store.node.request("GET", "twins/shelf", None);
    assert_eq!(twin["properties"]["reported"]["n"], 2);
    assert_eq!(twin["properties"]["reported"]["$version"], 3, "nothing took effect twice: {twin}");
    store.gateway.shutdown().await;
    store.until("the site shows no link", |store| store.link().is_null()).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn alarm_overtakes_backlog_over_tcp() {
    const REPORTS: usize = 3_000;
    /// Number of bytes that the proxy lets through: enough for the data in flight ahead of the alarm, but only a small
    /// part of the backlog.
    const ALLOWED_BYTES: u64 = 400 * 1024;
    let store = FirewalledSite::open();
    let shelf = device("shelf");
    store.gateway.attach(&shelf).unwrap();
    store.reports(&shelf, 0).await;
    // The first alarm opens the alarm stream.
    let first = store.gateway.alarm(&shelf, "door", Severity::Warning, &json!({})).await.unwrap();
    tokio::time::timeout(TIMEOUT, first.acked()).await.expect("an ack in time").unwrap();
    store.node_proxy.allow(0);
    let long = "x".repeat(1_000);
    let report = |number| {
        let text = Value::from(format!("{number}{long}").as_str());
        Report::new(shelf.clone(), Value::Object(Members::from([("long".into(), text)])))
    };
    store.gateway.report_all((0..REPORTS).map(report).collect()).await.unwrap();
    let alarm = store.gateway.alarm(&shelf, "fire", Severity::Critical, &json!({})).await.unwrap();
    store.node_proxy.allow(ALLOWED_BYTES);
    tokio::time::timeout(TIMEOUT, alarm.acked()).await.expect("the alarm must overtake the backlog").unwrap();
    assert!(store.gateway.status().backlog_messages > REPORTS as u64 / 2, "{:?}", store.gateway.status());
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn removed_gateway_loses_its_tcp_session() {
    let store = FirewalledSite::open();
    store.until("there is a session", |store| store.gateway.status().connected).await;
    assert!(store.node.request("DELETE", "sites/s/gateways/g", None).0 < 300);
    let refusal = |store: &FirewalledSite| store.gateway.status().refusal.map_or_default(|(code, _)| code);
    store.until("the gateway is refused", |store| ["revoked", "bad-credential"].contains(&&*refusal(store))).await;
    store
        .until("the gateway's connection is closed", |store| store.node.metric("twinmesh_tcp_connections_open") == 0)
        .await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn idle_unauthenticated_connections_are_limited_and_do_not_block_a_gateway() {
    /// The number of unauthenticated connections allowed for one host.
    const SHARE: usize = SOURCE_UNAUTHENTICATED;
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let node = Twind::start(dirs[0].path());
    let addr = quic_addr(&node);
    let crowd: Vec<TcpStream> = (0..2 * SHARE).map(|_| TcpStream::connect(addr).unwrap()).collect();
    let store = FirewalledSite::of(node, dirs);
    let shelf = device("shelf");
    store.gateway.attach(&shelf).unwrap();
    store.reports(&shelf, 1).await;
    let refused = |store: &FirewalledSite| store.node.metric("twinmesh_sessions_refused_total{code=\"busy\"}");
    store.until("the excess connections are closed", |store| refused(store) >= SHARE as u64).await;
    drop(crowd);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn rest_and_gateways_can_share_a_port() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let port = free_port();
    let (quic, http) = (format!("127.0.0.1:{port}"), format!("0.0.0.0:{port}"));
    let store = FirewalledSite::of(Twind::start_at(dirs[0].path(), &quic, &["--http", &http]), dirs);
    let shelf = device("shelf");
    store.gateway.attach(&shelf).unwrap();
    store.reports(&shelf, 1).await;
    assert_eq!(store.node.metric("twinmesh_tcp_connections_open"), 1);
    assert_eq!(store.node.request("GET", "twins/shelf", None).1["properties"]["reported"]["n"], 1);
}
