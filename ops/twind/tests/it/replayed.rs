//! Tests replay attacks: a gateway's recorded traffic is resent by the same gateway, by another gateway, and by an
//! eavesdropper. Each message takes effect once, and the node reports its refusals.

use std::assert_matches;

use serde_json::Value;
use twin_core::alarm::{Alarm, Severity};
use twin_core::ids::TwinId;
use twin_core::numbers::{Boot, Seq, Stay, WallTime};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_gateway::Credentials;
use twin_testkit::blocking::until;
use twin_transports::frames::batch::{EventBatch, EventMessage, StateBatch, StateMessage, WireBody, WireOp};
use twin_transports::frames::session::{Open, StreamClass};

use crate::process::Twind;
use crate::raw_gateway::{RawGateway, bytes_of, credentials, hello};

const STAY: Stay = Stay { boot: Boot::new(1), counter: 1 };

fn label() -> TwinId {
    TwinId::new("label").unwrap()
}

/// A gateway's recorded traffic on its three streams: two batches with one report each, one alarm and one event.
struct Recorded {
    state: Vec<u8>,
    alarms: Vec<u8>,
    telemetry: Vec<u8>,
}

impl Recorded {
    const MESSAGES: u64 = 4;

    fn new() -> Self {
        let message = |n: u64, body| StateMessage { twin: 0, stay: STAY, first: Seq::new(n), more: 0, body };
        let report = |n: u32| message(n.into(), WireBody::Report(vec![(0, WireOp::Set(i64::from(n).into()))]));
        let path = Path::from_keys(["n"]);
        let batch = |batch, twins, paths, message| StateBatch {
            batch,
            reset: false,
            twins,
            paths,
            messages: vec![message],
            trace: None,
        };
        let (severity, raised_at) = (Severity::Major, WallTime::new(1));
        let alarm = Alarm { name: "door".into(), severity, raised_at, payload: "open".into() };
        let event = EventMessage::new(0, Boot::new(1), Seq::new(1), "button".into(), true.into());
        let events = EventBatch { batch: 1, reset: false, twins: vec![label()], messages: vec![event], trace: None };
        let on = |class, frames: Vec<Vec<u8>>| [bytes_of(Open { class }), frames.concat()].concat();
        let alarm = batch(1, vec![label()], vec![], message(1, WireBody::Alarm(Box::new(alarm))));
        let state = vec![
            bytes_of(batch(1, vec![label()], vec![path], report(1))),
            bytes_of(batch(2, vec![], vec![], report(2))),
        ];
        Self {
            state: on(StreamClass::State, state),
            alarms: on(StreamClass::Alarms, vec![bytes_of(alarm)]),
            telemetry: on(StreamClass::Telemetry, vec![bytes_of(events)]),
        }
    }

    /// Sends the state, alarm and telemetry streams, and returns the node's refusals in that order.
    async fn send(&self, gateway: &RawGateway) -> Vec<Refusal> {
        let mut refused = Vec::new();
        for (bytes, batches) in [(&self.state, 2), (&self.alarms, 1), (&self.telemetry, 1)] {
            let mut stream = gateway.stream_of(bytes).await;
            for _ in 0..batches {
                refused.extend(stream.ack().await.refused.into_iter().map(|(_, refusal)| refusal));
            }
        }
        refused
    }
}

/// The twin's properties and alarms, from the REST API.
fn twin_state(node: &Twind) -> (Value, Value) {
    let twin = node.expect(200, "GET", "twins/label", None);
    (twin["properties"].clone(), node.request("GET", "twins/label/alarms", None).1)
}

fn duplicates(node: &Twind) -> u64 {
    node.metric("twinmesh_messages_duplicate_total")
}

fn security_events(node: &Twind, event: &str) -> u64 {
    node.metric(&format!("twinmesh_security_events_total{{event=\"{event}\"}}"))
}

/// Waits for a security audit entry with this `what` and `target`, and returns its detail.
fn wait_for_audit_entry(node: &Twind, what: &str, target: &str) -> String {
    until(&format!("an audit entry {what} for {target}"), || {
        let page = node.request("GET", "audit?kind=security", None).1;
        let entry =
            page["entries"].as_array().unwrap().iter().find(|entry| entry["what"] == what && entry["target"] == target);
        entry.map(|entry| entry["detail"].as_str().unwrap().to_owned()).ok_or(page)
    })
}

/// A node with one twin, and a gateway that has sent the recorded traffic for that twin and whose session is still
/// open.
struct Fixture {
    node: Twind,
    _dir: tempfile::TempDir,
    credentials: Credentials,
    gateway: RawGateway,
    /// The bytes that the gateway sent to authenticate.
    handshake: Vec<u8>,
    recorded: Recorded,
    twin_state: (Value, Value),
}

impl Fixture {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let node = Twind::start(dir.path());
        let credentials = credentials(&node, "store", "gw");
        let (mut gateway, handshake) = RawGateway::open(&node, &credentials, &hello(&credentials, 1)).await;
        gateway.attach(&label(), STAY, 0).await.unwrap();
        let recorded = Recorded::new();
        assert_eq!(recorded.send(&gateway).await, []);
        let twin_state = twin_state(&node);
        assert_eq!(twin_state.0["reported"]["n"], 2, "{twin_state:?}");
        assert_eq!(twin_state.1["alarms"].as_array().map(Vec::len), Some(1), "{twin_state:?}");
        assert_eq!(duplicates(&node), 0);
        Self { node, _dir: dir, credentials, gateway, handshake, recorded, twin_state }
    }

    fn assert_unchanged(&self) {
        assert_eq!(twin_state(&self.node), self.twin_state);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_resent_in_same_session_are_ignored_as_duplicates() {
    let mut fixture = Fixture::start().await;
    for round in 1..=3 {
        assert_eq!(fixture.recorded.send(&fixture.gateway).await, [], "duplicates are acknowledged again");
        assert_eq!(duplicates(&fixture.node), round * Recorded::MESSAGES);
    }
    fixture.assert_unchanged();
    // Repeating a batch number on the same stream is a protocol error.
    let before = fixture.node.metric("twinmesh_sessions_refused_total{code=\"bad-frame\"}");
    let mut stream = fixture.gateway.stream_of(&fixture.recorded.alarms).await;
    assert_eq!(stream.ack().await.refused, []);
    let opened = bytes_of(Open { class: StreamClass::Alarms }).len();
    stream.send(&fixture.recorded.alarms[opened..]).await;
    let refused = fixture.gateway.control.refused().await;
    assert_eq!((refused.code.as_str(), refused.message.contains("batch 1 follows batch 1")), ("bad-frame", true));
    assert_eq!(fixture.node.metric("twinmesh_sessions_refused_total{code=\"bad-frame\"}"), before + 1);
    fixture.assert_unchanged();
    assert_eq!(security_events(&fixture.node, "messages-refused"), 0, "a gateway may resend its own messages");
    fixture.node.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_resent_in_later_session_or_after_kill_have_no_effect() {
    let fixture = Fixture::start().await;
    fixture.gateway.connection.close(0_u32.into(), b"");
    let (again, _) = RawGateway::open(&fixture.node, &fixture.credentials, &hello(&fixture.credentials, 1)).await;
    assert_eq!(fixture.recorded.send(&again).await, []);
    assert_eq!(duplicates(&fixture.node), Recorded::MESSAGES);
    fixture.assert_unchanged();
    // An attacker with the credentials and the recording, but with another outbox, has no attachment to the device.
    let (thief, _) = RawGateway::open(&fixture.node, &fixture.credentials, &hello(&fixture.credentials, 9)).await;
    let refused = fixture.recorded.send(&thief).await;
    assert_eq!(refused[..3], [Refusal::NotAttached, Refusal::NotAttached, Refusal::NotAttached], "{refused:?}");
    fixture.assert_unchanged();
    assert!(wait_for_audit_entry(&fixture.node, "messages-refused", "store/gw").contains("attach it first"));
    let Fixture { node, _dir: dir, credentials, recorded, twin_state: before, .. } = fixture;
    node.kill();
    let node = Twind::start(dir.path());
    let (again, _) = RawGateway::open(&node, &credentials, &hello(&credentials, 9)).await;
    let refused = recorded.send(&again).await;
    assert_eq!(refused[..3], [Refusal::NotAttached, Refusal::NotAttached, Refusal::NotAttached], "{refused:?}");
    assert_eq!(twin_state(&node), before);
    node.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn another_gateways_streams_are_refused_counted_and_logged() {
    let fixture = Fixture::start().await;
    let node = &fixture.node;
    let refused_before = node.metric("twinmesh_messages_refused_total");
    // A gateway of the same site that has not attached the device.
    let neighbour = credentials(node, "store", "neighbour");
    let (gateway, _) = RawGateway::open(node, &neighbour, &hello(&neighbour, 2)).await;
    let refused = fixture.recorded.send(&gateway).await;
    // The event is accepted as this gateway's own: events need no attach, and a gateway may send them for any device of
    // its site.
    assert_eq!(refused, [Refusal::NotAttached, Refusal::NotAttached, Refusal::NotAttached]);
    fixture.assert_unchanged();
    assert!(wait_for_audit_entry(node, "messages-refused", "store/neighbour").contains("attach it first"));
    // A gateway of another site.
    let foreign = credentials(node, "elsewhere", "gw");
    let (mut gateway, _) = RawGateway::open(node, &foreign, &hello(&foreign, 3)).await;
    let refused = fixture.recorded.send(&gateway).await;
    assert_eq!(refused[..3], [Refusal::NotAttached, Refusal::NotAttached, Refusal::NotAttached]);
    let is_undisclosed =
        |refusal: &Refusal| matches!(refusal, Refusal::OtherSite { site } if site.as_str() == "undisclosed");
    assert_matches!(&refused[3..], [refusal] if is_undisclosed(refusal), "{refused:?}");
    assert!(gateway.attach(&label(), STAY, 1).await.is_err_and(|refusal| is_undisclosed(&refusal)));
    fixture.assert_unchanged();
    wait_for_audit_entry(node, "messages-refused", "elsewhere/gw");
    assert!(wait_for_audit_entry(node, "device-refused", "label").contains("belongs to another site (store)"));
    assert_eq!(node.metric("twinmesh_messages_refused_total"), refused_before + 7);
    assert_eq!(security_events(node, "messages-refused"), 7, "one event per batch");
    assert_eq!((security_events(node, "device-refused"), duplicates(node)), (1, 0));
    // The device's own gateway is unaffected.
    assert_eq!(fixture.recorded.send(&fixture.gateway).await, []);
    fixture.node.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn replayed_handshake_is_refused_and_original_session_survives() {
    let fixture = Fixture::start().await;
    let node = &fixture.node;
    let (before, sessions) = (
        node.metric("twinmesh_sessions_refused_total{code=\"bad-credential\"}"),
        node.metric("twinmesh_quic_sessions_total"),
    );
    for round in 1..=3 {
        let mut listener = RawGateway::connect(node, &fixture.credentials).await;
        listener.control.send(&fixture.handshake).await;
        assert_eq!(listener.control.refused().await.code, "bad-credential");
        assert_eq!(node.metric("twinmesh_sessions_refused_total{code=\"bad-credential\"}"), before + round);
    }
    assert_eq!(node.metric("twinmesh_quic_sessions_total"), sessions);
    assert_eq!(security_events(node, "credential-refused"), 3);
    wait_for_audit_entry(node, "credential-refused", "store/gw");
    assert_eq!(fixture.recorded.send(&fixture.gateway).await, [], "the original session continues");
    fixture.assert_unchanged();
    fixture.node.kill();
}
