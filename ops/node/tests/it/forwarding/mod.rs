//! Forwarding from a standby to the active node: two nodes in one process, joined by a link that the tests can cut.

mod lost;
mod lost_queries;

use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use twin_cluster::membership::ClusterMember;
use twin_cluster::peers::ByteStream;
use twin_node::{Node, NodeOptions};
use twin_node_harness::{client_of, start_node};
use twin_rest::{ActiveNode, ForwardedStreams, NodeRouting};
use twin_testkit::blocking::until;

use crate::http::{Client, Incoming, LAST_CHUNK, Request, write_chunk};

/// Bytes that the link buffers in each direction.
const LINK_BYTES: usize = 16 * 1024;

/// A simulated link from the standby to the active node.
struct Link {
    active: Mutex<ActiveNode>,
    staleness: Mutex<Option<Duration>>,
    to: ForwardedStreams,
    /// Cancelling this token ends all streams, and makes the link refuse new streams.
    cut: Mutex<CancellationToken>,
    /// The number of upcoming streams that deliver the request but lose its response.
    losing: AtomicUsize,
    /// The node that becomes active when the next response is lost.
    after_loss: Mutex<Option<ActiveNode>>,
    opened: AtomicUsize,
    /// Number of bytes transferred to the standby.
    bytes: Arc<AtomicU64>,
    runtime: Handle,
}

/// The active node.
fn n1() -> ClusterMember {
    let text = String::new;
    ClusterMember { node: 7, name: "n1".into(), replica: 7, key: [7; 32], peer: text(), http: text(), quic: text() }
}

impl Link {
    fn to(active: &Node) -> Arc<Self> {
        Arc::new(Self {
            active: Mutex::new(ActiveNode::There(n1())),
            staleness: Mutex::default(),
            to: active.forwarded(),
            cut: Mutex::default(),
            losing: AtomicUsize::new(0),
            after_loss: Mutex::default(),
            opened: AtomicUsize::new(0),
            bytes: Arc::default(),
            runtime: Handle::current(),
        })
    }

    fn lose_next(&self, streams: usize) {
        self.losing.store(streams, Ordering::Relaxed);
    }

    fn cut(&self) {
        self.cut.lock().cancel();
    }
}

impl NodeRouting for Link {
    fn active(&self) -> ActiveNode {
        self.active.lock().clone()
    }

    fn staleness(&self) -> Option<Duration> {
        *self.staleness.lock()
    }

    fn all(&self) -> Vec<ClusterMember> {
        vec![n1()]
    }

    fn open(
        &self,
        to: &ClusterMember,
        client: Option<SocketAddr>,
        _is_download: bool,
    ) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        assert_eq!(*to, n1());
        self.opened.fetch_add(1, Ordering::Relaxed);
        let loses = self.losing.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok();
        let after_loss = self.after_loss.lock().take_if(|_| loses);
        if let Some(active) = after_loss {
            *self.active.lock() = active;
        }
        let (to, cut, bytes) = (self.to.clone(), self.cut.lock().clone(), Arc::clone(&self.bytes));
        let (standby, near) = duplex(LINK_BYTES);
        let (far, active) = duplex(LINK_BYTES);
        let runtime = self.runtime.clone();
        Box::pin(async move {
            if cut.is_cancelled() {
                return Err(io::ErrorKind::HostUnreachable.into());
            }
            to.serve(Box::new(active), client).await?;
            runtime.spawn(async move {
                let ((from_standby, to_standby), (from_active, to_active)) = (split(near), split(far));
                let there = carry(from_standby, to_active, Arc::default());
                if loses {
                    let mut from_active = from_active;
                    tokio::select! {
                        () = there => {}
                        _ = from_active.read_u8() => {}
                    }
                    return;
                }
                let back = carry(from_active, to_standby, bytes);
                tokio::select! {
                    () = cut.cancelled() => {}
                    _ = futures_util::future::join(there, back) => {}
                }
            });
            Ok(Box::new(standby) as Box<dyn ByteStream>)
        })
    }
}

/// Copies bytes in one direction until either end closes.
async fn carry(mut from: ReadHalf<DuplexStream>, mut to: WriteHalf<DuplexStream>, carried: Arc<AtomicU64>) {
    let mut buffer = [0; 4096];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        carried.fetch_add(read as u64, Ordering::Relaxed);
        if to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
    let _gone = to.shutdown().await;
}

/// An active node, `n1`, and a standby that forwards to it.
struct NodePair {
    active: Node,
    standby: Node,
    link: Arc<Link>,
    _directories: [TempDir; 2],
}

impl NodePair {
    async fn start() -> Self {
        Self::start_with(false).await
    }

    /// Starts both nodes. If `one_token` is true, they share the admin token, as the nodes of a cluster do.
    async fn start_with(one_token: bool) -> Self {
        let directories = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let [first, second] = &directories;
        let mut options = NodeOptions::local(first.path().join("data"));
        options.cluster.node_name = Some("n1".into());
        let active = start_node(options).await;
        let link = Link::to(&active);
        let options = NodeOptions::local(second.path().join("data"));
        if one_token {
            let token = |node: &TempDir| node.path().join("data/admin.token");
            std::fs::create_dir(&options.data_dir).unwrap();
            std::fs::copy(token(first), token(second)).unwrap();
        }
        let standby = Node::start_among(options, Some(Arc::clone(&link) as Arc<dyn NodeRouting>)).await.unwrap();
        Self { active, standby, link, _directories: directories }
    }

    /// Returns a client of the standby, with the active node's token.
    fn client(&self) -> Client {
        Client { token: self.active.admin_token().to_owned(), ..client_of(&self.standby) }
    }

    fn client_of_active(&self) -> Client {
        client_of(&self.active)
    }

    async fn stop(self) {
        self.standby.shutdown().await;
        self.active.shutdown().await;
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn standby_relays_the_active_nodes_responses() {
    let two = NodePair::start().await;
    let (client, direct) = (two.client(), two.client_of_active());
    let made = client.put("twins/a%25b", json!({"tags": {"t": 1}})).expect(201);
    let patched = client.patch("twins/a%25b", json!({"desired": {"price": 2}})).expect(200);
    assert_ne!(made.etag(), patched.etag());
    let (there, here) = (direct.get("twins/a%25b").expect(200), client.get("twins/a%25b").expect(200));
    assert_eq!((here.json(), here.etag()), (there.json(), there.etag()));
    assert_eq!(here.json()["properties"]["desired"]["price"], 2);
    client.send("GET", "twins/a%25b", &[("If-None-Match", here.etag())], None).expect(304);
    let head = client.send("HEAD", "twins/a%25b", &[], None).expect(200);
    assert_eq!((head.header("content-length"), head.body.len()), (there.header("content-length"), 0));
    // Error responses are relayed too, including authentication errors.
    assert_eq!(client.get("twins/none").problem(404), "twin-not-found");
    assert_eq!(client.get("nothing").problem(404), "route-not-found");
    assert_eq!(client.patch("twins/a%25b", json!({"tags": 1})).problem(422), "document-rule");
    assert_eq!(client.send_bare("GET", "twins/a%25b", &[], None).problem(401), "unauthorized");
    let too_large = vec![b' '; 3 * 1024 * 1024];
    let json = [("Content-Type", "application/json")];
    assert_eq!(client.send("PUT", "twins/c", &json, Some(&too_large)).problem(413), "too-large");
    client.delete("twins/a%25b").expect(204);
    assert_eq!(direct.get("twins/a%25b").problem(404), "twin-not-found");
    let sent = two.link.opened.load(Ordering::Relaxed);
    assert_eq!(client.metric::<usize>("twinmesh_http_forwarded_total"), sent);
    two.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn standby_serves_node_local_routes_itself() {
    let two = NodePair::start().await;
    let own = client_of(&two.standby);
    own.get("/healthz").expect(200);
    own.get("/openapi.json").expect(200);
    own.send("POST", "certificates:reload", &[], None).expect(200);
    assert_eq!(two.link.opened.load(Ordering::Relaxed), 0);
    assert_eq!(own.get("twins").problem(401), "unauthorized", "the active node knows no such token");
    two.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn forwarded_request_authenticates_its_connection_unless_the_route_is_public() {
    let two = NodePair::start().await;
    let client = two.client();
    let code = two.client_of_active().send("POST", "console:invite", &[], None).expect(201).json()["code"].take();
    // This is the standby's only client connection, so the gauge of unauthenticated connections is 0 or 1.
    let connection = client.connect();
    let send = |request: Request| request.keep_alive().send(&connection).unwrap();
    let unauthenticated = || send(Request::new("GET /metrics")).metric::<u64>("twinmesh_http_strangers");
    send(Request::new("POST /console/token").json(&json!({ "code": code }))).expect(201);
    assert_eq!(unauthenticated(), 1);
    send(client.request("GET", "twins")).expect(200);
    assert_eq!(unauthenticated(), 0);
    drop(connection);
    two.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn console_sign_in_works_through_a_standby() {
    let two = NodePair::start().await;
    let client = two.client();
    client.get("/").expect(200);
    assert_eq!(two.link.opened.load(Ordering::Relaxed), 0, "each node has the page itself");
    let code = client.send("POST", "console:invite", &[], None).expect(201).json()["code"].take();
    let json = [("Content-Type", "application/json")];
    let body = json!({ "code": code }).to_string();
    let made = client.send_bare("POST", "/console/token", &json, Some(body.as_bytes())).expect(201).json();
    let page = client.with_token(made["token"].as_str().unwrap());
    assert_eq!(page.get("token").expect(200).json()["consoleOf"], "admin");
    two.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn forwarded_request_is_audited_with_the_clients_address() {
    let two = NodePair::start().await;
    let client = two.client();
    let stream = client.connect();
    let from = stream.local_addr().unwrap().to_string();
    // `keep_alive` omits the default `Connection` header, so that this test can set its own.
    let request = client.request("PUT", "sites/s").keep_alive().header("Connection", "close, x-private");
    request.header("X-Private", 1).json(&json!({})).send(stream).unwrap().expect(201);
    let logged = two.client_of_active().get("audit?kind=changes").expect(200).json();
    assert_eq!(logged["entries"][0]["from"], json!(from));
    two.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn forwarded_batch_streams_results_while_it_is_sent() {
    let two = NodePair::start().await;
    let client = two.client();
    client.put("twins/t", json!({})).expect(201);
    let request = client.request("POST", "twins:batchUpdate").chunked("application/x-ndjson").keep_alive();
    let to = request.write(client.connect()).unwrap();
    let mut answers = None;
    for n in 0..100 {
        write_chunk(&mut &to, format!("{}\n", json!({"id": "t", "desired": {"n": n}}))).unwrap();
        let answers = answers.get_or_insert_with(|| Incoming::new(&to).unwrap());
        assert_eq!(answers.status, 200);
        // Each line's result arrives before the next line is sent.
        let answer: Value = serde_json::from_slice(&answers.chunk().unwrap()).unwrap();
        assert_eq!((&answer["id"], &answer["status"]), (&json!("t"), &json!(200)), "{answer}");
    }
    (&to).write_all(LAST_CHUNK).unwrap();
    answers.unwrap().finish().unwrap();
    assert_eq!(two.client_of_active().get("twins/t/desired/n").expect(200).json(), 99);
    two.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn forwarded_events_stream_until_the_client_disconnects_or_the_standby_stops() {
    let two = NodePair::start().await;
    let (client, direct) = (two.client(), two.client_of_active());
    let observers = || direct.metric::<u64>("twinmesh_observers");
    let mut events = client.observe("events");
    for n in 0..3 {
        direct.put(&format!("twins/t{n}"), json!({})).expect(201);
        assert_eq!(events.next().1["deviceId"], json!(format!("t{n}")));
    }
    assert_eq!(observers(), 1);
    drop(events);
    until("the observer's place is free", || observers() == 0);
    let mut events = client.observe("events");
    let NodePair { active, standby, .. } = two;
    standby.shutdown().await;
    // The stream ends cleanly, without being cut off.
    while !events.line().is_empty() {}
    until("the standby's stop ends its streams", || observers() == 0);
    active.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn forwarded_backup_arrives_complete_and_with_back_pressure() {
    /// Enough twins for 10 MB of values, more than the sockets and all other buffers on the path hold.
    const TWINS: usize = 600;
    const VALUE_BYTES: usize = 4 * 4_000;
    let two = NodePair::start().await;
    let client = two.client();
    let text = "x".repeat(VALUE_BYTES / 4);
    let twin = |n| json!({"id": format!("t{n}"), "desired": {"a": text, "b": text, "c": text, "d": text}});
    let twins = (0..TWINS).map(twin).map(|twin| twin.to_string() + "\n").collect::<String>();
    let ndjson = [("Content-Type", "application/x-ndjson")];
    client.send("POST", "imports", &ndjson, Some(twins.as_bytes())).expect(200);
    let carried = || two.link.bytes.load(Ordering::Relaxed);
    let before = carried();
    let stream = client.request("POST", "backup").keep_alive().write(client.connect_with_buffer(4096)).unwrap();
    // The client reads nothing, so the transfer must stall.
    until("it waits for its reader", || {
        let now = carried();
        std::thread::sleep(Duration::from_millis(300));
        carried() == now && now > before
    });
    let waits_at = usize::try_from(carried() - before).unwrap();
    let body = Incoming::new(stream).unwrap().finish().unwrap().expect(200).body;
    assert!(body.len() > TWINS * VALUE_BYTES, "{} bytes", body.len());
    assert!(waits_at < body.len(), "all {waits_at} bytes left the active node before anybody read");
    let (mut backup, _) = twin_backup::BackupReader::begin(&body[..]).unwrap();
    while backup.next_frame().unwrap().is_some() {}
    two.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn losing_the_active_node_truncates_open_responses_and_new_requests_get_503() {
    let two = NodePair::start().await;
    let client = two.client();
    let mut events = client.open("GET", "events");
    assert_eq!(events.status, 200);
    assert!(events.chunk().is_some());
    two.link.cut();
    let mut rest = Vec::new();
    // The response must lack the last chunk, so that the client can tell that it is incomplete.
    let _reset = events.into_raw().read_to_end(&mut rest);
    assert!(!rest.ends_with(LAST_CHUNK), "{}", String::from_utf8_lossy(&rest));
    // First the standby still routes to the dead node; then it knows that no node is active.
    assert_eq!(client.patch("twins/t", json!({"tags": {}})).problem(503), "no-active-node");
    *two.link.active.lock() = ActiveNode::Nowhere { retry_after: Duration::from_millis(1500) };
    let refused = client.get("twins/t");
    assert_eq!((refused.problem(503), refused.header("retry-after")), ("no-active-node".into(), Some("2")));
    // Finally the standby becomes active, and serves its own data.
    *two.link.active.lock() = ActiveNode::Here;
    let own = Client { token: two.standby.admin_token().to_owned(), ..client };
    assert_eq!(own.get("twins/t").problem(404), "twin-not-found");
    two.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn forwarded_request_is_not_forwarded_again() {
    let two = NodePair::start().await;
    let (mut ours, theirs) = duplex(LINK_BYTES);
    two.standby.forwarded().serve(Box::new(theirs), None).await.unwrap();
    ours.write_all(&Request::new("GET /api/v1/twins").to_bytes()).await.unwrap();
    let mut answer = Vec::new();
    ours.read_to_end(&mut answer).await.unwrap();
    assert_eq!(Incoming::new(&answer[..]).unwrap().finish().unwrap().problem(503), "no-active-node");
    assert_eq!(two.link.opened.load(Ordering::Relaxed), 0);
    two.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn standby_serves_stale_reads_from_its_own_replica() {
    let two = NodePair::start().await;
    let client = two.client();
    let own = client_of(&two.standby);
    client.put("twins/t", json!({"desired": {"at": "active"}})).expect(201);
    // In this test the standby has independent data, so the returned value shows which node responded.
    *two.link.active.lock() = ActiveNode::Here;
    own.put("twins/t", json!({"desired": {"at": "standby"}})).expect(201);
    *two.link.active.lock() = ActiveNode::There(n1());
    assert_eq!(own.get("twins/t?consistency=stale").problem(503), "staleness-unknown");
    let unknown = client.get("twins/t?consistency=stale");
    assert_eq!(unknown.problem(503), "staleness-unknown", "its copy may lack the token");
    let nodes = own.get("nodes?consistency=stale").expect(200);
    assert_eq!(nodes.header("twinmesh-staleness-ms"), None, "shown all the same, as after a power cut");
    *two.link.staleness.lock() = Some(Duration::from_millis(1234));
    for path in ["twins/t?", "twins/t/desired?", "twins/t/delta?since=0&", "twins?limit=10&", "exports?"] {
        let stale = own.get(&format!("{path}consistency=stale")).expect(200);
        assert_eq!(stale.header("twinmesh-staleness-ms"), Some("1234"), "{path}");
        assert!(String::from_utf8_lossy(&stale.body).contains(r#""standby""#), "{path}: {stale:?}");
    }
    for path in ["nodes", "sites", "sites/default", "sites/default/devices", "twins/t/alarms"] {
        let stale = own.get(&format!("{path}?consistency=stale")).expect(200);
        assert_eq!(stale.header("twinmesh-staleness-ms"), Some("1234"), "{path}");
        assert_eq!(own.get(path).problem(401), "unauthorized", "the active node is asked");
    }
    let site = own.get("sites/default?consistency=stale").expect(200).json();
    assert_eq!(site["uplink"].get("connections"), Some(&Value::Null), "only the active node knows");
    let now = client.get("twins/t/desired").expect(200);
    assert_eq!((now.header("twinmesh-staleness-ms"), &now.json()["at"]), (None, &json!("active")));
    assert_eq!(own.get("twins/t?consistency=eventual").problem(400), "bad-parameter");
    assert_eq!(own.get("twins/none?consistency=stale").problem(404), "twin-not-found");
    assert_eq!(client.get("twins/t?consistency=stale").problem(401), "unauthorized");
    let changed = own.json("PATCH", "twins/t?consistency=stale", &[], json!({"tags": {}}));
    assert_eq!(changed.problem(401), "unauthorized", "a change goes to the active node whatever it says");
    two.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn audit_logs_of_both_nodes_are_read_through_the_standby() {
    let two = NodePair::start_with(true).await;
    let (client, direct) = (two.client(), two.client_of_active());
    // Write alternately on the standby, as if it were active, and on the active node.
    for (at, active) in
        [(1, ActiveNode::Here), (2, ActiveNode::There(n1())), (3, ActiveNode::Here), (4, ActiveNode::There(n1()))]
    {
        *two.link.active.lock() = active;
        client.put(&format!("sites/s{at}"), json!({})).expect(201);
    }
    let told = |query: &str| client.get(&format!("audit?kind=changes{query}")).expect(200).json();
    let targets = |page: &Value| -> Vec<(Value, Value)> {
        let entries = page["entries"].as_array().unwrap().iter();
        entries.map(|entry| (entry["node"].clone(), entry["target"].clone())).collect()
    };
    let entry = |node: Value, at: u32| (node, json!(format!("/api/v1/sites/s{at}")));
    let (active, here) = (json!("n1"), json!("node-1"));
    let all = [entry(active.clone(), 4), entry(here.clone(), 3), entry(active, 2), entry(here, 1)];

    // By default, and with `node=n1`, the response lists the active node's entries without node names, as on a single
    // node.
    let of_active = [entry(Value::Null, 4), entry(Value::Null, 2)];
    for page in [told(""), told("&node=n1"), direct.get("audit?kind=changes").expect(200).json()] {
        assert_eq!((targets(&page), page.as_object().unwrap().len()), (of_active.to_vec(), 2), "{page}");
    }
    assert_eq!(targets(&told("&node=node-1")), [entry(Value::Null, 3), entry(Value::Null, 1)]);
    let page = told("&node=n1&limit=1");
    assert_eq!(targets(&told(&format!("&node=n1&before={}", page["next"]))), of_active[1..]);

    let page = told("&node=all");
    assert_eq!((targets(&page), &page["unreached"], &page["cursor"]), (all.to_vec(), &json!([]), &Value::Null));
    let (mut shown, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = told(&format!("&node=all&limit=1{cursor}"));
        shown.extend(targets(&page));
        let Some(next) = page["cursor"].as_str() else { break };
        cursor = format!("&cursor={next}");
    }
    assert_eq!(shown, all);

    let opened = two.link.opened.load(Ordering::Relaxed);
    assert_eq!(client.send_bare("GET", "audit?node=all", &[], None).problem(401), "unauthorized");
    for (query, code) in [
        ("node=all&before=3", "bad-parameter"),
        ("cursor=1-1", "bad-parameter"),
        ("node=all&cursor=x", "bad-cursor"),
        ("node=all&limit=1001", "bad-number"),
    ] {
        assert_eq!(client.get(&format!("audit?{query}")).problem(400), code, "{query}");
    }
    assert_eq!(client.get("audit?node=n9").problem(404), "node-not-found");
    // Only one of these requests was forwarded; the standby refused the others itself.
    assert_eq!(two.link.opened.load(Ordering::Relaxed), opened + 1);

    two.link.cut();
    let page = told("&node=all");
    assert_eq!((targets(&page), &page["unreached"]), (vec![all[1].clone(), all[3].clone()], &json!(["n1"])));
    assert_eq!(client.get("audit?node=n1").problem(503), "node-unreachable");
    two.stop().await;
}
