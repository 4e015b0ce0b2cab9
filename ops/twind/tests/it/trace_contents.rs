//! Tests the spans of each kind of request.

use std::fmt::Write as _;
use std::sync::mpsc::Receiver;

use serde_json::{Value, json};
use twin_node_harness::http::Request;
use twin_testkit::blocking::wait_for;

use crate::agent::{Agent, until_fridge};
use crate::cluster::three::{Three, answer};
use crate::collector::Collector;
use crate::mqtt::client::Client;
use crate::process::Twind;
use crate::simulator::built;
use crate::spans::{CLIENT, CONSUMER, PRODUCER, SERVER, Span, spans};

/// A marker used in tokens and twin values. No span may contain it.
const SECRET: &str = "s3cr3t";

const CODE: &str = "export function turn({ message }) { return { desired: { got: message.payload } }; }
    export function echo({ call }) { return { state: call.payload, reply: call.payload }; }
    export function crash({ call }) { throw new Error(call.payload); }";

/// The spans that a collector has received.
struct Received {
    exports: Receiver<Vec<u8>>,
    spans: Vec<Span>,
}

impl Received {
    /// Starts a collector, and returns its URL too.
    fn start() -> (Self, String) {
        let Collector { url, exports, .. } = Collector::start();
        (Self { exports, spans: Vec::new() }, url)
    }

    fn receive(&mut self) {
        for export in self.exports.try_iter() {
            let text = String::from_utf8_lossy(&export);
            assert!(!text.contains(SECRET), "{text}");
            self.spans.extend(spans(&export));
        }
    }

    /// The names of the span's ancestors and of the span itself, joined by ` > `. The external caller's span appears as
    /// its trace number.
    fn path(&self, span: &Span) -> String {
        match self.spans.iter().find(|parent| parent.id == span.parent) {
            Some(parent) => format!("{} > {}", self.path(parent), span.name),
            None if span.parent.is_empty() => span.name.clone(),
            None if span.parent == [0x11; 8] => format!("{} > {}", span.trace[15], span.name),
            None => format!("? > {}", span.name),
        }
    }

    fn paths(&self) -> Vec<String> {
        self.spans.iter().map(|span| self.path(span)).collect()
    }

    /// Waits for the span with this path.
    fn span(&mut self, path: &str) -> Span {
        let receive = || {
            self.receive();
            self.paths()
        };
        let paths = wait_for(path, receive, |paths| paths.iter().any(|found| found == path));
        self.spans[paths.iter().position(|found| found == path).unwrap()].clone()
    }

    /// Waits for the spans of a write below `parent`, checks their order, and returns the `turn` span.
    fn write(&mut self, parent: &str) -> Span {
        let [wait, turn, commit] =
            ["wait for grain", "turn", "commit"].map(|name| self.span(&format!("{parent} > {name}")));
        assert!(wait.ended_ns <= turn.begun_ns && turn.ended_ns <= commit.begun_ns, "{wait:?} {turn:?} {commit:?}");
        let entry = self.span(&format!("{parent} > commit > raft entry"));
        assert!(self.spans.iter().any(|span| span.id == entry.parent && span.links == [entry.id.clone()]), "{entry:?}");
        turn
    }
}

/// The `traceparent` of the caller's trace with this number.
fn traceparent(trace: u8) -> String {
    format!("00-{trace:032x}-1111111111111111-01")
}

fn traced(node: &Twind, trace: u8, method: &str, path: &str, body: Value) -> u16 {
    node.request_with(method, path, Some(body), &format!("traceparent: {}", traceparent(trace))).0
}

fn put(node: &Twind, path: &str, body: Value) {
    let (status, body) = answer(node, "PUT", path, Some(body));
    assert!(status < 300, "{path}: {body}");
}

fn variables<'a>(url: &'a str, ratio: &'a str) -> [(&'a str, &'a std::ffi::OsStr); 3] {
    [("OTEL_EXPORTER_OTLP_ENDPOINT", url), ("OTEL_TRACES_SAMPLER_ARG", ratio), ("OTEL_BSP_SCHEDULE_DELAY", "20")]
        .map(|(name, value)| (name, value.as_ref()))
}

fn stop(node: Twind) {
    node.signal("-TERM");
    assert!(node.wait().0.success());
}

#[test]
fn rest_requests_show_each_step_and_no_secret() {
    let (mut received, url) = Received::start();
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start_with_env(dir.path(), &variables(&url, "0"));
    put(&node, "twins/a", json!({}));
    put(&node, "twins/b", json!({}));
    let price = json!({"desired": {"price": SECRET}});

    assert_eq!(traced(&node, 1, "PATCH", "twins/a", price.clone()), 200);
    let turn = received.write("1 > PATCH /api/v1/twins/{id}");
    let place = ["node", "cell", "site", "twin"].map(|name| turn.attribute(&format!("twinmesh.{name}")));
    assert_eq!(place, ["node-1", "first", "default", "a"]);
    let request = received.span("1 > PATCH /api/v1/twins/{id}");
    let http = ["http.request.method", "http.route", "http.response.status_code"].map(|key| request.attribute(key));
    assert_eq!((request.kind, http), (SERVER, ["PATCH", "/api/v1/twins/{id}", "200"]));

    assert_eq!(
        traced(&node, 2, "POST", "twins:transact", json!({"twins": {"a": {"tags": {"x": 1}}, "b": price}})),
        200
    );
    received.write("2 > POST /api/v1/twins:transact");

    put(&node, "templates/probe", json!({"id": "a", "messages": {"twin": "{/id}", "reported": {"t": "/t"}}}));
    assert_eq!(traced(&node, 3, "POST", "templates/probe/messages", json!({"id": "a", "t": SECRET})), 200);
    received.write("3 > POST /api/v1/templates/{name}/messages");

    put(&node, "behaviours/b", json!({"where": "deviceId = 'b'", "on": ["call", "message"], "code": CODE}));
    let payload = json!({ "payload": SECRET });
    assert_eq!(traced(&node, 4, "POST", "twins/b/calls/echo", payload.clone()), 200);
    received.span("4 > POST /api/v1/twins/{id}/calls/{name} > wait for behaviour");
    received.span("4 > POST /api/v1/twins/{id}/calls/{name} > behaviour");
    received.write("4 > POST /api/v1/twins/{id}/calls/{name}");

    assert_eq!(traced(&node, 5, "POST", "twins/b/messages/m", payload.clone()), 202);
    received.span("5 > POST /api/v1/twins/{id}/messages/{name} > turn > behaviour");
    received.write("5 > POST /api/v1/twins/{id}/messages/{name} > turn");

    assert_eq!(traced(&node, 6, "POST", "twins/b/calls/crash", payload), 422);
    let failed = received.span("6 > POST /api/v1/twins/{id}/calls/{name} > behaviour");
    assert_eq!(failed.attribute("error.type"), "behaviour-failed");

    // No client-chosen path, query, method or token is recorded in the span.
    let hostile = Request::new(format!("{SECRET} /api/v1/{SECRET}?key={SECRET}")).bearer(SECRET);
    assert_eq!(node.send(hostile.header("traceparent", traceparent(7))).status, 401);
    assert_eq!(received.span("7 > HTTP").attribute("http.request.method"), "_OTHER");

    for header in [traceparent(8).replace("-01", "-00"), traceparent(8).replace("00-00", "00-")] {
        assert_eq!(node.request_with("GET", "twins/a", None, &format!("traceparent: {header}")).0, 200);
    }
    stop(node);
    received.receive();
    assert!(
        received.spans.iter().all(|span| (1..=7).contains(&u128::from_be_bytes(span.trace[..].try_into().unwrap())))
    );
}

#[test]
fn agent_continues_a_programs_trace_with_or_without_a_collector() {
    let (mut received, url) = Received::start();
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start_with_env(&dir.path().join("data"), &variables(&url, "0"));
    put(&node, "sites/store", json!({"enrolment": "open"}));
    std::fs::write(dir.path().join("box.json"), node.client().add_gateway("store", "box").unwrap()).unwrap();
    let quic = node.ready["quic"].as_str().unwrap();
    let ask = |agent: &Agent<'_>, trace: u8, line: &str, body: Value| {
        agent.send(&Request::http_1_0(line).header("traceparent", traceparent(trace)).body(body.to_string()));
    };

    let agent = Agent::start_with_env(&built("twin-agent"), dir.path(), quic, &variables(&url, "0"));
    ask(&agent, 1, "PATCH /v1/twins/fridge/reported", json!({ "t": SECRET }));
    let batch = "1 > PATCH /v1/twins/{id}/reported > wait in outbox > send > batch";
    assert_eq!(received.write(batch).attribute("twinmesh.site"), "store");
    let send = received.span("1 > PATCH /v1/twins/{id}/reported > wait in outbox > send");
    assert_eq!((&*send.service, send.kind, send.attribute("twinmesh.gateway")), ("twin-agent", CLIENT, "store/box"));

    until_fridge(&node, |twin| twin["properties"]["reported"]["t"] == SECRET);
    assert_eq!(traced(&node, 2, "PATCH", "twins/fridge", json!({"desired": {"price": SECRET}})), 200);
    let delivery = received.span("2 > PATCH /api/v1/twins/{id} > deliver desired");
    assert_eq!((delivery.kind, delivery.attribute("twinmesh.gateway")), (PRODUCER, "store/box"));
    assert!(!delivery.attributes.contains_key("error.type"), "{delivery:?}");

    put(&node, "twins/stock", json!({"site": "store"}));
    put(
        &node,
        "behaviours/b",
        json!({"where": "deviceId = 'stock'", "on": ["call"], "fromGateways": true, "code": CODE}),
    );
    ask(&agent, 3, "POST /v1/twins/stock/calls/echo", json!({ "payload": SECRET }));
    received.write("3 > POST /v1/twins/{id}/calls/{name} > gateway request");
    traced(&node, 5, "POST", "twins/fridge/methods/defrost", json!({ "payload": SECRET }));
    assert_eq!(received.span("5 > POST /api/v1/twins/{id}/methods/{name} > method call").kind, CLIENT);
    drop(agent);

    let agent = Agent::start(&built("twin-agent"), dir.path(), quic);
    ask(&agent, 4, "PATCH /v1/twins/fridge/reported", json!({"t": 4}));
    received.write("4 > batch");
}

#[test]
fn node_starts_traces_for_batches_and_mqtt_reports() {
    let (mut received, url) = Received::start();
    let dir = tempfile::tempdir().unwrap();
    let node =
        crate::mqtt::Node::start_with(&dir.path().join("data"), &["--otlp-endpoint", &url, "--trace-ratio", "1"]);
    let mut device = Client::signed_in(&node, "lamp", &node.register("lamp"), true);
    device.publish("twins/lamp/reported", json!({ "t": SECRET }).to_string());
    device.subscribe("twins/lamp/desired");
    device.receive_publish();
    assert_eq!(traced(&node.twind, 1, "PATCH", "twins/lamp", json!({"desired": {"on": true}})), 200);
    device.receive_publish();
    // The node handles a device's packets in order, so once this call returns, the node has received the device's
    // PUBACK for the desired change.
    device.unsubscribe("twins/lamp/desired");

    put(&node.twind, "sites/store", json!({"enrolment": "open"}));
    std::fs::write(dir.path().join("box.json"), node.twind.client().add_gateway("store", "box").unwrap()).unwrap();
    let agent = Agent::start(&built("twin-agent"), dir.path(), node.twind.ready["quic"].as_str().unwrap());
    agent.report(4);
    until_fridge(&node.twind, |twin| twin["properties"]["reported"]["temperature"] == 4);
    drop((agent, device));
    stop(node.twind);

    assert_eq!(received.span("mqtt publish > turn").attribute("twinmesh.twin"), "lamp");
    assert_eq!(received.span("mqtt publish").kind, CONSUMER);
    received.span("mqtt publish > commit");
    received.span("1 > PATCH /api/v1/twins/{id} > deliver desired");
    assert_eq!(received.span("batch").attribute("twinmesh.cell"), "first");
    received.span("batch > commit");
}

#[test]
fn trace_follows_a_request_to_the_leader_of_its_cell() {
    let (mut received, url) = Received::start();
    let mut three = Three::start_with(None, &["--otlp-endpoint", &url, "--trace-ratio", "0"]);
    // 400 means that an earlier attempt added the cell, and its response was lost.
    let add = || three.any().request("POST", "cells", Some(json!({"name": "berlin"})));
    wait_for("there is a second cell", add, |(status, _)| matches!(status, 201 | 400));
    put(three.any(), "sites/store", json!({"place": {"cell": "berlin"}}));
    put(three.any(), "templates/probe", json!({"messages": {"twin": "{/id}", "reported": {"t": "/t"}}}));

    // Sends through every node. At least one of the three leads neither cell, and so must forward the requests.
    for (at, member) in three.members.iter().enumerate() {
        let twin = format!("probe-{at}");
        let create = || traced(member.process(), 1, "PUT", &format!("twins/{twin}"), json!({"site": "store"}));
        wait_for("the twin is created", create, |status| *status < 300);
        let post = || traced(member.process(), 2, "POST", "templates/probe/messages", json!({"id": twin, "t": 4}));
        wait_for("the message is accepted", post, |status| *status == 200);
    }
    wait_for("all cells are listed", || traced(three.any(), 3, "GET", "twins", json!({})), |status| *status == 200);
    three.members.iter_mut().for_each(crate::cluster::three::Member::stop);

    let forward = received.span("1 > PUT /api/v1/twins/{id} > forward");
    assert_eq!((forward.kind, forward.attribute("twinmesh.cell")), (CLIENT, "berlin"));
    let turn = received.span("1 > PUT /api/v1/twins/{id} > forward > PUT /api/v1/twins/{id} > turn");
    assert_eq!([turn.attribute("twinmesh.cell"), turn.attribute("twinmesh.site")], ["berlin", "store"]);
    received.span("3 > GET /api/v1/twins > forward > GET /api/v1/twins");
    let is_posted_remotely =
        |path: &String| path.starts_with("2 > ") && path.ends_with(" > forward > peer request > commit");
    assert!(received.paths().iter().any(is_posted_remotely), "{:#?}", received.paths());
}

#[test]
fn caller_that_samples_everything_gets_bounded_spans() {
    let (mut received, url) = Received::start();
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start_with_env(dir.path(), &variables(&url, "0"));
    let lines = (0..500).fold(String::new(), |mut lines, number| {
        writeln!(lines, r#"{{"id": "t-{number}"}}"#).unwrap();
        lines
    });
    let batch = Request::new("POST /api/v1/twins:batchGet").bearer(&node.token).header("traceparent", traceparent(1));
    assert_eq!(node.send(batch.typed_body("application/x-ndjson", lines)).json_lines().len(), 500);
    stop(node);

    received.span("1 > POST /api/v1/twins:batchGet > turn");
    assert!(received.spans.len() <= twin_core::limits::REQUEST_SPANS_MAX, "{}", received.spans.len());
}
